/**
 * Manages the paths to the nodes of shared networks: checks plain VXLAN, lists failures in the node's record, and shows
 * the result.
 */
import { sleep } from "../../base/clock.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { PathView } from "../../model/nodes/node.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import { isForwardedTo } from "../../model/tunnel/paths.ts"
import type { TunnelManager } from "../tunnel/tunnel-manager.ts"
import { PathList, type PathListOptions } from "./path-list.ts"
import { PathLoss, type ProbedPath } from "./path-loss.ts"
import { PATH_TURN_MS, PathMonitor, type PathMonitorOptions } from "./path-monitor.ts"
import { isPlain, type PairFacts, pathProblems, pathView, usesTunnel, worksInTunnel } from "./path-status.ts"
import type { ProbeWay } from "./probe-attempt.ts"
import type { Prober } from "./prober.ts"
import { trafficObservations } from "./traffic-observations.ts"
import { type TunnelledPeer, TunnelledVxlan } from "./tunnelled-vxlan.ts"
import { UnderlayMerger, type UnderlayMergerOptions } from "./underlay-merger.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** An attach waits this long for a verdict on plain VXLAN, and for the tunnel of both ends. */
const SETTLE_WAIT_MS = 6_000
const WAIT_STEP_MS = 20

export interface PathsOptions
  extends Omit<PathMonitorOptions, "onTurn" | "onFullCheck" | "prober">,
    Omit<UnderlayMergerOptions, "shared" | "prober">,
    Omit<PathListOptions, "monitor" | "prober" | "tunnel"> {
  prober: Pick<
    Prober,
    "probe" | "answers" | "largestInTunnel" | "passesInTunnel" | "takeGaps" | "measureLoss" | "rttMs" | "passesBatch"
  >
  tunnel: Pick<TunnelManager, "hasWireguard" | "fullSize" | "pairs" | "problems"> | null
}

export class Paths {
  readonly #monitor: PathMonitor
  readonly #list: PathList
  readonly #tunnelled: Record<Exclude<ProbeWay, "plain">, TunnelledVxlan>
  readonly #loss: PathLoss
  readonly #merger: UnderlayMerger
  #presenceVersion = 0

  constructor(private readonly deps: PathsOptions) {
    this.#merger = new UnderlayMerger({ ...deps, shared: () => this.#monitor.shared() })
    this.#monitor = new PathMonitor({
      ...deps,
      onTurn: () => this.#afterTurn(),
      onFullCheck: (id) => this.#merger.check(id),
    })
    this.#list = new PathList({ ...deps, monitor: this.#monitor })
    const { prober, clock } = deps
    this.#tunnelled = {
      tunnel: new TunnelledVxlan(prober, clock, "tunnel"),
      secure: new TunnelledVxlan(prober, clock, "secure"),
    }
    this.#loss = new PathLoss(prober, clock)
  }

  async #afterTurn(): Promise<void> {
    const pairs = this.pairs()
    void this.#list.update()
    this.checkTunnels()
    this.#merger.update()
    const paths = pairs.flatMap((facts) => probedWays(facts).map((way) => ({ facts, peer: facts.peer, way })))
    const frames = new Map<string, number>()
    const taking = (way: ProbeWay) =>
      paths.flatMap((each) => (each.way === way ? this.#tunnelledPeer(each.facts, frames) : []))
    const wide = paths.filter((path) => !this.#isNarrow(path))
    // An idle tunnel has only its hellos.
    const lastTurn = this.deps.clock.monotonic() - PATH_TURN_MS
    for (const path of wide)
      if (path.way !== "plain" && (path.facts.tunnel?.helloGapAt ?? lastTurn) > lastTurn) this.#loss.suspect(path)
    const { tunnel, secure } = this.#tunnelled
    await Promise.all([tunnel.check(taking("tunnel")), secure.check(taking("secure")), this.#loss.check(wide)])
  }

  /** The lost full-size probes of a narrow path would start a measurement of loss in every turn, so it gets none. */
  #isNarrow({ peer, way }: ProbedPath): boolean {
    return way === "plain" && Boolean(this.#monitor.finding(peer.id)?.largest)
  }

  /** Measures the loss on the way of a secure or a plain network, for a trace. Never rejects. */
  async measureLoss(facts: PairFacts, secure: boolean): Promise<number | undefined> {
    const way = probedWays(facts).find((each) => (each === "secure") === secure)
    return way && this.#loss.measureNow({ peer: facts.peer, way })
  }

  /** Full-size hellos are rare while a tunnel is idle, so each one counts as activity. */
  #tunnelledPeer({ peer, shared, tunnel }: PairFacts, frames: Map<string, number>): TunnelledPeer {
    const activity = () => {
      const ofNetworks = this.#monitor.activityOf(shared.networkIds, frames)
      return ofNetworks && `${ofNetworks} ${tunnel?.fullHelloAt}`
    }
    return { peer, helloAt: tunnel?.helloAt ?? null, activity }
  }

  /** Begins to check the tunnels that are to replace plain VXLAN. Call it after each reconcile of the tunnel. */
  checkTunnels(): void {
    this.#list.tryTunnels()
  }

  clusterStateSynced(): void {
    this.#monitor.start()
  }

  hostChanged(): void {
    this.#monitor.hostChanged()
    this.#merger.update(true)
  }

  close(): void {
    this.#monitor.close()
    this.#merger.close()
  }

  applyBatch({ changes }: ChangeBatch): void {
    const { presenceVersion } = this.deps.clusterState
    if (presenceVersion === this.#presenceVersion) return
    this.#presenceVersion = presenceVersion
    this.#merger.update()
    const nodeIds = new Set(changes.flatMap(({ type, value }) => (type === "endpoint" && value ? value.nodeId : [])))
    const isPublishing = this.deps.clusterState.publishedServices.size > 0
    const mayBeNew =
      isPublishing || nodeIds.has(this.deps.nodeId) || nodeIds.values().some((id) => this.#isDoubtful(id))
    if (mayBeNew) this.#monitor.checkAtOnce((id) => this.#isDoubtful(id))
  }

  /** Whether plain VXLAN to the node probably fails, because one end is reached at an address that it does not have. */
  #isDoubtful(id: string): boolean {
    const { clusterState, nodeId, fallback } = this.deps
    const ends = [id, nodeId].flatMap((each) => clusterState.nodes.get(each) ?? [])
    return fallback && ends.some(isForwardedTo)
  }

  /**
   * Waits a limited time until these networks' paths that probably fail are checked, and moved to the tunnel if they
   * are blocked. Never rejects.
   */
  async settle(networkIds: readonly string[]): Promise<void> {
    const { clusterState, nodeId, clock, tunnel } = this.deps
    const others = new Set(networkIds.flatMap((id) => [...clusterState.nodesOf(id)]).filter((id) => id !== nodeId))
    const doubtful = [...others].filter((id) => clusterState.alive.has(id) && this.#isDoubtful(id))
    if (doubtful.length === 0 || !tunnel?.hasWireguard()) return
    const isOpen = (id: string) => {
      const self = clusterState.nodes.get(nodeId)
      const peer = clusterState.nodes.get(id)
      if (!this.#monitor.shared().get(id)?.plain) return false
      if (self?.paths?.[id]?.tunnel === "used") return !(self.tunnel?.probeKey && peer?.tunnel?.probeKey)
      return this.#monitor.finding(id)?.isBlocked ?? true
    }
    const end = clock.monotonic() + SETTLE_WAIT_MS
    while (doubtful.some(isOpen) && clock.monotonic() < end) await sleep(clock, WAIT_STEP_MS)
  }

  /** Returns the paths to the live nodes of shared networks, sorted by node name. */
  views(): PathView[] {
    return this.pairs()
      .map((facts) => ({ ...pathView(facts), ...this.#figures(facts) }))
      .sort((a, b) => (a.node < b.node ? -1 : 1))
  }

  /** Returns the loss and the delay of a path whose probes are answered. Of several ways, the slowest counts. */
  #figures(facts: PairFacts): Pick<PathView, "loss" | "rttMs"> {
    const { peer } = facts
    const ways = probedWays(facts)
    const delays = ways.flatMap((way) => this.deps.prober.rttMs(peer.id, way) ?? [])
    if (delays.length === 0 || (this.#answeredAt(facts) === null && !facts.loss)) return {}
    const isMeasured = !ways.some((way) => this.#isNarrow({ peer, way }))
    return { rttMs: Math.max(...delays), ...(isMeasured && { loss: this.#loss.shareOf(peer.id) }) }
  }

  problems(): Problem[] {
    const pairs = this.pairs()
    const shared = pairs.flatMap((pair) => pathProblems(pair).map((each) => ({ ...each, peer: pair.peer.name })))
    const unshared = this.#monitor.unsharedBlocks().map(
      ({ nodeId, fault: { code, message, hint } }): Problem =>
        newProblem(code, {
          message: `${message}; the nodes share no network at present`,
          hint,
          peer: this.deps.clusterState.nameOf("nodes", nodeId),
          level: "warning",
        }),
    )
    return [...shared, ...unshared, ...this.#merger.problems]
  }

  observations(): Observation[] {
    const { clock, tunnel } = this.deps
    const time = (monotonic: number) => new Date(clock.now() - (clock.monotonic() - monotonic)).toISOString()
    const errors = tunnel?.problems().filter(({ level }) => level === "error") ?? []
    const cutOff = new Set(errors.map(({ peer }) => peer))
    const peers = this.pairsWith([...this.#monitor.shared().keys()]).map((facts) => {
      const answeredAt = this.#answeredAt(facts)
      // An error without a peer is a failure of this node's own tunnel.
      const isCutOff = cutOff.has(facts.peer.name) || cutOff.has(undefined)
      return {
        facts,
        answeredAt: answeredAt === null ? null : time(answeredAt),
        isCutOff,
        isOverruled: this.#monitor.isOverruled(facts.peer.id),
        hasUnprobedWay: hasUnprobedWay(facts),
      }
    })
    return trafficObservations(peers, time(clock.monotonic()))
  }

  /** Returns the oldest of the last answers on the ways to the peer. Hellos stand in where the peer answers no probes. */
  #answeredAt(facts: PairFacts): number | null {
    const { peer, tunnel } = facts
    const ways = probedWays(facts)
    const times = ways.map((way) => (way === "plain" ? this.#monitor : this.#tunnelled[way]).answeredAt(peer.id))
    if (facts.shared.hasSecure || !isPlain(facts)) times.push(tunnel?.helloAt ?? null)
    const answered = times.filter((each) => each !== null)
    return answered.length === times.length && times.length > 0 ? Math.min(...answered) : null
  }

  /** Returns the facts about the path to each live node of a shared network. */
  pairs(): PairFacts[] {
    return this.pairsWith([...this.#monitor.shared().keys()].filter((id) => this.deps.clusterState.alive.has(id)))
  }

  /** Returns the facts about the path to each of these nodes. Unknown nodes are left out. */
  pairsWith(nodeIds: readonly string[]): PairFacts[] {
    const { clusterState, nodeId } = this.deps
    const self = clusterState.nodes.get(nodeId)
    const tunnels = this.deps.tunnel?.pairs()
    return nodeIds.flatMap((id) => {
      const peer = clusterState.nodes.get(id)
      if (!self || !peer) return []
      const shared = this.#monitor.shared().get(id) ?? { hasSecure: false, hasPlain: false, networkIds: [] }
      const isBlockedInTunnel = this.#tunnelled.tunnel.isBlocked(id)
      const isSecureBlocked = this.#tunnelled.secure.isBlocked(id)
      const found = {
        faults: this.#monitor.faults(id),
        isBlockedInTunnel,
        isSecureBlocked,
        loss: this.#loss.lossTo(id),
      }
      return { clusterState, self, peer, shared, tunnel: tunnels?.get(id) ?? null, ...found }
    })
  }
}

function hasUnprobedWay(facts: PairFacts): boolean {
  const { hasSecure, hasPlain } = facts.shared
  const ways = probedWays(facts)
  return (hasSecure && !ways.includes("secure")) || (hasPlain && usesTunnel(facts) && !ways.includes("tunnel"))
}

/** Returns the ways that frames take to the peer, and on which it answers probes. */
function probedWays(facts: PairFacts): ProbeWay[] {
  const { self, peer, shared } = facts
  const ways: ProbeWay[] = shared.plain && isPlain(facts) ? ["plain"] : []
  if (shared.hasPlain && usesTunnel(facts)) ways.push("tunnel")
  // A node that is limited to tenants may send only the VNIs of its networks to the secure port.
  const answersSecure = !self.tenants && !peer.tenants
  if (shared.hasSecure && worksInTunnel(facts) && answersSecure) ways.push("secure")
  return ways
}
