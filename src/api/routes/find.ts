/** Finds the objects that a path or a body refers to by id or name. */
import type { LocalMember } from "../../agent/services.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { NodeRecord } from "../../model/node.ts"
import { notFound } from "../../model/lookup.ts"

/** Errors: network_not_found. */
export function findNetwork({ catalog }: LocalMember, reference: string): NetworkRecord {
  const network = catalog.findNetwork(reference)
  if (network) return network
  throw notFound("network", reference, catalog.namesOf("networks"))
}

/** Errors: node_not_found. */
export function findNode({ catalog }: LocalMember, reference: string): NodeRecord {
  const node = catalog.find("nodes", reference)
  if (node) return node
  throw notFound("node", reference, catalog.namesOf("nodes"))
}
