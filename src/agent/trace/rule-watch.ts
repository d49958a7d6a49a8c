/** Finds the rule of nf_tables, or of iptables-nft, that drops or diverts the packets of a trace. */
import { shellWord } from "../../base/shell-word.ts"
import { ruleDropText, ruleName } from "../../model/diagnostics/drop-causes.ts"
import type { Diagnostics, RuleTrace, RuleVerdict, TransportMark } from "../../kernel/kernel.ts"
import { familyOf, formatIp } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { portText, type TraceFault } from "../../model/diagnostics/trace.ts"
import {
  CHAIN_PREFIX,
  MEMBER_TABLE,
  NATIVE_TABLE_PREFIX,
  SENDERS_TABLE,
  TABLES,
  TUNNEL_TABLE,
  USER_CHAIN,
} from "../../model/kernel/firewall.ts"
import { isLinkEndpoint, isRelayed, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { DATAGRAM_TOKEN_AT, datagramPortOf, readPayloadMark } from "../../packets/trace-mark.ts"
import { commandIn } from "../reachability/hint-commands.ts"
import type { LocalEnd } from "./local-end.ts"

/** UDP, VXLAN, Ethernet and IP headers before the inner transport header, by the inner family. */
const INNER_TRANSPORT_AT = { 4: 50, 6: 70 } as const
const TUNNEL_PORTS = [`dport ${TUNNEL_PORT}`, `sport ${TUNNEL_PORT}`]
const PROTOCOLS: Record<number, string> = { 1: "icmp", 6: "tcp", 17: "udp", 58: "icmpv6" }

interface Packet {
  family: 4 | 6
  protocol: string
  from: string
  to: string
  /** The port that stays the same between connections: `dport 80`. */
  port: string | null
  /** VXLAN or WireGuard, which carries the packet of the trace. */
  isOuter?: true
}

export class RuleWatch {
  readonly #end: LocalEnd
  readonly #traces = new Map<NamespacePath, RuleTrace>()

  constructor(diagnostics: Diagnostics, end: LocalEnd) {
    this.#end = end
    for (const netns of new Set([HOST_NAMESPACE, end.netns ?? HOST_NAMESPACE])) {
      const trace = diagnostics.traceRules(netns, `ovl-trace-${end.task.token}-${end.role}`, marksOf(end))
      // On an older kernel the hop is named without its rule.
      if (trace) this.#traces.set(netns, trace)
    }
  }

  faults(): TraceFault[] {
    return [...this.#traces].flatMap(([netns, trace]) => {
      for (const verdict of trace.read()) {
        const packet = packetOf(verdict, this.#end)
        if (packet && isOffPath(packet, this.#end)) continue
        if (packet && verdict.verdict === "drop") return [dropFault(netns, verdict, packet, this.#end)]
        if (packet && netns === HOST_NAMESPACE && isDiverted(verdict, this.#end))
          return [divertFault(verdict, this.#end)]
      }
      return []
    })
  }

  close(): void {
    for (const trace of this.#traces.values()) trace.close()
  }
}

/** Matches a trace's packets, also inside VXLAN: echoes by token, TCP by sequence or acknowledgement number, UDP by token or port. */
function marksOf({ task, tunnelPath }: LocalEnd): TransportMark[] {
  const token = Buffer.from(task.token, "hex")
  const word = token.readUInt32BE(0)
  const at = (offset: number, number: number, bytes = 4): TransportMark => {
    const value = Buffer.alloc(bytes)
    value.writeUIntBE(number >>> 0, 0, bytes)
    return { offset, value }
  }
  const marked = [0, INNER_TRANSPORT_AT[familyOf((task.leg?.packet ?? task).to)]].flatMap((base) => {
    if (!task.ports) return [at(base + 8, word)]
    if (task.ports.protocol === "udp")
      return [at(base + DATAGRAM_TOKEN_AT, word), at(base + 2, datagramPortOf(token), 2)]
    return [at(base + 4, word), at(base + 8, word + 1)]
  })
  // Encrypted packets have no mark.
  return tunnelPath === null ? marked : [...marked, at(0, TUNNEL_PORT, 2), at(2, TUNNEL_PORT, 2)]
}

/** Null for a packet that another program traces. */
function packetOf({ network, transport }: RuleVerdict, { task, vxlanPort }: LocalEnd): Packet | null {
  const family = network[0]! >> 4 === 4 ? 4 : 6
  const [protocolAt, fromAt, bytes] = family === 4 ? [9, 12, 4] : [6, 8, 16]
  const protocol = PROTOCOLS[network[protocolAt]!]
  if (protocol === undefined || transport.length < 8) return null
  const ip = (at: number) => formatIp({ family, value: BigInt(`0x${network.toString("hex", at, at + bytes)}`) })
  const packet = { family, protocol, from: ip(fromAt), to: ip(fromAt + bytes) } as const
  const [sport, dport] = [0, 2].map((at) => transport.readUInt16BE(at))
  const token = Buffer.from(task.token, "hex")
  if (protocol === "udp") {
    // The kernel reports too little of a datagram for its token.
    const own = task.ports?.protocol === "udp" ? datagramPortOf(token) : null
    if (sport === own) return { ...packet, port: `dport ${dport}` }
    if (dport === own) return { ...packet, port: `sport ${sport}` }
    const port = [`dport ${dport}`, `sport ${sport}`].find((each) =>
      [`dport ${vxlanPort}`, ...TUNNEL_PORTS].includes(each),
    )
    return port ? { ...packet, port, isOuter: true } : null
  }
  const kind = readPayloadMark(network[protocolAt]!, transport, token)?.kind
  if (kind === undefined) return null
  return { ...packet, port: protocol !== "tcp" ? null : kind === "request" ? `dport ${dport}` : `sport ${sport}` }
}

/** The rule that keeps a pair on a relay or a TLS link drops other packets of the tunnel than those of the trace. */
function isOffPath({ from, to, port }: Packet, { pair }: LocalEnd): boolean {
  if (!pair || pair.path.via === null || !TUNNEL_PORTS.includes(port ?? "")) return false
  return ![from, to].some((address) => address === pair.relayAddress || isRelayed(address) || isLinkEndpoint(address))
}

function dropFault(
  netns: NamespacePath,
  verdict: RuleVerdict,
  packet: Packet,
  { task, endpoint }: LocalEnd,
): TraceFault {
  const { protocol, from, to, port } = packet
  const isHost = netns === HOST_NAMESPACE
  const workload = task.leg && !isHost ? endpoint.workload : null
  return {
    place: !isHost ? "interface" : TUNNEL_PORTS.includes(port ?? "") ? "underlay" : "firewall",
    stops: "all",
    code: isHost ? "path_blocked" : task.leg?.packet.isForwarded ? "trace_dropped" : "trace_no_answer",
    detail: ruleDropText(workload, verdict, `${protocol} ${from} > ${to}${port ? ` ${port}` : ""}`),
    hint: commandIn(netns, acceptCommand(verdict, packet)),
  }
}

/** Accepts only such packets, in the chain that drops them: an accept elsewhere does not outweigh a drop. */
function acceptCommand({ family, table, chain }: RuleVerdict, packet: Packet): string {
  const { protocol, from, to, port, isOuter } = packet
  if (table === MEMBER_TABLE) return "ovl endpoint ls"
  // ovl's own guards of VXLAN and of the tunnel must not be opened.
  if ([TUNNEL_TABLE, SENDERS_TABLE].includes(table) || (isOuter && chain.startsWith(CHAIN_PREFIX))) return "ovl doctor"
  const ip = packet.family === 4 ? "ip" : "ip6"
  if (family !== ip || !TABLES.some((name) => name === table)) {
    const what = port ? `${protocol} ${port}` : `meta l4proto ${protocol}`
    const target = table === `${NATIVE_TABLE_PREFIX}filter` ? USER_CHAIN : chain
    return `nft insert rule ${family} ${shellWord(table)} ${shellWord(target)} ${ip} saddr ${from} ${ip} daddr ${to} ${what} accept`
  }
  const where = `${table === "filter" ? "" : `-t ${table} `}-I ${chain.startsWith(CHAIN_PREFIX) ? USER_CHAIN : shellWord(chain)}`
  return `${ip}tables ${where} -s ${from} -d ${to} -p ${protocol}${port ? ` --${port}` : ""} -j ACCEPT`
}

/** A rule of another program has ended the address translation of a packet to a published port. */
function isDiverted({ table, chain, handle }: RuleVerdict, { role, task }: LocalEnd): boolean {
  const isPublished = role === "target" && task.way === "egress"
  return isPublished && handle !== null && /nat/i.test(`${table} ${chain}`) && !chain.startsWith(CHAIN_PREFIX)
}

function divertFault(verdict: RuleVerdict, { task, endpoint }: LocalEnd): TraceFault {
  const { family, table, chain, handle } = verdict
  const port = task.ports ? portText(task.ports.protocol, task.ports.called) : "the packet"
  return {
    place: "firewall",
    stops: "all",
    code: "port_taken",
    detail: `${ruleName(verdict)} takes ${port} before the rule that leads to ${endpoint.workload}`,
    hint: `nft delete rule ${family} ${shellWord(table)} ${shellWord(chain)} handle ${handle}`,
  }
}
