/** The numbers by which a namespace refers to others, as `link-netnsid` does (`ip netns list-id`). */
import { AF_UNSPEC, NETNSA_FD, NETNSA_NSID, RTM_GETNSID, RTM_NEWNSID } from "./constants.ts"
import { attributesAfter, type MessageWriter, type ReceivedMessage } from "./message.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"

/** The size of `struct rtgenmsg` with its padding. */
const RTGENMSG_BYTES = 4
/** NETNSA_NSID_NOT_ASSIGNED (-1), which lets the kernel choose the nsid. */
const ANY_NSID = 0xffff_ffff

/**
 * Returns the nsid that the socket's namespace has for the namespace of an open descriptor, or null if none is
 * assigned.
 */
export function get(socket: QuerySocket, namespace: number): number | null {
  const build = (writer: MessageWriter) => {
    writer.u32(AF_UNSPEC)
    writer.attributeU32(NETNSA_FD, namespace)
  }
  return socket.get(RTM_GETNSID, build, decodeNsid)
}

/** Assigns an nsid, chosen by the kernel, to another namespace. Fails with EEXIST if that namespace has an nsid. */
export function add(target: RequestTarget, namespace: number): void {
  const writer = target.begin(RTM_NEWNSID, 0)
  writer.u32(AF_UNSPEC)
  writer.attributeU32(NETNSA_NSID, ANY_NSID)
  writer.attributeU32(NETNSA_FD, namespace)
  target.end()
}

/** Decodes an RTM_NEWNSID message; null for "not assigned" (-1). */
export function decodeNsid(message: ReceivedMessage): number | null {
  const nsid = attributesAfter(message, RTGENMSG_BYTES).find(NETNSA_NSID)?.i32() ?? -1
  return nsid < 0 ? null : nsid
}
