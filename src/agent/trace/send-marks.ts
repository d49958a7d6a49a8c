/** Sends a trace's packets from inside the workload, by its own routes. */
import { LinuxError } from "../../linux/errno.ts"
import { AF_INET, AF_INET6, socketAddress } from "../../linux/ip-sockets.ts"
import { close, sendto, setsockopt, SOCK_CLOEXEC, SOCK_NONBLOCK, SOCK_RAW, socket } from "../../linux/libc.ts"
import { withNamespace } from "../../linux/namespaces.ts"
import { familyOf, ipBytes } from "../../model/addresses/ip.ts"
import type { TraceTask } from "../../model/diagnostics/trace.ts"
import { encodeEchoMark, encodeSynMark } from "../../packets/trace-mark.ts"

const IPPROTO = { ip: 0, icmp: 1, tcp: 6, ip6: 41, icmp6: 58 }
/** Packets are not fragmented (ip(7), ipv6(7)). */
const IP_MTU_DISCOVER = 10
const IPV6_MTU_DISCOVER = 23
const PMTUDISC_PROBE = 3

/** Sends each packet of the task once. `from` is the source address that the workload's routes choose. */
export function sendMarks(netns: string, from: string, { to, ports, sizes, token: text }: TraceTask): void {
  const token = Buffer.from(text, "hex")
  const family = familyOf(to)
  const protocol = ports ? IPPROTO.tcp : family === 4 ? IPPROTO.icmp : IPPROTO.icmp6
  const packets = ports
    ? [encodeSynMark({ token, from, to, port: ports.called })]
    : sizes.map((size) => encodeEchoMark(family, token, size))
  const type = SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK
  const fd = withNamespace(netns, () => socket(family === 4 ? AF_INET : AF_INET6, type, protocol))
  try {
    if (family === 4) setsockopt(fd, IPPROTO.ip, IP_MTU_DISCOVER, PMTUDISC_PROBE)
    else setsockopt(fd, IPPROTO.ip6, IPV6_MTU_DISCOVER, PMTUDISC_PROBE)
    for (const packet of packets) sendto(fd, packet, socketAddress(ipBytes(to)))
  } catch (error) {
    // A refused packet, and each larger one, is not seen at the interface; routes, MTU or rules say why.
    if (!(error instanceof LinuxError)) throw error
  } finally {
    close(fd)
  }
}
