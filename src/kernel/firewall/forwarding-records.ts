/**
 * Builds the chains of the table `inet ovl` that record new forwarded connections and their answers, and that keep
 * probes away from workloads. The chains add no hook to the path of the host's own packets, which carry the traffic
 * between workloads: the kernel runs a chain of the type `nat` only for the first packet of a tracked connection, and
 * the last chain replaces that of the source filter. This file does no I/O.
 */
import {
  EGRESS_STAGES,
  type EgressStage,
  egressSet,
  type ExitBridge,
  FORWARDING_RECORD_MS,
  type ForwardingSet,
  HOST_SETS,
  PROBE_SETS,
  type ProbeSet,
} from "../../model/diagnostics/forwarding.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"
import type { FirewallState } from "../../model/kernel/firewall.ts"
import type { Field } from "../../netlink/nft-rules.ts"
import type { ExpiringSet } from "../../netlink/nft-sets.ts"
import { FAMILIES, uint32 } from "../../packets/fields.ts"
import { MARK_OFFSETS, NONCE_OFFSETS, PROBE_MARKS, PROBE_PORTS } from "../../packets/forwarding-probe.ts"
import { FROM_TRANSIT, TO_TRANSIT } from "../services/ports/rules.ts"
import type { Chain } from "../tables/table.ts"
import {
  ADDRESS_FIELDS,
  ctState,
  daddr,
  DESTINATION_PORT,
  dport,
  FROM_BRIDGE,
  iif,
  IS_ASSURED,
  IS_REPLY,
  l4proto,
  network,
  not,
  oif,
  payload,
  saddr,
  sport,
  TO_BRIDGE,
  TO_OTHER_HOST,
  TO_THIS_HOST,
} from "./matches.ts"
import { ACCEPT, type Action, DROP, type FirewallRule, type Match, REJECT_TCP, rule, sequence, update } from "./rule.ts"
import { sourceFilterChain } from "./source-filter.ts"

type RecordedState = Pick<FirewallState, "egress" | "gatewayBridge">
type Protocol = (typeof PROTOCOLS)[number]

/** The lowest priority of a chain of the type `nat`. The kernel skips such chains after one has translated the packet. */
const FIRST_NAT_PRIORITY = -199
/** Probes and answers are recorded after the chains of all other programs. */
export const LAST_PRIORITY = 2 ** 31 - 2
/** A scan of the host's ports fills a set only up to this size. */
const PORTS_RECORDED_MAX = 4_096
/** A set of probes has room for all that ovl can send before the kernel frees the expired records. */
const PROBES_RECORDED_MAX = 20_000
const GC_INTERVAL_MS = 30_000
/** An answer from these ranges (RFC 1918, 6598, 3927 and 4193) does not show that the outside can be reached. */
const PRIVATE_RANGES = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "169.254.0.0/16", "fc00::/7"]

/** The chain that stops probes after the host's firewall. It drops nothing else. */
export const PASSED_CHAIN = "passed"
/** The chain that stops the probes which may go anywhere, just before they would leave the host. */
export const LAST_CHAIN = "leaving"

/** The sets that have the first source port of each TCP probe of the kind `inHost`, and its source address after NAT. */
export const SOURCE_SETS = { 4: "probes-source4", 6: "probes-source6" } as const

/** After source NAT a probe may have any port. It is then known by its mark and by its window of 0, or its length. */
const PROBE_SHAPES = { tcp: payload("transport", 14, [0, 0]), udp: payload("transport", 4, [0, 16]) }
const BOTH_PORTS: Field = { base: "transport", offset: 0, bytes: 4 }

const PROTOCOLS = ["tcp", "udp"] as const
const IS_TRANSLATED = ctState("DNAT")
const IS_NEW = ctState("NEW")

/** Matches the probes of published ports and their answers. The chains of this file keep both from workloads and clients. */
export const PORT_PROBES: readonly Match[][] = [
  ...PROTOCOLS.map((protocol) => [IS_NEW, ...isProbe(protocol, PROBE_MARKS.stopped), PROBE_SHAPES[protocol]]),
  [IS_REPLY, not(IS_ASSURED), FROM_TRANSIT, ...isAnswerTo(PROBE_MARKS.stopped)],
]

/** The rules for ovl's own bridge are always there, and those for Docker's only while containers of ovl use it. */
function bridgesOf({ gatewayBridge }: RecordedState): ExitBridge[] {
  return gatewayBridge ? [EGRESS_BRIDGE_NAME, DOCKER_GATEWAY_BRIDGE] : [EGRESS_BRIDGE_NAME]
}

export function forwardingSets(state: RecordedState): Record<string, ExpiringSet> {
  const expiry = { timeoutMs: FORWARDING_RECORD_MS, gcIntervalMs: GC_INTERVAL_MS }
  const setOf = (name: ForwardingSet): ExpiringSet =>
    name.startsWith("ports")
      ? { ...expiry, key: ["nf_proto", "inet_proto", "inet_service"], size: PORTS_RECORDED_MAX }
      : { ...expiry, key: ["nf_proto", "inet_proto"] }
  // The type `ipv4_addr` has 32 bits in network byte order, so nft(8) loads a saved rule set with the same keys.
  const ofProbes: ExpiringSet = { ...expiry, key: ["ipv4_addr"], size: PROBES_RECORDED_MAX }
  const ofEgress = bridgesOf(state).flatMap((bridge) => EGRESS_STAGES.map((stage) => egressSet(bridge, stage)))
  return Object.fromEntries([
    ...[...ofEgress, ...HOST_SETS].map((name) => [name, setOf(name)]),
    ...PROBE_SETS.map((name) => [name, ofProbes]),
    [SOURCE_SETS[4], { ...ofProbes, key: ["inet_service", "ipv4_addr"] }],
    [SOURCE_SETS[6], { ...ofProbes, key: ["inet_service", "ipv6_addr"] }],
  ])
}

/**
 * Returns the chains, which include the rules of the source filter. They are the same with and without services, so
 * that publishing one does not replace the table.
 */
export function forwardingChains(state: RecordedState): Chain[] {
  const bridges = bridgesOf(state)
  const passed = [rule([IS_ASSURED], ACCEPT), ...probeRules(bridges), ...egressRules(bridges), ...answerRules(bridges)]
  return [
    { name: "opened", type: "nat", hook: "prerouting", priority: FIRST_NAT_PRIORITY, rules: openedRules(bridges) },
    { name: "delivered", type: "nat", hook: "input", priority: FIRST_NAT_PRIORITY, rules: deliveredRules(bridges) },
    { name: PASSED_CHAIN, hook: "forward", priority: LAST_PRIORITY, rules: passed },
    { name: LAST_CHAIN, hook: "postrouting", priority: LAST_PRIORITY, rules: leavingRules(state.egress) },
  ]
}

function record(set: ForwardingSet, ...port: Field[]): Action {
  return update(set, [{ meta: "nfproto" }, { meta: "l4proto" }, ...port])
}

/** Records a probe and ends its way with the verdict. The second rule is reached only if the set is full. */
function recordProbe(matches: Match[], set: ProbeSet, key: Field, verdict: Action): FirewallRule[] {
  return [update(set, [key]), record("probes-overflow")].map((action) => rule(matches, sequence(action, verdict)))
}

function nonceOf(protocol: Protocol): Field {
  return { base: "transport", offset: NONCE_OFFSETS[protocol], bytes: 4 }
}

function hasMark(protocol: Protocol, mark: number): Match {
  return payload("transport", MARK_OFFSETS[protocol], uint32(mark))
}

export function isProbe(protocol: Protocol, mark: number): Match[] {
  return [sport(protocol, ...PROBE_PORTS), hasMark(protocol, mark)]
}

function isAnswerTo(mark: number): Match[] {
  return [dport("tcp", ...PROBE_PORTS), payload("transport", MARK_OFFSETS.answer, uint32(mark + 1))]
}

/** Builds the rules that record users' new connections, before destination NAT and before any filter has dropped them. */
function openedRules(bridges: readonly ExitBridge[]): FirewallRule[] {
  return [
    rule([FROM_TRANSIT], ACCEPT),
    rule(isProbe("tcp", PROBE_MARKS.roundTrip), ACCEPT),
    ...PROTOCOLS.flatMap((protocol) => [
      rule(isProbe(protocol, PROBE_MARKS.stopped), ACCEPT),
      rule(isProbe(protocol, PROBE_MARKS.inHost), ACCEPT),
      rule([l4proto(protocol), not(FROM_BRIDGE), TO_THIS_HOST], record("ports-opened", DESTINATION_PORT)),
      ...bridges.map((bridge) =>
        rule([l4proto(protocol), iif(bridge), TO_OTHER_HOST], record(egressSet(bridge, "opened"))),
      ),
    ]),
  ]
}

/** Builds the rules that stop a probe which the host has redirected to one of its programs, such as a proxy. */
function deliveredRules(bridges: readonly ExitBridge[]): FirewallRule[] {
  return PROTOCOLS.flatMap((protocol) =>
    [...bridges.map((bridge) => iif(bridge)), FROM_TRANSIT].flatMap((from) =>
      recordProbe([from, ...isProbe(protocol, PROBE_MARKS.inHost)], "probes-local", nonceOf(protocol), DROP),
    ),
  )
}

/**
 * Builds the rules that record and stop probes. Those of published ports go on to the last chain. A TCP probe of a
 * service's port continues to the node of a member, which answers it with a reset in the member's place.
 */
function probeRules(bridges: readonly ExitBridge[]): FirewallRule[] {
  const passed = (protocol: Protocol, mark: number, way: Match, verdict: Action) =>
    recordProbe([...isProbe(protocol, mark), way], "probes-passed", nonceOf(protocol), verdict)
  const answered = (mark: number, ...way: Match[]) =>
    recordProbe([...isAnswerTo(mark), ...way], "probes-answered", BOTH_PORTS, DROP)
  const { roundTrip, stopped } = PROBE_MARKS
  return [
    ...bridges.flatMap((bridge) => [
      ...passed("tcp", roundTrip, iif(bridge), ACCEPT),
      // An answer that a workload sends to itself through a published port has not come from another host.
      ...answered(roundTrip, oif(bridge), not(IS_TRANSLATED)),
      ...passed("tcp", stopped, iif(bridge), DROP),
    ]),
    ...PROTOCOLS.map((protocol) => rule([...isProbe(protocol, stopped), TO_TRANSIT], ACCEPT)),
    rule([...isProbe("tcp", stopped), FROM_TRANSIT], REJECT_TCP),
    ...answered(stopped, FROM_TRANSIT),
    ...PROTOCOLS.flatMap((protocol) => [
      rule([...isProbe(protocol, stopped), TO_BRIDGE], ACCEPT),
      rule([...isProbe(protocol, stopped), IS_TRANSLATED], DROP),
    ]),
  ]
}

/** Builds the rules that record workloads' new connections which the host's firewall has let through. */
function egressRules(bridges: readonly ExitBridge[]): FirewallRule[] {
  const recorded = (protocol: Protocol, stage: EgressStage) =>
    bridges.map((bridge) =>
      rule(
        [l4proto(protocol), IS_NEW, iif(bridge), not(oif(bridge)), not(TO_TRANSIT)],
        record(egressSet(bridge, stage)),
      ),
    )
  return [
    ...PROTOCOLS.flatMap((protocol) => [
      rule(isProbe(protocol, PROBE_MARKS.inHost), ACCEPT),
      ...recorded(protocol, "passed"),
    ]),
    ...PRIVATE_RANGES.map((range) => rule([IS_NEW, daddr(range)], ACCEPT)),
    // UDP is left out, because many of its senders expect no answer.
    ...recorded("tcp", "passed-public"),
  ]
}

function leavingRules(egress: FirewallState["egress"]): FirewallRule[] {
  const passed = (protocol: Protocol, mark: number, way: Match[], verdict: Action) => {
    const probe = [l4proto(protocol), PROBE_SHAPES[protocol], hasMark(protocol, mark), ...way]
    return recordProbe(probe, "probes-passed", nonceOf(protocol), verdict)
  }
  return [
    // Untracked VXLAN packets and established connections leave the chain at its first rule.
    ...(egress ? [rule([not(IS_NEW), not(saddr(egress.subnet))], ACCEPT), ...sourceFilterChain(egress).rules] : []),
    rule([not(IS_NEW)], ACCEPT),
    ...FAMILIES.map((family) =>
      rule(
        [network(family), l4proto("tcp"), PROBE_SHAPES.tcp, hasMark("tcp", PROBE_MARKS.inHost)],
        update(SOURCE_SETS[family], [{ ct: "sport" }, ADDRESS_FIELDS.saddr[family]]),
      ),
    ),
    ...PROTOCOLS.flatMap((protocol) => [
      ...passed(protocol, PROBE_MARKS.inHost, [], DROP),
      ...passed(protocol, PROBE_MARKS.stopped, [TO_BRIDGE], DROP),
      ...passed(protocol, PROBE_MARKS.stopped, [TO_TRANSIT], protocol === "tcp" ? ACCEPT : DROP),
    ]),
  ]
}

/** Builds the rules that record the answers to users' connections. An ICMP error is no answer. */
function answerRules(bridges: readonly ExitBridge[]): FirewallRule[] {
  const fromTargets = [FROM_BRIDGE, FROM_TRANSIT]
  const toClient = [IS_TRANSLATED, not(TO_BRIDGE), not(TO_TRANSIT)]
  const toWorkload = (stage: EgressStage) =>
    bridges.flatMap((bridge) =>
      PROTOCOLS.map((protocol) =>
        rule([l4proto(protocol), oif(bridge), not(IS_TRANSLATED)], record(egressSet(bridge, stage))),
      ),
    )
  return [
    rule([not(IS_REPLY)], ACCEPT),
    ...PROTOCOLS.flatMap((protocol) =>
      fromTargets.map((from) =>
        rule([l4proto(protocol), from, ...toClient], record("ports-answered", { ct: "dport" })),
      ),
    ),
    ...bridges.map((bridge) => rule([iif(bridge)], ACCEPT)),
    ...toWorkload("answered-any"),
    ...PRIVATE_RANGES.map((range) => rule([saddr(range)], ACCEPT)),
    ...toWorkload("answered"),
  ]
}
