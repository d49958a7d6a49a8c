/**
 * Ends connections to services, including those whose client only waits. A reset needs a sequence number that the
 * kernel does not reveal, so the client gets a SYN-ACK instead. The client answers with an ACK (RFC 5961, 4), which is
 * reset like every packet of a connection without a conntrack entry. A SYN-ACK creates no entry itself.
 */
import { tryOr } from "../../base/errors.ts"
import type { Steps } from "../../base/steps.ts"
import { otherThanOwn } from "../../linux/namespaces.ts"
import { sendIpPackets, sendRaw } from "../../linux/net/ip-sockets.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { TCP_FLAGS, tcpPacket } from "../../packets/tcp-segment.ts"
import { type ConnectionFilter, deleteConnections, nextTurn, type TrackedConnection } from "../firewall/conntrack.ts"

const PACKETS_PER_TURN_MAX = 100
const NO_NEXT_HEADER = 59

/**
 * Deletes stale connections like `deleteConnections`, and sends each open TCP client a SYN-ACK that leads to a reset. A
 * client that misses this packet is reset when it next sends.
 */
export function* endConnections(
  filters: readonly ConnectionFilter[],
  isStale: (connection: TrackedConnection) => boolean,
  namespace: NamespacePath = HOST_NAMESPACE,
): Steps<number> {
  const open: TrackedConnection[] = []
  const isEnded = (connection: TrackedConnection) => {
    if (!isStale(connection)) return false
    if (connection.openFromPort !== undefined && connection.originalAddress !== connection.replyAddress)
      open.push(connection)
    return true
  }
  const deleted = yield* deleteConnections(filters, isEnded, namespace)
  const hidden = otherThanOwn(namespace)
  for (let at = 0; at < open.length; at += PACKETS_PER_TURN_MAX) {
    const some = open.slice(at, at + PACKETS_PER_TURN_MAX)
    if (hidden) solicitClients(hidden, some)
    sendIpPackets(
      hidden,
      some.map((each) => challengeOf(each, TCP_FLAGS.syn | TCP_FLAGS.ack)),
    )
    yield* nextTurn()
  }
  return deleted
}

/**
 * Sends each IPv6 client an empty packet, which it ignores, so that the kernel resolves its MAC. A network's bridge has
 * no link-local address, so the kernel solicits a neighbour only for a packet from the gateway's address
 * (net/ipv6/ndisc.c).
 */
function solicitClients(namespace: NamespacePath, connections: readonly TrackedConnection[]): void {
  const clients = [...new Set(connections.map(({ originalSource }) => originalSource))].map((hex) =>
    Uint8Array.fromHex(hex),
  )
  for (const client of clients.filter(({ length }) => length === 16))
    tryOr(undefined, () => sendRaw(namespace, client, NO_NEXT_HEADER, [new Uint8Array()]))
}

/**
 * Makes the clients of open connections in the host's namespace send an ACK, even if they only wait. These connections
 * still have a conntrack entry, whose state a SYN-ACK would change, so the clients get an ACK outside their window.
 */
export function challengeClients(connections: readonly TrackedConnection[]): void {
  if (connections.length > 0)
    sendIpPackets(
      undefined,
      connections.map((each) => challengeOf(each, TCP_FLAGS.ack)),
    )
}

function challengeOf(
  { originalAddress, originalPort, originalSource, openFromPort }: TrackedConnection,
  flags: number,
) {
  const service = { address: Uint8Array.fromHex(originalAddress), port: originalPort }
  const client = { address: Uint8Array.fromHex(originalSource), port: openFromPort! }
  return { to: client.address, bytes: tcpPacket(service, client, flags, 0) }
}
