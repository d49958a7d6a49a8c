/**
 * Finds rules that close a published port to other hosts, or hide their addresses. This host cannot send itself a packet
 * from outside, so the first packet of such a connection is followed through the host's rules.
 */
import { deviceWithAddress } from "../../agent/underlay/choose-vtep.ts"
import type { FollowedPacket } from "../../kernel/causes/follow-packet.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { USER_CHAIN } from "../../model/kernel/firewall.ts"
import { isIpv6Only, type PortMapping } from "../../model/ports/port-mapping.ts"
import { formatHostPorts } from "../../model/ports/port-mapping-text.ts"
import { pairAddress, transitOf } from "../../model/services/transit.ts"
import { udpPort } from "../../model/wireguard/client-namespace.ts"
import { localName } from "../../model/workloads/workload-name.ts"
import { type Finding, failed, NEEDS_ROOT, ok, skipped, warning, daemonCheck } from "../check.ts"
import type { DaemonAnswers } from "../context.ts"
import type { HostFirewall, Obstacle } from "../firewall/host-firewall.ts"
import { ANY_HOST, CLIENT_PORT } from "../firewall/needs.ts"
import { remedyFor } from "../firewall/remedies.ts"
import { unreadFindings } from "./firewall.ts"

interface Connection {
  mapping: PortMapping
  /**
   * The device on which the connection arrives. `out` is the device on which it leaves, or null for a socket of the
   * host, and `to` is its destination there.
   */
  device: string | null
  out: string | null
  to: string
}

export const publishedPorts = daemonCheck("published ports", async (answers, context) => {
  if (!context.options.isRoot) return [NEEDS_ROOT]
  const self = answers.status.node
  // Ports whose transit device is missing are skipped. The daemon's status says why it is missing.
  const ofServices = portsOfServices(answers).filter(({ out }) => context.kernel.observeInterface(HOST_NAMESPACE, out))
  const published = [...portsOfWorkloads(answers), ...ofServices, ...portsOfWireguard(answers)].filter(isPublic)
  if (published.length === 0) return [skipped("not checked: no IPv4 port is published to other hosts")]
  const firewall = await context.firewall(4)
  const connections = published.map(({ name, mapping, out, to }) => {
    const device = deviceWithAddress(context.facts, mapping.address ?? self.address)
    const what = `${mapping.protocol.toUpperCase()} port ${formatHostPorts(mapping)} of ${name}`
    return { what, mapping, device: device === "lo" ? null : device, out, to }
  })
  const found = connections.flatMap((connection) =>
    firewall.obstaclesTo(firstPacket(connection)).map((obstacle) => closed(connection, obstacle)),
  )
  found.push(...hiddenClients(connections, firewall))
  if (found.length > 0) return found
  const [unread] = unreadFindings(firewall)
  if (unread) return [skipped(unread.detail, unread.hint)]
  return [ok("no rule found that closes one to all other hosts; no packet was sent")]
})

function portsOfWorkloads({ endpoints, status }: DaemonAnswers) {
  return endpoints.flatMap(({ node, name, tenant, egress, ports }) =>
    node === status.node.name && egress
      ? ports.map((mapping) => ({
          name: localName({ name, tenant }),
          mapping,
          out: EGRESS_BRIDGE_NAME,
          to: bareIp(egress.ip),
        }))
      : [],
  )
}

/**
 * Returns the services' published ports. They are followed as far as the transit device, which even a connection to a
 * local member crosses.
 */
function portsOfServices({ services, networks, nodes }: DaemonAnswers) {
  return services.flatMap(({ name, network, tenant, publish }) => {
    const isSecure = networks.some((each) => each.name === network && each.tenant === tenant && each.secure)
    const hasLimited = nodes.some((node) => node.state !== "left" && node.tenants?.includes(tenant))
    const transit = transitOf({ secure: isSecure || hasLimited })
    const way = { out: transit.device, to: pairAddress(transit, 4, 0, 0) }
    return publish.map((each) => ({
      name: `service ${localName({ name, tenant })}`,
      mapping: { ...each, port: each.hostPort },
      ...way,
    }))
  })
}

function portsOfWireguard({ endpoints, status }: DaemonAnswers) {
  const own = endpoints.filter(({ node, owner }) => node === status.node.name && owner?.server)
  return Array.from(
    Map.groupBy(own, ({ owner }) => owner!.server!.port),
    ([port, [first]]) => ({
      name: `the WireGuard clients of ${localName({ name: first!.network, tenant: first!.tenant })}`,
      mapping: udpPort(port),
      out: null,
      to: status.node.address,
    }),
  )
}

function isPublic({ mapping }: Pick<Connection, "mapping">): boolean {
  return !isIpv6Only(mapping) && !mapping.address?.startsWith("127.")
}

/** Returns the first packet of a connection from any host. For a range of ports, it goes to the first port. */
function firstPacket({ mapping, device, out, to }: Connection): FollowedPacket {
  const { protocol, hostPort, port } = mapping
  const packet = { protocol, from: null, to: ANY_HOST[4], port: hostPort, sourcePort: CLIENT_PORT }
  if (out === null) return { packet, way: "input", arrival: device, exit: null }
  return { packet: { ...packet, translated: { to, port } }, way: "forward", arrival: device, exit: out }
}

/** Warns once of each rule of source NAT that connections meet on their way to a workload. */
function hiddenClients(connections: readonly Connection[], firewall: HostFirewall): Finding[] {
  const rules = connections.flatMap(({ mapping: { protocol, port }, device, out, to }) => {
    const packet = { protocol, from: null, to, port, sourcePort: CLIENT_PORT }
    return (out && firewall.sourceNatOf({ packet, way: "forward", arrival: device, exit: out })) ?? []
  })
  const hint = "unless it is intended, limit that rule to the uplink, as with `-o eth0` or `oifname eth0`"
  return [...new Set(rules)].map((rule) =>
    warning(`workloads do not see their clients' addresses: ${rule} replaces them`, hint),
  )
}

function closed({ what, mapping, to }: Connection & { what: string }, obstacle: Obstacle): Finding {
  const { name, chain, packet, isCertain } = obstacle
  const { protocol, hostPort, count = 1 } = mapping
  // Before destination NAT, only its port tells a connection to a published port.
  const isTranslated = packet.to === to
  const port = { protocol, ports: [hostPort, hostPort + count - 1], peers: [] } as const
  const isOfUser = chain.name === USER_CHAIN
  const hint = isOfUser ? `check your rules in ${USER_CHAIN}` : remedyFor(obstacle, isTranslated ? "translated" : port)
  if (!isCertain)
    return warning(
      `${what} may be closed to other hosts by ${name}: that depends on a match that ovl cannot evaluate`,
      hint,
    )
  return (isOfUser ? warning : failed)(`${what} is closed to other hosts: ${name} drops new connections`, hint)
}
