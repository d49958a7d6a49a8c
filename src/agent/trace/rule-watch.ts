/** Finds the rule of nf_tables, or of iptables-nft, that drops or diverts the packets of a trace. */
import { shellWord } from "../../base/shell-word.ts"
import { RESTART_DOCKER } from "../../model/diagnostics/docker-causes.ts"
import { ruleDropText, ruleName } from "../../model/diagnostics/drop-causes.ts"
import type { Diagnostics, RuleTrace, RuleVerdict, TransportMark } from "../../kernel/kernel.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { portText, type TraceFault } from "../../model/diagnostics/trace.ts"
import { acceptCommand, FIREWALLD_TABLE, isIptablesChain } from "../../model/diagnostics/rule-hints.ts"
import { type NamedPacket, packetText } from "../../model/diagnostics/sought-packet.ts"
import { CHAIN_PREFIX, PASSTHROUGH_TABLE } from "../../model/kernel/firewall.ts"
import { UNLISTED_CHAIN } from "../../model/kernel/port-sources.ts"
import { unlistedClient } from "../../model/ports/sources.ts"
import { headersOf } from "../../packets/traced-headers.ts"
import { isLinkEndpoint, isRelayed, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { PASSTHROUGH_PORTS } from "../../model/tunnel/passthrough.ts"
import { DATAGRAM_TOKEN_AT, datagramPortOf, readPayloadMark } from "../../packets/trace-mark.ts"
import { commandIn } from "../../model/kernel/namespace-command.ts"
import type { LocalEnd } from "./local-end.ts"
import { DOCKER_GATEWAY_BRIDGE, EDGE_TABLE } from "../../model/kernel/edge.ts"

/** The offset of the inner transport header behind the UDP, VXLAN, Ethernet and IP headers, by inner address family. */
const INNER_TRANSPORT_AT = { 4: 50, 6: 70 } as const
const TUNNEL_PORTS = [`dport ${TUNNEL_PORT}`, `sport ${TUNNEL_PORT}`]

interface Packet extends NamedPacket {
  from: string
  /** Set if this is the VXLAN or WireGuard packet that carries the packet of the trace. */
  isOuter?: true
}

export class RuleWatch {
  readonly #traces = new Map<NamespacePath, RuleTrace>()

  constructor(
    diagnostics: Diagnostics,
    private readonly end: LocalEnd,
  ) {
    for (const netns of new Set([HOST_NAMESPACE, end.netns ?? HOST_NAMESPACE])) {
      const trace = diagnostics.traceRules(netns, `ovl-trace-${end.task.token}-${end.role}`, marksOf(end))
      // An older kernel cannot trace rules. The broken hop is then reported without its rule.
      if (trace) this.#traces.set(netns, trace)
    }
  }

  faults(): TraceFault[] {
    return [...this.#traces].flatMap(([netns, trace]) => {
      for (const verdict of trace.read()) {
        // A relay drops each packet of other nodes that it has passed on as a copy.
        if (verdict.table === PASSTHROUGH_TABLE) continue
        const packet = packetOf(verdict, this.end)
        if (packet && isOffPath(packet, this.end)) continue
        if (packet && verdict.verdict === "drop") return [dropFault(netns, verdict, packet, this.end)]
        if (packet && netns === HOST_NAMESPACE && isDiverted(verdict, this.end)) return [divertFault(verdict, this.end)]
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
  // The trace's token cannot be read in encrypted packets, so match WireGuard's port too.
  return tunnelPath === null ? marked : [...marked, at(0, TUNNEL_PORT, 2), at(2, TUNNEL_PORT, 2)]
}

/** Decodes the packet that a rule's verdict is about. Returns null for a packet that another program traces. */
function packetOf(verdict: RuleVerdict, { task, vxlanPort, pair }: LocalEnd): Packet | null {
  const headers = headersOf(verdict)
  if (headers === null) return null
  const { sourcePort: sport, port: dport, protocolNumber, ...packet } = headers
  const { protocol } = packet
  const token = Buffer.from(task.token, "hex")
  if (protocol === "udp") {
    // A datagram is recognised by its port, because the kernel reports too few of its bytes to include the token.
    const own = task.ports?.protocol === "udp" ? datagramPortOf(token) : null
    if (sport === own) return { ...packet, port: `dport ${dport}` }
    if (dport === own) return { ...packet, port: `sport ${sport}` }
    // Nodes probe a relay's ports for the passthrough also while those are closed and another path carries the trace.
    if (!pair?.path.passthrough && [sport, dport].some(isPassthroughPort)) return null
    const port = [`dport ${dport}`, `sport ${sport}`].find((each) =>
      [`dport ${vxlanPort}`, ...TUNNEL_PORTS].includes(each),
    )
    return port ? { ...packet, port, isOuter: true } : null
  }
  const kind = readPayloadMark(protocolNumber, verdict.transport, token)?.kind
  if (kind === undefined) return null
  return { ...packet, port: protocol !== "tcp" ? null : kind === "request" ? `dport ${dport}` : `sport ${sport}` }
}

function isPassthroughPort(port: number | null | undefined): boolean {
  return port != null && port >= PASSTHROUGH_PORTS[0] && port <= PASSTHROUGH_PORTS[1]
}

/**
 * Whether this is a WireGuard packet outside the relay or TLS link that the two nodes use. The rule that blocks their
 * direct path drops such packets, but they do not carry the trace.
 */
function isOffPath({ from, to, port }: Packet, { pair }: LocalEnd): boolean {
  if (!pair || pair.path.via === null || !TUNNEL_PORTS.includes(port ?? "")) return false
  return ![from, to].some((address) => address === pair.relayAddress || isRelayed(address) || isLinkEndpoint(address))
}

function dropFault(
  netns: NamespacePath,
  verdict: RuleVerdict,
  packet: Packet,
  { task, endpoint, bridge }: LocalEnd,
): TraceFault {
  const { port } = packet
  const isHost = netns === HOST_NAMESPACE
  if (isHost && verdict.chain === UNLISTED_CHAIN)
    return { place: "firewall", stops: "all", ...unlistedClient(packet.from) }
  const workload = task.leg && !isHost ? endpoint.workload : null
  const lacksDockerRules =
    isHost && bridge.name === DOCKER_GATEWAY_BRIDGE && verdict.handle === null && isIptablesChain(verdict)
  const accept = lacksDockerRules ? RESTART_DOCKER : commandIn(netns, acceptCommand(verdict, packet))
  return {
    place: !isHost ? "interface" : TUNNEL_PORTS.includes(port ?? "") ? "underlay" : "firewall",
    stops: "all",
    code: isHost ? "path_blocked" : task.leg?.packet.isForwarded ? "trace_dropped" : "trace_no_answer",
    detail: ruleDropText(workload, verdict, packetText(packet)),
    // The daemon would remove a rule that is inserted into its own table.
    hint: verdict.table === EDGE_TABLE ? "ovl status" : accept,
  }
}

/** Whether a rule of another program has ended the address translation of a packet to a published port. */
function isDiverted({ table, chain, handle }: RuleVerdict, { role, task }: LocalEnd): boolean {
  const isPublished = role === "target" && task.way === "egress"
  return isPublished && handle !== null && /nat/i.test(`${table} ${chain}`) && !chain.startsWith(CHAIN_PREFIX)
}

function divertFault(verdict: RuleVerdict, { task, endpoint }: LocalEnd): TraceFault {
  const { family, table, chain, handle } = verdict
  const port = task.ports ? portText(task.ports.protocol, task.ports.called) : "the packet"
  const removal = `nft delete rule ${family} ${shellWord(table)} ${shellWord(chain)} handle ${handle}`
  return {
    place: "firewall",
    stops: "all",
    code: "port_taken",
    detail: `${ruleName(verdict)} takes ${port} before the rule that leads to ${endpoint.workload}`,
    hint: table === FIREWALLD_TABLE ? "firewall-cmd --list-all-zones" : removal,
  }
}
