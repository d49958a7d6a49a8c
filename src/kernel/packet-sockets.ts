/** Implements `PacketSockets` for the real kernel. */
import { unlessRefused } from "../linux/errno.ts"
import { openUdpCapture, sendFromPort, sendRaw, sendUnfragmented } from "../linux/net/ip-sockets.ts"
import { SO_RCVBUF, SOL_SOCKET, setSocketFilter, setsockopt } from "../linux/net/sockets.ts"
import { isNamespace, otherThanOwn } from "../linux/namespaces.ts"
import { PacketSocket } from "../linux/net/packet-socket.ts"
import { readDatagrams } from "../linux/runtime/readable.ts"
import { ipBytes } from "../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../model/kernel/dataplane.ts"
import type { PacketSockets } from "./kernel.ts"

export const linuxSockets: PacketSockets = {
  captureFrames(ns, filter) {
    if (ns !== HOST_NAMESPACE && !isNamespace(ns)) return null
    return PacketSocket.open({ namespace: otherThanOwn(ns), device: 0, filter })
  },

  listenFrames({ ns, device, filter, bufferBytes, onFrame, onFailed }) {
    const socket = PacketSocket.open({ namespace: otherThanOwn(ns), device, filter })
    setsockopt(socket.fd, SOL_SOCKET, SO_RCVBUF, bufferBytes)
    const { close } = readDatagrams(socket.fd, { onDatagram: onFrame, onFailed })
    const send = (frame: Uint8Array) => void unlessRefused(() => socket.send(frame))
    return { send, setFilter: (program) => setSocketFilter(socket.fd, program), close }
  },

  bindUdp: async (hostname, port, onPacket) =>
    Bun.udpSocket({ hostname, port, socket: { data: (_socket, bytes, _port, from) => onPacket(bytes, from) } }),

  captureUdp: openUdpCapture,

  sendUdp(from, to, port, payload, device) {
    return sendUnfragmented({ from: ipBytes(from), to: ipBytes(to), port, payload, device })
  },

  sendUdpFromPort(sourcePort, to, port, payload, { from, ttl } = {}) {
    const datagram = { to: ipBytes(to), port, payload, ttl }
    const refusal = sendFromPort(sourcePort, { ...datagram, from: from ? ipBytes(from) : undefined })
    return from && refusal === "EADDRNOTAVAIL" ? sendFromPort(sourcePort, datagram) : refusal
  },

  sendIp(ns, to, protocol, packets, from) {
    sendRaw(otherThanOwn(ns), ipBytes(to), protocol, packets, from ? ipBytes(from) : undefined)
  },
}
