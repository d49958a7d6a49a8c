/** Reads the packet counters of links, without the other attributes that make RTM_GETLINK expensive. */
import { AF_UNSPEC } from "./constants.ts"
import { attributesAfter, type MessageWriter, type ReceivedMessage } from "./message.ts"
import type { QuerySocket } from "./request.ts"

// These constants are from include/uapi/linux/rtnetlink.h and if_link.h.
const RTM_NEWSTATS = 92
const RTM_GETSTATS = 94
const IFLA_STATS_LINK_64 = 1
/** The size of `struct if_stats_msg`. */
const HEADER_BYTES = 12
/** Offsets in `struct rtnl_link_stats64`. */
const OFFSETS = { rxPackets: 0, txPackets: 8, txErrors: 40, txDropped: 56 } as const

export interface PacketCounts {
  index: number
  received: number
  /** The packets that the link was given to send, including those that it could not send. */
  offered: number
}

export function list(socket: QuerySocket): PacketCounts[] {
  return socket.dump(RTM_GETSTATS, RTM_NEWSTATS, (writer) => putHeader(writer, 0), decode)
}

export function get(socket: QuerySocket, index: number): PacketCounts {
  return socket.get(RTM_GETSTATS, (writer) => putHeader(writer, index), decode)
}

function putHeader(writer: MessageWriter, index: number): void {
  writer.u32(AF_UNSPEC)
  writer.u32(index)
  writer.u32(1 << (IFLA_STATS_LINK_64 - 1))
}

function decode(message: ReceivedMessage): PacketCounts {
  const { view, start } = message
  const reader = attributesAfter(message, HEADER_BYTES)
  // The filter in the header admits only one attribute, which padding may precede.
  reader.find(IFLA_STATS_LINK_64)
  const at = (offset: number) => Number(view.getBigUint64(reader.start + offset, true))
  return {
    index: view.getUint32(start + 4, true),
    received: at(OFFSETS.rxPackets),
    offered: at(OFFSETS.txPackets) + at(OFFSETS.txErrors) + at(OFFSETS.txDropped),
  }
}
