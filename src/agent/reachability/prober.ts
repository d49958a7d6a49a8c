/**
 * Probes the paths between this node and others on the overlay's UDP port, so that they meet the same firewalls and
 * MTUs as its frames. Small and full-size requests ask for small and full-size answers. Where no answer arrives, both
 * nodes report through the leader what they have received, which tells the blocked direction. Every node answers
 * probes, with or without networks.
 */
import { PROBE_PEERS_AT_ONCE_MAX, PROBE_ROUND_MS, VXLAN_PORT } from "../../base/limits.ts"
import { randomHex } from "../../base/random.ts"
import { memberNodes } from "../../model/nodes/members.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import {
  decodeProbe,
  encodeProbe,
  PROBE_PAYLOAD_MAX_BYTES,
  PROBE_SMALL_BYTES,
  type Probe,
  probeClusterTag,
  probeNodeTag,
} from "../../model/diagnostics/probe-packet.ts"
import { mayBePlain } from "../../model/tunnel/paths.ts"
import { decodeHealth, type HealthPacket } from "../../model/services/health-packet.ts"
import { isInTunnelRange } from "../../model/tunnel/addresses.ts"
import { overlayMtu } from "../../model/views.ts"
import type { AgentContext } from "../components.ts"
import type { LocalDrops } from "../observations/local-drops.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { isListedNarrow, watchFrames } from "./arriving-frames.ts"
import {
  AnswerRateLimit,
  attemptKey,
  ProbeAttempt,
  portOf,
  type ProbeWay,
  ReceivedProbes,
  type ReceivedSizes,
} from "./probe-attempt.ts"
import { cutsMergedVxlan, type OnProbePacket, type ProbeSocket } from "./probe-socket.ts"
import { decodeStockNotice, type StockNotice } from "../../model/addresses/stock-notice.ts"

/** Time between two probes of a node, and how many are sent before it counts as silent. */
const PROBE_RETRY_MS = 250
const PROBE_TRIES_MAX = 4
/** How long this node sends probes to another node that has asked for them through the leader. */
const PROBE_ROUND_SEND_MS = 1_200
/** The most rounds of probing for which the received probes are remembered. */
const REMEMBERED_ROUNDS_MAX = 512

export interface ProberOptions
  extends Pick<AgentContext, "nodeId" | "clusterId" | "clusterState" | "clock" | "random" | "log"> {
  requests: NodeRequests
  drops: Pick<LocalDrops, "reason">
  openSocket: (onPacket: OnProbePacket) => ProbeSocket
  /**
   * Called with each packet about the health of service members, which shares the socket. `sender` is a cluster node.
   */
  onHealth: (packet: HealthPacket, sender: NodeRecord, source: string) => void
  onStockNotice?: (notice: StockNotice, sender: NodeRecord) => void
  /**
   * Called with the size of each probe that passes the tunnel to or from a node. An answer to this node is announced with
   * its request, because the tunnel's device may count it before the daemon has read it.
   */
  onTunnelled: (nodeId: string, bytes: number) => void
}

export interface ProbeOptions {
  /** Payload size of a full frame; default: the overlay's MTU. */
  full?: number
  /** Whether to search for the largest payload that passes, where full-size frames are lost. */
  largest?: boolean
  /** Returns the largest payload that an earlier search found for the node. That size is tried first. */
  known?: (nodeId: string) => number | undefined
  /** Ids of nodes that are not asked through the leader if they are silent. */
  withoutRound?: ReadonlySet<string>
}

/**
 * The tries for each size in the search for the largest payload. The result gets `CONFIRM_TRIES`, so that random loss
 * is not mistaken for a low path MTU.
 */
const SEARCH_TRIES = 2
const CONFIRM_TRIES = 8
/** A full queue lets small frames pass, and now and then a large one. A narrow path loses every large frame of this series. */
const SERIES = { tries: 40, pauseMs: 25 } as const

/** A measurement of loss sends this many batches of small probes, and waits for late answers after the last. */
const LOSS = { batches: 10, probesPerBatch: 5, pauseMs: 80, lastPauseMs: 400 } as const
/** A trace measures only once, so it sends larger batches. It stops after this many probes if all are answered. */
const TRACE_LOSS = { probesPerBatch: 10, enoughProbes: 40 } as const
/** A round-trip time is the shortest of this many, because a busy daemon answers late. */
const DELAY_SAMPLES = 3
/** A share of fewer probes than this says too little. */
const LOSS_PROBES_MIN = 20

const NO_RECORD = "this node's record has not arrived yet"

/** The address of this node from which it sends to a VTEP. */
function probeSource(self: NodeRecord, to: string): string {
  return isInTunnelRange(to) && self.tunnel ? self.tunnel.address : self.address
}

export class Prober {
  readonly #socket: ProbeSocket
  readonly #answerRate: AnswerRateLimit
  readonly #healthRate: AnswerRateLimit
  readonly #received = new ReceivedProbes(REMEMBERED_ROUNDS_MAX)
  readonly #attempts = new Map<string, ProbeAttempt>()
  /** The way on which each node has lately answered only some probes, by node id. */
  #gaps = new Map<string, ProbeWay>()
  /** The delays of the last probes, by node id and way. */
  readonly #delays = new Map<string, number[]>()
  /** The size of the last full-size answer that each node has asked for. */
  readonly #askedSizes = new WeakMap<NodeRecord, { round: string; size: number }>()
  /** The size of the full frames that a plain path has lost only in part, by node id. Its loss is measured with that size. */
  readonly #congestedSizes = new Map<string, number>()
  readonly #waits = new Set<() => void>()
  #byTag = new Map<string, NodeRecord>()
  #byTagAt = -1
  /** The queue of this node's probe requests through the leader, which run one after another. */
  #rounds: Promise<void> = Promise.resolve()
  #closed = false

  constructor(private readonly deps: ProberOptions) {
    this.#answerRate = new AnswerRateLimit(deps.clock)
    this.#healthRate = new AnswerRateLimit(deps.clock)
    this.#socket = deps.openSocket((payload, source, port) => this.#receive(payload, source, port))
    deps.requests.handle("probe", (_, { requester, round }) => this.#joinRound(requester, round))
  }

  close(): void {
    this.#closed = true
    this.#socket.close()
    for (const wake of [...this.#waits]) wake()
  }

  canReceive(address: string): boolean {
    return this.#socket.canReceive(address)
  }

  /** Sends a UDP payload to a VTEP as a probe is sent. Returns null on success, else the reason. Never throws. */
  send(to: string, payload: Uint8Array, port = VXLAN_PORT, isBatch = false): string | null {
    const self = this.deps.clusterState.nodes.get(this.deps.nodeId)
    return self ? this.#socket.send(probeSource(self, to), to, payload, port, isBatch) : NO_RECORD
  }

  /**
   * Probes the nodes, and returns the results in their order. It takes milliseconds if all paths work, and seconds
   * otherwise. Never rejects.
   */
  async probe(all: readonly NodeRecord[], options: ProbeOptions = {}): Promise<ProbeView[]> {
    // Skip the nodes that can only be reached through the tunnel, which checks its own paths.
    const { clusterState, nodeId } = this.deps
    const self = clusterState.nodes.get(nodeId)
    const nodes = all.filter((node) => !self || mayBePlain(clusterState, self, node))
    const views: ProbeView[] = []
    for (let at = 0; at < nodes.length && !this.#closed; at += PROBE_PEERS_AT_ONCE_MAX)
      views.push(...(await this.#probeSome(nodes.slice(at, at + PROBE_PEERS_AT_ONCE_MAX), options)))
    return views
  }

  /** Probes the node inside the tunnel, which connects on demand. Never rejects. */
  async probeInTunnel(node: NodeRecord): Promise<ProbeView> {
    const { clusterState, nodeId, random } = this.deps
    const ends = [clusterState.nodes.get(nodeId) ?? node, node]
    const full = Math.min(PROBE_PAYLOAD_MAX_BYTES, ...ends.map((end) => overlayMtu(end, true)))
    const { address } = node.tunnel ?? node
    const attempt = new ProbeAttempt({ ...node, address }, randomHex(random, 16), full, "tunnel")
    if (ends.every(({ tunnel }) => tunnel)) await this.#ask(this.#begin(attempt), PROBE_TRIES_MAX)
    this.#attempts.delete(attempt.key)
    return { ...attempt.view({ small: false, full: false }, null, true), address: node.address }
  }

  /**
   * Returns the largest payload that passes the tunnel to the node. Returns null if `full` passes, or if the size
   * cannot be determined. Never rejects.
   */
  async largestInTunnel(node: NodeRecord, full: number, known?: number): Promise<number | null> {
    if (!node.tunnel) return null
    const attempt = new ProbeAttempt({ ...node, address: node.tunnel.address }, randomHex(this.deps.random, 16), full)
    await this.#ask(this.#begin(attempt), SEARCH_TRIES)
    this.#attempts.delete(attempt.key)
    return this.#largest(attempt, known)
  }

  /**
   * Returns whether small probes pass the tunnel, by node id. A node that answers no probe is left out unless its
   * daemon reports through the leader, and if its workloads' frames arrive. Never rejects.
   */
  async passesInTunnel(
    nodes: readonly NodeRecord[],
    withoutRound: ReadonlySet<string>,
    way: Exclude<ProbeWay, "plain">,
  ): Promise<Map<string, boolean>> {
    const round = randomHex(this.deps.random, 16)
    const attempts = nodes.flatMap((node) => this.#smallAttempt(node, way, round) ?? [])
    await this.#run(round, attempts, { withoutRound })
    const known = attempts.filter(
      ({ small, report, frames, isInconclusive }) => small || (report && !frames.small && !isInconclusive),
    )
    return new Map(known.map(({ node, small }) => [node.id, small]))
  }

  /** Returns whether the node's daemon answers a small probe on this way. Never rejects. */
  async answers(node: NodeRecord, way: ProbeWay): Promise<boolean> {
    const attempt = this.#smallAttempt(node, way)
    if (!attempt) return false
    await this.#ask(this.#begin(attempt), SEARCH_TRIES)
    this.#attempts.delete(attempt.key)
    return attempt.small
  }

  /** Returns whether full-size frames reach the node if they leave this host as one large packet. Never rejects. */
  async passesBatch(node: NodeRecord, full: number): Promise<boolean> {
    const attempt = new ProbeAttempt(node, randomHex(this.deps.random, 16), full)
    attempt.isBatch = true
    await this.#ask(this.#begin(attempt), PROBE_TRIES_MAX)
    this.#attempts.delete(attempt.key)
    return attempt.fullThere
  }

  /** Returns the nodes that have answered only some of their probes since the last call, and the way of these probes. */
  takeGaps(): ReadonlyMap<string, ProbeWay> {
    const gaps = this.#gaps
    this.#gaps = new Map()
    return gaps
  }

  /** Returns the round-trip time of the last probes on this way, or undefined if none was answered. */
  rttMs(nodeId: string, way: ProbeWay): number | undefined {
    const delays = this.#delays.get(`${nodeId} ${way}`)
    return delays && Math.round(Math.min(...delays) * 1_000) / 1_000
  }

  /**
   * Returns the share of a series of small probes that gets no answer, or null if too few were answered to tell. Only
   * the probes between the first and the last answered one count. A busy daemon, here or there, delays answers but
   * keeps their order, so it is not mistaken for loss. For a trace, a path without loss takes only a few round trips.
   * Never rejects.
   */
  async measureLoss(node: NodeRecord, way: ProbeWay, isForTrace = false): Promise<number | null> {
    const attempts: ProbeAttempt[] = []
    const mayHurry = () => isForTrace && attempts.every(({ small }) => small)
    const size = (way === "plain" && this.#congestedSizes.get(node.id)) || PROBE_SMALL_BYTES
    for (let batch = 1; batch <= LOSS.batches && !this.#closed; batch++) {
      for (let count = 0; count < (isForTrace ? TRACE_LOSS : LOSS).probesPerBatch; count++) {
        const attempt = this.#smallAttempt(node, way)
        if (!attempt) return null
        attempts.push(this.#begin(Object.assign(attempt, { fullThere: true, fullBack: true })))
        const ask = { kind: "ask", round: attempt.round, size, other: size } as const
        attempt.sent(this.#sendOne(attempt.node, ask, portOf(way)), this.deps.clock.monotonic())
      }
      await this.#wait(batch < LOSS.batches ? LOSS.pauseMs : LOSS.lastPauseMs, (wake) => {
        for (const attempt of attempts) attempt.onComplete(() => mayHurry() && wake())
      })
      if (mayHurry() && attempts.length >= TRACE_LOSS.enoughProbes) break
    }
    for (const { key } of attempts) this.#attempts.delete(key)
    const answered = attempts.filter(({ isInconclusive }) => !isInconclusive).map(({ small }) => small)
    const counted = answered.slice(answered.indexOf(true), answered.lastIndexOf(true) + 1)
    return counted.length < LOSS_PROBES_MIN ? null : counted.filter((each) => !each).length / counted.length
  }

  #smallAttempt(node: NodeRecord, way: ProbeWay, round = randomHex(this.deps.random, 16)): ProbeAttempt | null {
    const address = way === "plain" ? node.address : node.tunnel?.address
    return address === undefined ? null : new ProbeAttempt({ ...node, address }, round, PROBE_SMALL_BYTES + 1, way)
  }

  /** Sends probes to the requester, then returns the sizes of the probes and frames that were received from it. */
  async #joinRound(requesterId: string, round: string): Promise<ReceivedSizes> {
    const { clock, clusterState } = this.deps
    const requester = clusterState.nodes.get(requesterId)
    // A node that cannot receive probes would report every path as blocked.
    if (!requester || !this.#socket.canReceive(requester.address)) throw new Error("it cannot receive probes")
    const asked = this.#askedSizes.get(requester)
    const attempt = new ProbeAttempt(requester, round, asked?.round === round ? asked.size : this.#fullSize(requester))
    const end = clock.monotonic() + PROBE_ROUND_SEND_MS
    await this.#watching([attempt], async () => {
      while (clock.monotonic() < end && !this.#closed) {
        this.#send(attempt)
        await this.#wait(PROBE_RETRY_MS)
      }
    })
    if (this.#closed) throw new Error("it is stopping")
    // The requester would take the probes that were not sent for lost ones.
    if (attempt.isInconclusive) throw new Error("it cannot send probes")
    const { small, full } = this.#received.get(round, probeNodeTag(requesterId))
    return { small: small || attempt.frames.small, full: full || attempt.frames.full }
  }

  /** Records in each attempt the frames of workloads that arrive from its node while `task` runs. */
  async #watching(attempts: readonly ProbeAttempt[], task: () => Promise<void>): Promise<void> {
    const ends = attempts.map(({ node, way, full }) => {
      const pair = this.#pairWith(node)
      return pair && watchFrames(this.#socket, { ...pair, way, full })
    })
    try {
      await task()
    } finally {
      for (const [at, end] of ends.entries()) if (end) attempts[at]!.frames = end()
    }
  }

  #pairWith({ id }: NodeRecord) {
    const { clusterState, nodeId } = this.deps
    const [self, peer] = [nodeId, id].map((each) => clusterState.nodes.get(each))
    return self && peer && { clusterState, self, peer }
  }

  /** Whether frames of workloads may overrule the loss of the attempt's full-size probes, before an MTU is lowered. */
  #mayOverruleSize({ node, full, complete }: ProbeAttempt): boolean {
    const pair = this.#pairWith(node)
    return !complete && pair !== undefined && !isListedNarrow(pair) && full <= this.#fullSize(node)
  }

  async #probeSome(nodes: readonly NodeRecord[], options: ProbeOptions): Promise<ProbeView[]> {
    const fullFor = (node: NodeRecord) =>
      Math.max(PROBE_SMALL_BYTES + 1, Math.min(PROBE_PAYLOAD_MAX_BYTES, options.full ?? this.#fullSize(node)))
    const round = randomHex(this.deps.random, 16)
    const attempts = nodes.map((node) => new ProbeAttempt(node, round, fullFor(node)))
    await this.#run(round, attempts, options)
    return Promise.all(
      attempts.map(async (attempt) => {
        attempt.fullThere ||= attempt.small && attempt.report?.full === true
        attempt.fullBack ||= attempt.small && attempt.frames.full
        const known = options.known?.(attempt.node.id)
        if (options.largest && known === undefined) await this.#sendSeries(attempt)
        const largest = options.largest ? await this.#largest(attempt, known) : null
        const received = this.#received.get(round, probeNodeTag(attempt.node.id))
        return attempt.view(received, largest, this.#socket.canReceive(attempt.node.address))
      }),
    )
  }

  /** Probes all nodes directly, and then asks the nodes that did not answer to send probes, through the leader. */
  async #run(round: string, attempts: readonly ProbeAttempt[], { withoutRound, largest }: ProbeOptions): Promise<void> {
    await Promise.all(attempts.map((attempt) => this.#ask(this.#begin(attempt), PROBE_TRIES_MAX)))
    const isInDoubt = (attempt: ProbeAttempt) => !attempt.small || (largest && this.#mayOverruleSize(attempt))
    const silent = attempts.filter((attempt) => isInDoubt(attempt) && !withoutRound?.has(attempt.node.id))
    if (silent.length > 0) {
      this.#rounds = this.#rounds.then(() => this.#requestProbes(round, silent))
      await this.#watching(silent, () => this.#rounds)
    }
    // A node that was late, as on a busy host, has had fewer tries for its full-size answers.
    const answered = attempts.filter(({ small }) => small)
    await Promise.all(answered.map((attempt) => this.#ask(attempt, PROBE_TRIES_MAX - 1 - attempt.triesSinceAnswer)))
    for (const { key, hasGap, delayMs, node, way } of attempts) {
      this.#attempts.delete(key)
      if (hasGap) this.#gaps.set(node.id, way)
      const path = `${node.id} ${way}`
      if (delayMs !== null) this.#delays.set(path, [...(this.#delays.get(path) ?? []), delayMs].slice(-DELAY_SAMPLES))
    }
  }

  /** Repeats the requests quickly if only small frames have passed, so that congestion is not taken for a low MTU. */
  async #sendSeries(attempt: ProbeAttempt): Promise<void> {
    if (!attempt.small || attempt.complete) return
    await this.#ask(this.#begin(attempt), SERIES.tries, SERIES.pauseMs)
    // The queue delays the answers.
    await this.#ask(attempt, SEARCH_TRIES)
    this.#attempts.delete(attempt.key)
    if (attempt.complete) this.#congestedSizes.set(attempt.node.id, attempt.full)
    else this.#congestedSizes.delete(attempt.node.id)
  }

  #begin(attempt: ProbeAttempt): ProbeAttempt {
    this.#attempts.set(attempt.key, attempt)
    return attempt
  }

  /** Sends requests until all are answered, at most `triesMax` times. */
  async #ask(attempt: ProbeAttempt, triesMax: number, pauseMs = PROBE_RETRY_MS): Promise<void> {
    for (let tries = 0; tries < triesMax && !attempt.complete && !this.#closed; tries++) {
      this.#send(attempt)
      await this.#wait(pauseMs, (wake) => attempt.onComplete(wake))
    }
  }

  #send(attempt: ProbeAttempt): void {
    if (attempt.small) attempt.triesSinceAnswer++
    attempt.hasGap ||= attempt.small || attempt.fullThere || attempt.fullBack
    const now = this.deps.clock.monotonic()
    attempt.sent(this.#sendAsks(attempt), now)
  }

  /** Requests probes from silent nodes through the leader, and keeps sending meanwhile. */
  async #requestProbes(round: string, silent: readonly ProbeAttempt[]): Promise<void> {
    const { requests, clusterState, log } = this.deps
    const alive = silent.filter(({ node }) => clusterState.alive.has(node.id))
    if (alive.length === 0 || this.#closed) return
    const others = alive.map(({ node }) => node.id)
    let finished = false
    const results = requests.call(others, "probe", null, { round, timeoutMs: PROBE_ROUND_MS }).finally(() => {
      finished = true
    })
    while (!finished && !this.#closed) {
      for (const attempt of alive) if (!attempt.small) this.#send(attempt)
      await Promise.race([results, this.#wait(PROBE_RETRY_MS)])
    }
    for (const attempt of alive) {
      const result = (await results).get(attempt.node.id)!
      if ("answer" in result) attempt.report = result.answer
      else log.debug("no report of received probes", { node: attempt.node.name, why: result.failure })
    }
  }

  /**
   * Returns the largest payload that passes in both directions. Returns null if full-size frames pass, if not even
   * small frames pass, or if the result is in doubt.
   */
  async #largest({ node, full, small, fullThere, fullBack, complete }: ProbeAttempt, known?: number) {
    // A host that drops some packets itself would find any size.
    if (!small || complete || this.deps.drops.reason() !== null) return null
    let isInconclusive = false
    const passes = async (size: number, tries: number) => {
      // A direction that full-size frames pass needs no search.
      const attempt = Object.assign(new ProbeAttempt(node, randomHex(this.deps.random, 16), size), {
        fullThere,
        fullBack,
      })
      await this.#ask(this.#begin(attempt), tries)
      this.#attempts.delete(attempt.key)
      isInconclusive ||= attempt.isInconclusive
      return attempt.complete
    }
    const isLimit = async (size: number) => !(await passes(size + 1, CONFIRM_TRIES)) && passes(size, CONFIRM_TRIES)
    if (known !== undefined && known < full && (await isLimit(known))) return isInconclusive ? null : known
    let low = PROBE_SMALL_BYTES
    let high = full
    while (high - low > 1 && !this.#closed) {
      const size = Math.floor((low + high) / 2)
      if (await passes(size, SEARCH_TRIES)) low = size
      else high = size
    }
    return (await isLimit(low)) && !isInconclusive ? low : null
  }

  #receive(payload: Uint8Array, source: string, port = VXLAN_PORT): void {
    const { clusterId, nodeId, clock, onHealth } = this.deps
    const probe = decodeProbe(payload) ?? decodeHealth(payload) ?? decodeStockNotice(payload)
    if (probe === null || this.#closed || probe.to !== probeNodeTag(nodeId)) return
    const node = this.#member(probe.from)
    if (!node || node.id === nodeId) return
    if (source !== node.tunnel?.address && (source !== node.address || node.tenants)) return
    if ("vnis" in probe) return this.deps.onStockNotice?.(probe, node)
    if ("entries" in probe) {
      if (probe.kind === "healthAnswer" || this.#healthRate.take()) onHealth(probe, node, source)
      return
    }
    if (probe.cluster !== probeClusterTag(clusterId)) return
    if (probe.kind === "batch" && !cutsMergedVxlan()) return
    if (probe.kind === "answer") {
      this.#attempts.get(attemptKey(probe.round, probe.from))?.take(probe, clock.monotonic(), clock.now())
      return
    }
    if (source === node.tunnel?.address) this.deps.onTunnelled(node.id, payload.length)
    const isFull = probe.size > PROBE_SMALL_BYTES
    this.#received.record(probe.round, probe.from, isFull ? { full: true } : { small: true })
    const { round, size, other } = probe
    if (other > PROBE_SMALL_BYTES) this.#askedSizes.set(node, { round, size: other })
    if (this.#answerRate.take())
      this.#sendOne({ ...node, address: source }, { kind: "answer", round, size: other, other: size }, port)
  }

  /**
   * Sends a small request, a full-size request, and a small request for a full-size answer. Returns the first error.
   */
  #sendAsks({ node, round, full, way, isBatch }: ProbeAttempt): string | null {
    const port = portOf(way)
    const small = PROBE_SMALL_BYTES
    const refusals = [
      this.#sendOne(node, { kind: "ask", round, size: small, other: small }, port),
      this.#sendOne(node, { kind: isBatch ? "batch" : "ask", round, size: full, other: small }, port),
      this.#sendOne(node, { kind: "ask", round, size: small, other: full }, port),
    ]
    return refusals.find((refusal) => refusal !== null) ?? null
  }

  #sendOne(node: NodeRecord, what: Pick<Probe, "kind" | "round" | "size" | "other">, port: number): string | null {
    const { clusterState, nodeId, clusterId, clock, onTunnelled } = this.deps
    const self = clusterState.nodes.get(nodeId)
    if (!self) return NO_RECORD
    const probe = { ...what, cluster: clusterId, from: nodeId, to: node.id, time: clock.now() }
    if ((self.tenants || node.tenants) && node.address !== node.tunnel?.address) return "one of the nodes is limited"
    const payload = encodeProbe(probe)
    const refusal = this.send(node.address, payload, port, what.kind === "batch")
    if (refusal !== null || node.address !== node.tunnel?.address) return refusal
    onTunnelled(node.id, payload.length)
    if (what.kind === "ask") onTunnelled(node.id, payload.length - what.size + what.other)
    return null
  }

  /** The MTU of a network on which only this node and the other one have endpoints. */
  #fullSize(other: NodeRecord): number {
    const { clusterState, nodeId } = this.deps
    const self = clusterState.nodes.get(nodeId)
    return Math.min(overlayMtu(other), self ? overlayMtu(self) : PROBE_PAYLOAD_MAX_BYTES)
  }

  #member(tag: string): NodeRecord | undefined {
    const { clusterState } = this.deps
    if (this.#byTagAt !== clusterState.revision) {
      const members = memberNodes(clusterState.nodes)
      this.#byTag = new Map(members.map((node) => [probeNodeTag(node.id), node]))
      this.#byTagAt = clusterState.revision
    }
    return this.#byTag.get(tag)
  }

  /** Resolves after `ms`, when woken, or when the prober is closed. */
  #wait(ms: number, onWake: (wake: () => void) => void = () => {}): Promise<void> {
    return new Promise((resolve) => {
      const wake = () => {
        cancel()
        this.#waits.delete(wake)
        resolve()
      }
      const cancel = this.deps.clock.after(ms, wake)
      this.#waits.add(wake)
      onWake(wake)
    })
  }
}
