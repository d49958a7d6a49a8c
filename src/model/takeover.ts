/**
 * A takeover: an endpoint, or a stopped container's reservation, was taken from a failed node. That node may still be
 * sending, so the others drop its frames from this MAC. The record ends when the node acknowledges it or is removed.
 */
import * as z from "zod"

/** Of a cluster. Each costs the VXLAN packets of its network's nodes one or two comparisons. */
export const TAKEOVERS_MAX = 1_024

export const takeoverRecordSchema = z.object({
  /** That of the endpoint or the reservation. */
  id: z.string(),
  networkId: z.string(),
  /** The former owner. */
  nodeId: z.string(),
  workload: z.string(),
  /** Canonical text, IPv4 first. Empty on a wire. */
  addresses: z.array(z.string()),
  mac: z.string(),
  /** Names for messages: of the network, the former owner, and the node that asked. */
  network: z.string(),
  node: z.string(),
  by: z.string(),
  created: z.string(),
})
export type TakeoverRecord = z.infer<typeof takeoverRecordSchema>

export const takeoverViewSchema = takeoverRecordSchema.omit({ networkId: true, nodeId: true })

/** `web (10.65.10.2) on network red`. */
export function takenText({ workload, addresses, network }: TakeoverRecord): string {
  return `${workload}${addresses.length > 0 ? ` (${addresses.join(", ")})` : ""} on network ${network}`
}
