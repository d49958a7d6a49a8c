/** Tells whether a workload's firewall has let a trace's packets in. Frames are read before that firewall. */
import type { DeliveryWatch, Diagnostics, PacketPattern } from "../../kernel/kernel.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import type { TraceTask } from "../../model/diagnostics/trace.ts"
import { IP_HEADER_BYTES, PROTOCOL } from "../../packets/fields.ts"
import { DATAGRAM_TOKEN_AT, datagramPortOf, ICMP_HEADER_BYTES } from "../../packets/trace-mark.ts"
import type { LocalEnd } from "./local-end.ts"

const DESTINATION_PORT_AT = 2
const ACKNOWLEDGEMENT_AT = 8

/** Watches for the trace's datagram. Returns null unless the end is a UDP target. */
export function watchDatagram(diagnostics: Diagnostics, { role, netns, task }: LocalEnd): DeliveryWatch | null {
  if (role !== "target" || netns === null || task.ports?.protocol !== "udp") return null
  const value = Buffer.from(task.token, "hex").readUInt32BE(0)
  const pattern = { protocol: PROTOCOL.udp, offset: DATAGRAM_TOKEN_AT, bytes: 4, value } as const
  return diagnostics.watchDelivery(netns, familyOf((task.leg?.packet ?? task).to), pattern)
}

/** Watches for the answers in the sender's namespace. An answer that cannot be watched counts as delivered. */
export function watchAnswers(
  diagnostics: Diagnostics,
  sender: { netns: string; to: string },
  task: TraceTask,
): DeliveryWatch {
  const family = familyOf(sender.to)
  const watches = answerPatterns(task, family).map((each) => diagnostics.watchDelivery(sender.netns, family, each))
  return {
    isDelivered: () => watches.some((watch) => watch?.isDelivered() ?? true),
    close() {
      for (const watch of watches) watch?.close()
    },
  }
}

function answerPatterns(task: TraceTask, family: Family): PacketPattern[] {
  const token = Buffer.from(task.token, "hex")
  const word = token.readUInt32BE(0)
  const icmp = family === 4 ? PROTOCOL.icmp : PROTOCOL.icmp6
  if (!task.ports) return [{ protocol: icmp, offset: ICMP_HEADER_BYTES, bytes: 4, value: word }]
  if (task.ports.protocol !== "udp")
    return [{ protocol: PROTOCOL.tcp, offset: ACKNOWLEDGEMENT_AT, bytes: 4, value: (word + 1) >>> 0 }]
  const port = { bytes: 2, value: datagramPortOf(token) } as const
  // A closed port answers with an ICMP error, which quotes the datagram's headers.
  return [
    { protocol: PROTOCOL.udp, offset: DESTINATION_PORT_AT, ...port },
    { protocol: icmp, offset: ICMP_HEADER_BYTES + IP_HEADER_BYTES[family], ...port },
  ]
}
