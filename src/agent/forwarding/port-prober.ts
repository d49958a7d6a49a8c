/**
 * Tries published ports from outside the host: another node sends a probe to each, and this host's kernel records how
 * far the probe gets. No probe reaches a workload. Probes that are due together share one request.
 */
import { sleep } from "../../base/clock.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import { answerKey, PORT_PROBES_MAX, type PortProbes } from "../../model/diagnostics/forwarding.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { PROTOCOL } from "../../packets/fields.ts"
import { PROBE_MARKS, type ProbeId, probeSegment } from "../../packets/forwarding-probe.ts"
import type { AgentContext } from "../components.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { notObserved, inconclusive } from "../observations/monitor.ts"
import type { ObservedPort } from "./observed-ports.ts"
import { probedAddress, probePeers } from "./probe-peers.ts"
import {
  Evidence,
  failing,
  NOT_RECORDING,
  type ProbeIds,
  type ProbeKernel,
  type Verdict,
  working,
} from "./probe-tools.ts"

/** The pause before each request. It also keeps the source ports from being used again before their records expire. */
const GATHER_MS = 300
const REQUEST_TIMEOUT_MS = 2_000
/** The waits for the probes, after the other node has reported that it has sent them. */
const WAITS_MS = [10, 90, 600]
/** A service gets one probe for each member, which leaves their turns as they were, but no more than this. */
const PROBES_PER_PORT_MAX = 16

export interface PortProberOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock"> {
  kernel: ProbeKernel
  requests: Pick<NodeRequests, "call">
  probeIds: ProbeIds
}

interface Waiting {
  port: ObservedPort
  resolve(verdict: Verdict | Promise<Verdict>): void
}

/** What the kernel has seen of the probes of one request: their nonces, and the keys of their answers. */
interface Seen {
  arrived: Set<number>
  passed: Set<number>
  answered: Set<number>
}

export class PortProber {
  /** The ports that wait for a request. A port's monitor waits for one probe at a time, which bounds the list. */
  #waiting: Waiting[] = []
  #isRunning = false
  /** The position of the asked node among the peers. It moves on when a node's probes do not arrive. */
  readonly #turns = { 4: 0, 6: 0 }

  constructor(private readonly deps: PortProberOptions) {}

  probe(port: ObservedPort): Promise<Verdict> {
    return new Promise((resolve) => {
      this.#waiting.push({ port, resolve })
      if (!this.#isRunning) void this.#run()
    })
  }

  async #run(): Promise<void> {
    this.#isRunning = true
    while (this.#waiting.length > 0) {
      await sleep(this.deps.clock, GATHER_MS)
      const batch = this.#takeBatch()
      const verdicts = this.#probeAll(batch.map(({ port }) => port))
      for (const { port, resolve } of batch) resolve(verdicts.then((verdictOf) => verdictOf(port)))
      await Promise.allSettled([verdicts])
    }
    this.#isRunning = false
  }

  /** Takes waiting ports of one address family, as many as fit into one request. */
  #takeBatch(): Waiting[] {
    const family = this.#waiting[0]?.port.family
    let room = PORT_PROBES_MAX
    const { batch = [], rest = [] } = Object.groupBy(this.#waiting, ({ port }) => {
      if (port.family !== family || probeCount(port) > room) return "rest"
      room -= probeCount(port)
      return "batch"
    })
    this.#waiting = rest
    return batch
  }

  async #probeAll(ports: readonly ObservedPort[]): Promise<(port: ObservedPort) => Verdict> {
    const { clusterState, nodeId, clock, kernel, requests, probeIds } = this.deps
    const family = ports[0]?.family ?? 4
    const self = clusterState.nodes.get(nodeId)
    const address = self && probedAddress(self, family)
    const peer = self && this.#peer(self, family)
    if (!address || !peer) return () => notObserved("no other node can send a probe to this port")
    // A probe would reach the workload if the rule that stops it were missing, here or on the node of a member.
    if (!kernel.forwarding.isRecording()) return () => inconclusive(NOT_RECORDING)
    const isProbed = (port: ObservedPort) => (port.address ?? address) === address
    const unprobed = notObserved("other nodes send no probes to this address")
    const nextId = probeIds.series()
    const sent = new Map(ports.filter(isProbed).map((port) => [port, Array.from({ length: probeCount(port) }, nextId)]))
    const probes = [...sent].flatMap(([{ protocol, hostPort }, own]) =>
      own.map((id) => ({ protocol, port: hostPort, ...id })),
    )
    if (!probes[0]) return () => unprobed

    using evidence = new Evidence(this.deps, probes[0])
    const results = await requests.call([peer.id], "probePorts", { address, probes }, { timeoutMs: REQUEST_TIMEOUT_MS })
    const result = results.get(peer.id) ?? { failure: "it does not answer" }
    if ("failure" in result) {
      this.#turns[family]++
      return () => inconclusive(`node ${peer.name} has sent no probe: ${result.failure}`)
    }
    const ends = { name: peer.name, from: result.answer, to: address }
    let seen = readSeen(kernel, evidence, ends.from)
    for (const waitMs of WAITS_MS) {
      if (sent.entries().every(([port, own]) => judge(port, own, seen, ends).state === "working")) break
      await sleep(clock, waitMs)
      seen = readSeen(kernel, evidence, ends.from)
    }
    if (!probes.some(({ nonce }) => seen.arrived.has(nonce))) this.#turns[family]++
    const doubt = evidence.doubt()
    return (port) => {
      const own = sent.get(port)
      if (!own) return unprobed
      return doubt === null ? judge(port, own, seen, ends) : inconclusive(doubt)
    }
  }

  #peer(self: NodeRecord, family: Family): NodeRecord | undefined {
    if (self.nat || self.tenants) return undefined
    const peers = probePeers(this.deps.clusterState, self.id, family)
    return peers[this.#turns[family] % peers.length]
  }
}

/** Returns true if the port's probes go on to the nodes of a service's members. */
function reachesMembers({ members, protocol }: ObservedPort): boolean {
  return members > 0 && protocol === "tcp"
}

function probeCount({ members }: ObservedPort): number {
  return Math.min(Math.max(1, members), PROBES_PER_PORT_MAX)
}

function readSeen({ forwarding }: ProbeKernel, evidence: Evidence, sender: string): Seen {
  const arrivals = evidence.arrivals().filter(({ from }) => from === sender)
  return {
    arrived: new Set(arrivals.flatMap(({ nonce }) => nonce ?? [])),
    passed: forwarding.probeKeys("probes-passed"),
    answered: forwarding.probeKeys("probes-answered"),
  }
}

function judge(
  observed: ObservedPort,
  ids: readonly ProbeId[],
  seen: Seen,
  { name, from, to }: { name: string; from: string; to: string },
): Verdict {
  const { protocol, hostPort, target } = observed
  if (typeof target === "string") return notObserved(target)
  const arrived = ids.filter(({ nonce }) => seen.arrived.has(nonce))
  const passed = arrived.filter(({ nonce }) => seen.passed.has(nonce))
  const isAnswered = passed.some(({ sourcePort }) => seen.answered.has(answerKey(target.port, sourcePort)))
  if (isAnswered && reachesMembers(observed))
    return working(`a probe from node ${name} has reached the node of a member, and was answered`)
  if (passed.length > 0 && reachesMembers(observed))
    return failing("beyond", "this host forwards connections, but no node of a member answers them")
  if (passed.length > 0) return working(`this host has forwarded a probe from node ${name}`)
  if (arrived.length === 0) return notObserved(`the probe of node ${name} has not reached this host`)
  const translated = { to: target.to, port: target.port }
  return failing("filter", `connections from node ${name} arrive, but this host does not forward them`, [
    { protocol, from, to, port: hostPort, arrivesAt: true, translated, leavesBy: target.device, standsFor: "ports" },
  ])
}

/** Resolves to true if the daemons of all these nodes answer a request, which asks them for no probe. */
export async function areRunning(
  { clusterState, nodeId, requests }: Pick<PortProberOptions, "clusterState" | "nodeId" | "requests">,
  nodeIds: readonly string[],
): Promise<boolean> {
  const address = clusterState.nodes.get(nodeId)?.address
  if (!address) return false
  const options = { timeoutMs: REQUEST_TIMEOUT_MS }
  const results = await requests.call([...nodeIds], "probePorts", { address, probes: [] }, options).catch(() => null)
  return nodeIds.every((id) => "answer" in (results?.get(id) ?? {}))
}

/** Sends the probes that another node has asked for, and returns their source address. */
export function sendPortProbes(
  { clusterState, kernel }: Pick<PortProberOptions, "clusterState" | "kernel">,
  requesterId: string,
  { address: to, probes }: PortProbes,
): string {
  const requester = clusterState.nodes.get(requesterId)
  if (!requester || probedAddress(requester, familyOf(to)) !== to)
    throw new Error(`${to} is not the requester's address`)
  const from = kernel.diagnostics.route(HOST_NAMESPACE, to, null)?.source
  if (!from) throw new Error(`it has no route to ${to}`)
  for (const [protocol, some] of Map.groupBy(probes, (probe) => probe.protocol)) {
    const segments = some.map((probe) => probeSegment({ ...probe, mark: PROBE_MARKS.stopped, from, to }))
    kernel.sockets.sendIp(HOST_NAMESPACE, to, PROTOCOL[protocol], segments, from)
  }
  return from
}
