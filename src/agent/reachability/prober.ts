/**
 * Probes the paths between this node and others on the overlay's UDP port, so that they meet the same firewalls and
 * MTUs as its frames. Small and full-size requests ask for small and full-size answers. Where no answer arrives, both
 * nodes report through the leader what they have received, which tells the blocked direction. Every node answers
 * probes, with or without networks.
 */
import { PROBE_PEERS_AT_ONCE_MAX, PROBE_ROUND_MS } from "../../base/limits.ts"
import { randomHex } from "../../base/random.ts"
import type { NodeRecord } from "../../model/node.ts"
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
import { mayBePlain } from "../../model/paths.ts"
import { decodeHealth, type HealthPacket } from "../../model/services/health-packet.ts"
import { isInTunnelRange } from "../../model/tunnel/addresses.ts"
import { overlayMtu } from "../../model/views.ts"
import type { AgentContext } from "../components.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { AnswerRateLimit, attemptKey, ProbeAttempt, ReceivedProbes, type ReceivedSizes } from "./probe-attempt.ts"
import type { OnProbePacket, ProbeSocket } from "./probe-socket.ts"

/** Time between two probes of a node, and how many are sent before it counts as silent. */
const PROBE_RETRY_MS = 250
const PROBE_TRIES_MAX = 4
/** How long this node sends probes when another node has requested a round. */
const PROBE_ROUND_SEND_MS = 1_200
/** Rounds whose received probes are remembered. */
const REMEMBERED_ROUNDS_MAX = 512

export interface ProberOptions
  extends Pick<AgentContext, "nodeId" | "clusterId" | "catalog" | "clock" | "random" | "log"> {
  requests: NodeRequests
  openWire: (onPacket: OnProbePacket) => ProbeSocket
  /** Called with the probes about the health of members, which share the socket. `sender` is a member of the cluster. */
  onHealth?: (packet: HealthPacket, sender: NodeRecord, source: string) => void
}

export interface ProbeOptions {
  /** Payload size of a full frame; default: the overlay's MTU. */
  full?: number
  /** Search the largest payload that passes where full frames are lost. */
  largest?: boolean
  /** An earlier result of the search, by node id, which is tried first. */
  known?: (nodeId: string) => number | undefined
  /** Ids of nodes that are not asked through the leader if they are silent. */
  withoutRound?: ReadonlySet<string>
}

/** Tries of each size in the search, and of its result: random loss must not pass for a narrow path. */
const SEARCH_TRIES = 2
const CONFIRM_TRIES = 8

/** The address of this node from which it sends to a VTEP. */
export function probeSource(self: NodeRecord, to: string): string {
  return isInTunnelRange(to) && self.tunnel ? self.tunnel.address : self.address
}

export class Prober {
  readonly #o: ProberOptions
  readonly #socket: ProbeSocket
  readonly #answerRate: AnswerRateLimit
  readonly #healthRate: AnswerRateLimit
  readonly #received = new ReceivedProbes(REMEMBERED_ROUNDS_MAX)
  readonly #attempts = new Map<string, ProbeAttempt>()
  readonly #waits = new Set<() => void>()
  #byTag = new Map<string, NodeRecord>()
  #byTagAt = -1
  /** This node's own rounds through the leader run one after another. */
  #rounds: Promise<void> = Promise.resolve()
  #closed = false

  constructor(options: ProberOptions) {
    this.#o = options
    this.#answerRate = new AnswerRateLimit(options.clock)
    this.#healthRate = new AnswerRateLimit(options.clock)
    this.#socket = options.openWire((payload, source) => this.#receive(payload, source))
    options.requests.handle("probe", (_, { requester, round }) => this.#joinRound(requester, round))
  }

  close(): void {
    this.#closed = true
    this.#socket.close()
    for (const wake of [...this.#waits]) wake()
  }

  canReceive(address: string): boolean {
    return this.#socket.canReceive(address)
  }

  /** Takes milliseconds if all is well, seconds if not. Never rejects. Views are in the order of the nodes. */
  async probe(all: readonly NodeRecord[], options: ProbeOptions = {}): Promise<ProbeView[]> {
    // The tunnel checks its own paths.
    const { catalog, nodeId } = this.#o
    const self = catalog.nodes.get(nodeId)
    const nodes = all.filter((node) => !self || mayBePlain(catalog, self, node))
    const views: ProbeView[] = []
    for (let at = 0; at < nodes.length && !this.#closed; at += PROBE_PEERS_AT_ONCE_MAX)
      views.push(...(await this.#probeSome(nodes.slice(at, at + PROBE_PEERS_AT_ONCE_MAX), options)))
    return views
  }

  /** The largest payload that passes the tunnel to the node; null if `full` does, or that is unknown. Never rejects. */
  async largestInTunnel(node: NodeRecord, full: number, known?: number): Promise<number | null> {
    if (!node.tunnel) return null
    const attempt = new ProbeAttempt({ ...node, address: node.tunnel.address }, randomHex(this.#o.random, 16), full)
    await this.#ask(this.#begin(attempt), SEARCH_TRIES)
    this.#attempts.delete(attempt.key)
    return this.#largest(attempt, known)
  }

  /** By node id, whether small probes pass the tunnel. A silent node is left out unless its daemon takes part. Never rejects. */
  async passesInTunnel(nodes: readonly NodeRecord[], withoutRound: ReadonlySet<string>): Promise<Map<string, boolean>> {
    const round = randomHex(this.#o.random, 16)
    const attempts = nodes.flatMap((node) =>
      node.tunnel ? new ProbeAttempt({ ...node, address: node.tunnel.address }, round, PROBE_SMALL_BYTES + 1) : [],
    )
    await this.#run(round, attempts, withoutRound)
    const known = attempts.filter(({ small, report }) => small || report !== null)
    return new Map(known.map(({ node, small }) => [node.id, small]))
  }

  /** Sends probes to the requester, then returns what was received from it. */
  async #joinRound(requesterId: string, round: string): Promise<ReceivedSizes> {
    const { clock, catalog } = this.#o
    const requester = catalog.nodes.get(requesterId)
    // A node that cannot receive probes would report every path as blocked.
    if (!requester || !this.#socket.canReceive(requester.address)) throw new Error("it cannot receive probes")
    const end = clock.monotonic() + PROBE_ROUND_SEND_MS
    while (clock.monotonic() < end && !this.#closed) {
      this.#sendAsks(requester, round, this.#fullSize(requester))
      await this.#wait(PROBE_RETRY_MS)
    }
    if (this.#closed) throw new Error("it is stopping")
    return this.#received.get(round, probeNodeTag(requesterId))
  }

  async #probeSome(nodes: readonly NodeRecord[], options: ProbeOptions): Promise<ProbeView[]> {
    const fullFor = (node: NodeRecord) =>
      Math.max(PROBE_SMALL_BYTES + 1, Math.min(PROBE_PAYLOAD_MAX_BYTES, options.full ?? this.#fullSize(node)))
    const round = randomHex(this.#o.random, 16)
    const attempts = nodes.map((node) => new ProbeAttempt(node, round, fullFor(node)))
    await this.#run(round, attempts, options.withoutRound)
    return Promise.all(
      attempts.map(async (attempt) => {
        const largest = options.largest ? await this.#largest(attempt, options.known?.(attempt.node.id)) : null
        const received = this.#received.get(round, probeNodeTag(attempt.node.id))
        return attempt.view(received, largest, this.#socket.canReceive(attempt.node.address))
      }),
    )
  }

  /** Asks all nodes, and then the silent ones through the leader. */
  async #run(round: string, attempts: readonly ProbeAttempt[], withoutRound?: ReadonlySet<string>): Promise<void> {
    await Promise.all(attempts.map((attempt) => this.#ask(this.#begin(attempt), PROBE_TRIES_MAX)))
    const silent = attempts.filter(({ small, node }) => !small && !withoutRound?.has(node.id))
    if (silent.length > 0) {
      this.#rounds = this.#rounds.then(() => this.#requestProbes(round, silent))
      await this.#rounds
    }
    // A node that was late, as on a busy host, has had fewer tries for its full-size answers.
    const answered = attempts.filter(({ small }) => small)
    await Promise.all(answered.map((attempt) => this.#ask(attempt, PROBE_TRIES_MAX - 1 - attempt.triesSinceAnswer)))
    for (const { key } of attempts) this.#attempts.delete(key)
  }

  #begin(attempt: ProbeAttempt): ProbeAttempt {
    this.#attempts.set(attempt.key, attempt)
    return attempt
  }

  /** Sends requests until all are answered, at most `triesMax` times. */
  async #ask(attempt: ProbeAttempt, triesMax: number): Promise<void> {
    for (let tries = 0; tries < triesMax && !attempt.complete && !this.#closed; tries++) {
      this.#send(attempt)
      await this.#wait(PROBE_RETRY_MS, (wake) => attempt.onComplete(wake))
    }
  }

  #send(attempt: ProbeAttempt): void {
    if (attempt.small) attempt.triesSinceAnswer++
    attempt.sentAt = this.#o.clock.monotonic()
    attempt.refused = this.#sendAsks(attempt.node, attempt.round, attempt.full)
  }

  /** Requests probes from silent nodes through the leader, and keeps sending meanwhile. */
  async #requestProbes(round: string, silent: readonly ProbeAttempt[]): Promise<void> {
    const { requests, catalog, log } = this.#o
    const alive = silent.filter(({ node }) => catalog.alive.has(node.id))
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

  /** Largest payload that passes both ways; null if full frames pass, not even small ones, or the result is in doubt. */
  async #largest({ node, full, small, fullThere, fullBack, complete }: ProbeAttempt, known?: number) {
    if (!small || complete) return null
    const passes = async (size: number, tries: number) => {
      // A direction that full-size frames pass needs no search.
      const attempt = Object.assign(new ProbeAttempt(node, randomHex(this.#o.random, 16), size), {
        fullThere,
        fullBack,
      })
      await this.#ask(this.#begin(attempt), tries)
      this.#attempts.delete(attempt.key)
      return attempt.complete
    }
    const isLimit = async (size: number) => !(await passes(size + 1, CONFIRM_TRIES)) && passes(size, CONFIRM_TRIES)
    if (known !== undefined && known < full && (await isLimit(known))) return known
    let [low, high] = [PROBE_SMALL_BYTES, full]
    while (high - low > 1 && !this.#closed) {
      const size = Math.floor((low + high) / 2)
      if (await passes(size, SEARCH_TRIES)) low = size
      else high = size
    }
    return (await isLimit(low)) ? low : null
  }

  #receive(payload: Uint8Array, source: string): void {
    const { clusterId, nodeId, clock, onHealth } = this.#o
    const probe = decodeProbe(payload) ?? decodeHealth(payload)
    if (probe === null || this.#closed || probe.to !== probeNodeTag(nodeId)) return
    const node = this.#member(probe.from)
    if (!node || node.id === nodeId) return
    if (source !== node.tunnel?.address && (source !== node.address || node.tenants)) return
    if ("entries" in probe) {
      if (probe.kind === "healthAnswer" || this.#healthRate.take()) onHealth?.(probe, node, source)
      return
    }
    if (probe.cluster !== probeClusterTag(clusterId)) return
    if (probe.kind === "answer") {
      this.#attempts.get(attemptKey(probe.round, probe.from))?.take(probe, clock.monotonic(), clock.now())
      return
    }
    const isFull = probe.size > PROBE_SMALL_BYTES
    this.#received.record(probe.round, probe.from, isFull ? { full: true } : { small: true })
    const { round, size, other } = probe
    if (this.#answerRate.take())
      this.#sendOne({ ...node, address: source }, { kind: "answer", round, size: other, other: size })
  }

  /** Sends a small and a full-size request, and a small one for a full-size answer. Returns the first error. */
  #sendAsks(node: NodeRecord, round: string, full: number): string | null {
    const small = PROBE_SMALL_BYTES
    const refusals = [
      this.#sendOne(node, { kind: "ask", round, size: small, other: small }),
      this.#sendOne(node, { kind: "ask", round, size: full, other: small }),
      this.#sendOne(node, { kind: "ask", round, size: small, other: full }),
    ]
    return refusals.find((refusal) => refusal !== null) ?? null
  }

  #sendOne(node: NodeRecord, what: Pick<Probe, "kind" | "round" | "size" | "other">): string | null {
    const { catalog, nodeId, clusterId, clock } = this.#o
    const self = catalog.nodes.get(nodeId)
    if (!self) return "this node's record has not arrived yet"
    const probe = { ...what, cluster: clusterId, from: nodeId, to: node.id, time: clock.now() }
    if ((self.tenants || node.tenants) && node.address !== node.tunnel?.address) return "one of the nodes is limited"
    return this.#socket.send(probeSource(self, node.address), node.address, encodeProbe(probe))
  }

  /** The MTU of a network on which only this node and the other one have endpoints. */
  #fullSize(other: NodeRecord): number {
    const { catalog, nodeId } = this.#o
    const self = catalog.nodes.get(nodeId)
    return Math.min(overlayMtu(other), self ? overlayMtu(self) : PROBE_PAYLOAD_MAX_BYTES)
  }

  #member(tag: string): NodeRecord | undefined {
    const { catalog } = this.#o
    if (this.#byTagAt !== catalog.revision) {
      const members = [...catalog.nodes.values()].filter(({ state }) => state === "member")
      this.#byTag = new Map(members.map((node) => [probeNodeTag(node.id), node]))
      this.#byTagAt = catalog.revision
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
      const cancel = this.#o.clock.after(ms, wake)
      this.#waits.add(wake)
      onWake(wake)
    })
  }
}
