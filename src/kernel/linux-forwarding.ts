/** Implements `ForwardingObserver` for the real kernel. */
import { runInBackground } from "../base/steps.ts"
import { nullOnErrno } from "../linux/errno.ts"
import { PacketSocket } from "../linux/net/packet-socket.ts"
import { familyOf, ipText } from "../model/addresses/ip.ts"
import { egressSet, FORWARDING_RECORD_MS } from "../model/diagnostics/forwarding.ts"
import { HOST_NAMESPACE } from "../model/kernel/dataplane.ts"
import { link, NetlinkSocket, neigh } from "../netlink/index.ts"
import { FAMILY_INET, FAMILY_IPV6, NetfilterSocket } from "../netlink/nfnetlink.ts"
import { dumpElements, timedElements } from "../netlink/nft-elements.ts"
import { PROTOCOL, readUint16, readUint32 } from "../packets/fields.ts"
import { LAST_CHAIN, SOURCE_SETS } from "./firewall/forwarding-records.ts"
import { HOST_TABLE } from "./firewall/host-table.ts"
import { userChains } from "./firewall/user-chains.ts"
import type { ForwardingObserver } from "./kernel.ts"
import { hasChain } from "./tables/table.ts"

/** Returns null if the set does not exist. */
function dumpSet(set: string) {
  const dump = (socket: NetfilterSocket) => dumpElements(socket, FAMILY_INET, HOST_TABLE, set)
  return nullOnErrno(["ENOENT"], () => NetfilterSocket.useIfSupported(HOST_NAMESPACE, dump))
}

function elementsOf(set: string) {
  return timedElements(dumpSet(set) ?? [])
}

export const linuxForwarding: ForwardingObserver = {
  isRecording(bridge) {
    if (bridge && dumpSet(egressSet(bridge, "opened")) === null) return false
    const read = (socket: NetfilterSocket) => hasChain(socket, { family: "inet", name: HOST_TABLE }, LAST_CHAIN)
    return nullOnErrno(["ENOENT"], () => NetfilterSocket.useIfSupported(HOST_NAMESPACE, read)) ?? false
  },

  records(set) {
    // Each part of a key is padded to four bytes.
    return Array.from(elementsOf(set), ({ key, expiresInMs }) => ({
      family: key[0] === FAMILY_IPV6 ? 6 : 4,
      protocol: key[4] === PROTOCOL.udp ? "udp" : "tcp",
      port: readUint16(key, 8),
      ageMs: FORWARDING_RECORD_MS - expiresInMs,
    }))
  },

  probeKeys(set) {
    return new Set(Array.from(elementsOf(set), ({ key }) => readUint32(key, 0)))
  },

  probeSource(family, sourcePort) {
    for (const { key } of elementsOf(SOURCE_SETS[family]))
      if (readUint16(key, 0) === sourcePort) return ipText(key.subarray(4))
    return null
  },

  sendFrames(ns, device, frames) {
    const isHost = ns === HOST_NAMESPACE
    // A socket for the EtherType 0 receives nothing.
    using socket = PacketSocket.open({ namespace: isHost ? undefined : ns, device, protocol: 0, isDirect: !isHost })
    for (const frame of frames) nullOnErrno(["ENOBUFS", "ENETDOWN", "ENXIO"], () => socket.send(frame))
  },

  neighbourAnswers(device, ip) {
    using socket = NetlinkSocket.open()
    const index = link.indexOf(socket, device)
    if (index === null) return null
    const row = neigh.list(socket, { index, family: familyOf(ip) }).find((each) => each.ip === ip)
    if (row?.state === "failed") neigh.resolve(socket, row)
    if (row?.state === "failed" || row?.state === "incomplete") return false
    return row?.mac ? true : null
  },

  async hasUserRules(family) {
    const chains = await runInBackground(userChains())
    return chains.some((chain) => chain.family === family && chain.hasRules && chain.isUsed)
  },
}
