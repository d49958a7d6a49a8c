/** Notices that IPsec policies of the host drop packets, by the counters of Documentation/networking/xfrm_proc.rst. */
import { tryOr } from "../../base/errors.ts"
import { readTextOrEmpty } from "../../linux/files/atomic-files.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import { readAddress } from "../../netlink/address-bytes.ts"
import { AF_INET } from "../../netlink/constants.ts"
import type { ReceivedMessage } from "../../netlink/message.ts"
import { NetlinkSocket } from "../../netlink/socket.ts"
import type { Passage } from "./passage.ts"
import { contains } from "./route-walk.ts"

const POLICY_DROPS = /^Xfrm(?:InTmplMismatch|InNoPols|InPolBlock|OutNoStates|OutPolBlock)\s+(\d+)/gm
const NETLINK_XFRM = 6
const XFRM_MSG_NEWPOLICY = 19
const XFRM_MSG_GETPOLICY = 21
/** Offsets in `struct xfrm_userpolicy_info` of linux/xfrm.h. */
const POLICY = { dst: 0, src: 16, family: 40, dstLength: 42, srcLength: 43, index: 156, direction: 160 }
const DIRECTIONS = ["in", "out", "fwd"]
const DIRECTIONS_OF_WAY = { input: ["in"], output: ["out"], forward: ["fwd", "out"] }

/** The counters name no policy, so a removal is offered only if at most one policy in each direction fits the packets. */
export function ipsecCause(passages: readonly Passage[]): FoundCause {
  const fitting = tryOr([], listPolicies).filter(({ src, dst, direction }) =>
    passages.some(
      ({ way, query: { from, to } }) =>
        DIRECTIONS_OF_WAY[way].includes(direction) && contains(dst, to) && (from === null || contains(src, from)),
    ),
  )
  const isClear = fitting.length > 0 && new Set(fitting.map(({ direction }) => direction)).size === fitting.length
  const removals = fitting.map(({ index, direction }) => `ip xfrm policy delete index ${index} dir ${direction}`)
  return {
    text: "an IPsec policy of this host drops packets, or has no security association",
    hint: "ip -s xfrm policy list",
    ...(isClear && { removal: removals.join("; ") }),
  }
}

function listPolicies() {
  using socket = NetlinkSocket.open({ family: NETLINK_XFRM, describe: () => "list IPsec policies" })
  return socket.dump(XFRM_MSG_GETPOLICY, XFRM_MSG_NEWPOLICY, () => {}, decodePolicy)
}

function decodePolicy({ bytes, view, start }: ReceivedMessage) {
  const size = view.getUint16(start + POLICY.family, true) === AF_INET ? 4 : 16
  return {
    src: `${readAddress(bytes, start + POLICY.src, size)}/${bytes[start + POLICY.srcLength]}`,
    dst: `${readAddress(bytes, start + POLICY.dst, size)}/${bytes[start + POLICY.dstLength]}`,
    index: view.getUint32(start + POLICY.index, true),
    direction: DIRECTIONS[view.getUint8(start + POLICY.direction)] ?? "socket",
  }
}

/** Returns the number of packets that policies have dropped. It is 0 on a kernel without these counters. */
export function ipsecDrops(): number {
  const counters = readTextOrEmpty("/proc/net/xfrm_stat")
  return counters.matchAll(POLICY_DROPS).reduce((sum, [, count]) => sum + Number(count), 0)
}
