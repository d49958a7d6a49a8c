/**
 * A restore leaves the other servers in the cluster without a peer address. One that joins again under its name and address
 * keeps its id, and so its endpoints. It cannot vote twice: the restore has begun a new log, and the server has no store.
 */
import type { NodeRecord } from "../../model/node.ts"
import { nodeNameKey } from "../../model/keys.ts"
import type { Store } from "../../store/store.ts"
import type { JoinRequest } from "../cluster.ts"
import { recordByIndex } from "../records.ts"

/** The record of the server that `joining` continues as, with the facts of the request. Null for a new node. */
export function readmitted(store: Store, request: JoinRequest, joining: NodeRecord): NodeRecord | null {
  const node = recordByIndex(store, "nodes", nodeNameKey(request.name))
  const isLeftBehind = node?.role === "server" && node.state === "member" && node.peerAddress === null
  if (!isLeftBehind || !request.hasNoStore || request.role !== "server" || node.address !== request.address) return null
  const { peerAddress, voter, version, joinHash } = joining
  return { ...node, peerAddress, voter, version, joinHash }
}
