/**
 * Finds rules that close a published port to other hosts. This host cannot send itself a packet from outside, so the
 * first packet of such a connection is followed through the rules of nf_tables, which include those of iptables-nft.
 */
import { deviceWithAddress } from "../../agent/underlay/choose-vtep.ts"
import { OvlError } from "../../base/errors.ts"
import { shellWord } from "../../base/shell-word.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { CHAIN_PREFIX, USER_CHAIN } from "../../model/kernel/firewall.ts"
import { isIpv6Only, type PortMapping } from "../../model/port-mapping.ts"
import { formatHostPorts } from "../../model/port-mapping-text.ts"
import { pairAddress, transitOf } from "../../model/services/transit.ts"
import { udpPort } from "../../model/wireguard/relay.ts"
import { localName } from "../../model/workload-name.ts"
import { type Check, type Finding, failed, ok, skipped, warning } from "../check.ts"
import type { DaemonAnswers } from "../context.ts"
import { outputOf } from "../host-programs.ts"
import { type Dropper, type PacketFields, Ruleset } from "../nft-verdict.ts"

/** NF_IP_PRI_NAT_DST: chains before it see the host's address and port. */
const DNAT_PRIORITY = -100
/** In the output of iptables-save: a rule or policy that drops, outside ovl's own chains. */
const FOREIGN_DROP = new RegExp(`^:FORWARD DROP|^-A (${USER_CHAIN}|(?!${CHAIN_PREFIX})).* -j (DROP|REJECT)`, "m")
const TRY_IT = "connect to the port from another host"

interface Connection {
  mapping: PortMapping
  /** Where it arrives, where it leaves, and its destination there. `out` is null for a socket of the host. */
  device: string | null
  out: string | null
  to: string
}

export const publishedPorts: Check = {
  name: "published ports",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    if (answers instanceof OvlError || !context.options.isRoot) return []
    const self = answers.status.node
    // The daemon's status says why a transit is missing.
    const ofServices = portsOfServices(answers).filter(({ out }) =>
      context.kernel.observeInterface(HOST_NAMESPACE, out),
    )
    const published = [...portsOfWorkloads(answers), ...ofServices, ...portsOfWireguard(answers)].filter(isPublic)
    if (published.length === 0) return []
    const json = outputOf("nft", ["--json", "list", "ruleset"])
    if (json === null) return [skipped("not checked: nft cannot list the rules", "install the package nftables")]
    const ruleset = new Ruleset(json)
    const worstCase = new Ruleset(json, (chain) => chain === USER_CHAIN || !chain.startsWith(CHAIN_PREFIX))
    const connections = published.map(({ name, mapping, out, to }) => {
      const device = deviceWithAddress(context.facts, mapping.address ?? self.address)
      const what = `${mapping.protocol.toUpperCase()} port ${formatHostPorts(mapping)} of ${name}`
      return { what, mapping, device: device === "lo" ? null : device, out, to }
    })
    const found = connections.flatMap((connection) => {
      const dropper = dropperOf(ruleset, connection)
      return dropper ? [closed(connection, dropper)] : []
    })
    if (found.length > 0) return found
    if (connections.some((connection) => dropperOf(worstCase, connection)))
      return [skipped("not checked: it depends on a match of iptables that nft does not show", TRY_IT)]
    if (FOREIGN_DROP.test(outputOf("iptables-legacy-save", []) ?? ""))
      return [skipped("not checked: rules of iptables-legacy drop packets, and are not followed", TRY_IT)]
    return [ok("no rule found that closes one to all other hosts; no packet was sent")]
  },
}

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

/** As far as the transit, which a connection to a local member crosses too. */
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

/** Of a range, the first port is followed. */
function dropperOf(ruleset: Ruleset, { mapping, device, out, to }: Connection): Dropper | null {
  const { protocol, hostPort, port } = mapping
  const arriving: PacketFields = {
    ...(device === null ? {} : { iif: device, iifname: device }),
    ...{ "tcp dport": null, "udp dport": null, "icmp type": null, "icmpv6 type": null },
    ...{ "ip6 saddr": null, "ip6 daddr": null, "ip6 nexthdr": null },
    nfproto: "ipv4",
    l4proto: protocol,
    "ip protocol": protocol,
    [`${protocol} dport`]: hostPort,
  }
  if (out === null) {
    const chains = ["prerouting", "input"].flatMap((hook) => ruleset.baseChains(hook))
    const local = { ...arriving, "ct state": "new", "ct status": null }
    return chains.map((chain) => ruleset.dropperIn(chain, local)).find(Boolean) ?? null
  }
  const translated = {
    ...arriving,
    "ip daddr": to,
    [`${protocol} dport`]: port,
    "ct state": "new",
    "ct status": "dnat",
  }
  const routed = { ...translated, oif: out, oifname: out }
  for (const chain of ["prerouting", "forward", "postrouting"].flatMap((hook) => ruleset.baseChains(hook))) {
    const unrouted = (chain.prio ?? 0) > DNAT_PRIORITY ? translated : arriving
    const dropper = ruleset.dropperIn(chain, chain.hook === "prerouting" ? unrouted : routed)
    if (dropper) return dropper
  }
  return null
}

function closed(
  { what, mapping, out }: Connection & { what: string },
  { chain: { family, table, name }, handle }: Dropper,
): Finding {
  const rule = handle === null ? "the policy" : `the rule with handle ${handle}`
  const detail = `${what} is closed to other hosts: ${rule} of chain ${name} in table ${family} ${table} drops new connections`
  if (name === USER_CHAIN) return warning(detail, `check your rules in ${USER_CHAIN}`)
  const where = `${family} ${shellWord(table)} ${shellWord(name)}`
  if (out === null && table === "firewalld")
    return failed(detail, `firewall-cmd --permanent --add-port=${mapping.port}/udp && firewall-cmd --reload`)
  if (out === null) return failed(detail, `nft insert rule ${where} udp dport ${mapping.port} accept`)
  return failed(detail, `accept them in that chain; in a forward chain: nft insert rule ${where} ct status dnat accept`)
}
