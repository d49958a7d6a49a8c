/** A route is bound to the ids of its nodes. A host that is installed again is another node, whatever its name. */
import type { ClusterState } from "../cluster-state.ts"
import { foldName } from "../name-rule.ts"
import type { RouteRecord } from "./route.ts"

export type BoundRoute = Pick<RouteRecord, "nodeIds" | "nodeNames">

export interface RouteNode {
  id: string
  /** The node's name, or its id if a server of 0.4.0 has both stored the route and removed the node. */
  name: string
  /** True if the node has left the cluster or was removed. */
  isRemoved: boolean
}

export function nodesOfRoute(clusterState: ClusterState, { nodeIds = [], nodeNames }: BoundRoute): RouteNode[] {
  return nodeIds.map((id, at) => ({
    id,
    name: nodeNames?.[at] ?? clusterState.nameOf("nodes", id),
    isRemoved: clusterState.nodes.get(id)?.state !== "member",
  }))
}

/** Returns the names of the route's nodes that are no longer in the cluster. */
export function removedNodesOf(clusterState: ClusterState, route: BoundRoute): string[] {
  return nodesOfRoute(clusterState, route).flatMap(({ name, isRemoved }) => (isRemoved ? name : []))
}

/**
 * Whether `references` are the route's nodes, apart from removed nodes whose names other nodes have now. Any node may
 * replace a removed node whose name is unknown.
 */
export function namesSameNodes(clusterState: ClusterState, route: BoundRoute, references: readonly string[]): boolean {
  const bound = nodesOfRoute(clusterState, route)
  const wanted = [...new Set(references.map((each) => foldName(clusterState.find("nodes", each)?.name ?? each)))]
  if (bound.length === 0 || bound.length !== wanted.length) return false
  return bound.every(({ id, name }, at) => name === id || foldName(name) === wanted[at])
}
