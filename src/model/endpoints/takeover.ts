/**
 * A takeover: an endpoint, or a stopped container's reservation, was taken from a failed node. That node may still be
 * sending, so the others drop its frames from this MAC. The record ends when the node acknowledges it or is removed.
 */
import * as z from "zod"

/** The most takeovers in a cluster. Each adds one or two comparisons to the VXLAN packets of its network's nodes. */
export const TAKEOVERS_MAX = 1_024

export const takeoverRecordSchema = z.object({
  /** The id of the endpoint or reservation that was taken over. */
  id: z.string(),
  networkId: z.string(),
  /** The id of the failed node that owned the endpoint or reservation. */
  nodeId: z.string(),
  workload: z.string(),
  /** The addresses that were taken over, as canonical text, IPv4 first. Empty on a network without a subnet. */
  addresses: z.array(z.string()),
  mac: z.string(),
  /**
   * Names for messages: `network` is the network's, `node` the former owner's, and `by` that of the node that asked for
   * the takeover.
   */
  network: z.string(),
  node: z.string(),
  by: z.string(),
  created: z.string(),
  /** Set if the endpoint is a WireGuard client whose access was ended. Its node need not have failed. */
  isRevoked: z.boolean().optional(),
})
export type TakeoverRecord = z.infer<typeof takeoverRecordSchema>

export const takeoverViewSchema = takeoverRecordSchema.omit({ networkId: true, nodeId: true })

/** Describes a takeover, such as `web (10.65.10.2) on network red`. */
export function takenText({ workload, addresses, network }: TakeoverRecord): string {
  return `${workload}${addresses.length > 0 ? ` (${addresses.join(", ")})` : ""} on network ${network}`
}
