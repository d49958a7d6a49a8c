/** Heartbeats of a node that has no daemon in the test. */
import type { Params } from "../../src/cluster/rpc/methods.ts"

/** Pass the node's address if the leader may change, because a new leader compares it with the node's record. */
export function announcementOf({ id, address = "" }: { id: string; address?: string }): Params<"announceNode"> {
  return { nodeId: id, instance: "0".repeat(32), address, bootId: "" }
}
