/** The routes that every resource has, derived from its row in the table of resources. */
import * as z from "zod"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { type PartPlural, type Plural, resourceOf, type SpecOf } from "../../model/resources.ts"

export function capitalised(word: string): string {
  return `${word[0]!.toUpperCase()}${word.slice(1)}`
}

/**
 * Returns a resource's list, get, create and remove routes, without summary and handler: method, path, operation id,
 * access rule, schemas and audit name.
 */
export function standardRoutes<P extends Plural>(plural: P) {
  const { kind, view, spec, rights } = resourceOf(plural)
  const all = `/api/v1/${plural}`
  const one = `/api/v1/${plural}/:ref`
  const Kind = capitalised(kind)
  const list = { method: "GET", path: all, requirement: rights.read } as const
  const get = { ...list, path: one } as const
  // Only an attach and a detach write files of this node themselves.
  const write = { requirement: rights.write, needsNoStateFile: plural !== "endpoints" }
  const create = { ...write, method: "POST", path: all, change: `${kind} create` } as const
  const remove = { ...write, method: "DELETE", path: one, change: `${kind} rm` } as const
  const body = spec as z.ZodType<SpecOf<P>>
  return {
    list: { ...list, operationId: `list${capitalised(plural)}`, answer: { status: 200, schema: z.array(view) } },
    get: { ...get, operationId: `get${Kind}`, answer: { status: 200, schema: view } },
    create: { ...create, operationId: `create${Kind}`, body, answer: { status: 201, schema: view } },
    remove: { ...remove, operationId: `remove${Kind}`, answer: { status: 204 } },
  } as const
}

/** The query of a list that may be limited to one network. */
export const networkQuery = z.strictObject({ network: z.string().optional() })

/** The network that a query names, if it names one. Errors: network_not_found. */
export function namedNetwork(clusterState: ClusterState, reference: string | undefined): NetworkRecord | undefined {
  return reference === undefined ? undefined : clusterState.get("networks", reference)
}

/** The records of the network that a query names, or else of all networks. Errors: network_not_found. */
export function listedParts<P extends PartPlural>(
  clusterState: ClusterState,
  plural: P,
  reference: string | undefined,
) {
  const network = namedNetwork(clusterState, reference)
  return [...(network ? clusterState.partsOf(plural, network.id) : clusterState.records(plural).values())]
}

export function networkIdsOf(records: readonly { networkId: string }[]): string[] {
  return [...new Set(records.map(({ networkId }) => networkId))]
}
