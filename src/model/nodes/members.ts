import { mayServe } from "../tenants/tenant.ts"
import type { NodeRecord } from "./node.ts"

/** Returns the nodes whose state is `member`, in the order of `nodes`. */
export function memberNodes(nodes: ReadonlyMap<string, NodeRecord>): NodeRecord[] {
  return [...nodes.values()].filter(({ state }) => state === "member")
}

/** The members that may have endpoints of a tenant. */
export function membersServing(nodes: ReadonlyMap<string, NodeRecord>, tenant: string): NodeRecord[] {
  return memberNodes(nodes).filter((node) => mayServe(node, tenant))
}
