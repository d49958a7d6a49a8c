/** The cluster's leader and servers, for responses that must also work without a reachable server. */
import type { LocalNode } from "../agent/node-api.ts"
import { OvlError } from "../base/errors.ts"
import type { ClusterInfo } from "../cluster/cluster.ts"

/** Returns the cluster's leader and servers, or null when no server can be reached. */
export async function reachableClusterInfo({ cluster }: Pick<LocalNode, "cluster">): Promise<ClusterInfo | null> {
  return cluster.info().catch(nullIfUnavailable)
}

/** Turns the error of a cluster that cannot answer now into null, and rethrows all others. */
export function nullIfUnavailable(error: unknown): null {
  if (error instanceof OvlError && error.kind === "unavailable") return null
  throw error
}
