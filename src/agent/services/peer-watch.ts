/**
 * Watches the hosts of the service members that this node sends connections to, without any server. Each host gets one
 * probe a second, and its daemon answers with the members that pass. While the daemon does not answer, the host's
 * kernel is probed to find out whether the host is alive.
 */
import { aligned, Timer } from "../../base/clock.ts"
import { randomHex } from "../../base/random.ts"
import { isShortage } from "../../linux/errno.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { Reach, Verdict } from "../../model/services/findings.ts"
import { encodeHealth, type HealthPacket } from "../../model/services/health-packet.ts"
import type { TransitState } from "../../model/services/ports.ts"
import { encodeKernelProbe, resetWords, tokenOfReset } from "../../packets/kernel-probe.ts"
import type { AgentContext, Component } from "../components.ts"
import type { StateFile } from "../host/state-file.ts"
import { type PeerPath, peerPaths } from "./peer-paths.ts"
import { ASK_TURNS, PeerState, TURN_MS } from "./peer-state.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { listOf } from "../../base/name-list.ts"

/** The most hosts that a problem in the status names. */
const NAMED_MAX = 5
/** Up to this many hosts are polled in the same turn while they all answer, and the turns between polls are skipped. */
const ASKED_TOGETHER_MAX = 16
/** With a delay, no answer or acknowledgement waits for the file. */
const SAVE_DELAY_MS = 10

type Capture = { canReceive(vtep: string): boolean; close(): void }
type SilentHostsFile = Pick<StateFile<string[]>, "load" | "changed" | "close">

export interface PeerWatchOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "serviceTracker" | "clock" | "random"> {
  transits: () => readonly TransitState[]
  hasServer: () => boolean
  /** Opens the file that keeps the ids of the silent nodes across a restart of the daemon. */
  openFile: (content: () => string[]) => SilentHostsFile
  /** Whether answers from this VTEP can be received. If they cannot, its silence proves nothing. */
  canReceive: (vtep: string) => boolean
  /** Sends a UDP payload to a VTEP, by default to the port of the path probes. Returns the kernel's error, or null. */
  send: (to: string, payload: Uint8Array, port?: number) => string | null
  /** Starts to capture the UDP payloads that match the port and the 32-bit words of `filter`. Never throws. */
  capture: (
    filter: { port: number; words: readonly { offset: number; value: number }[] },
    onPacket: (payload: Uint8Array) => void,
  ) => Capture
  /** Called when `reachOf`, `verdictOf` or `blockedFamiliesOf` has changed for a member of this service. */
  onFinding: (serviceId: string) => void
}

export class PeerWatch implements Component {
  readonly #timer: Timer
  readonly #file: SilentHostsFile
  /** The state of each watched path, by `PeerPath.key`. */
  #peers = new Map<string, PeerState>()
  #byRound = new Map<string, PeerState>()
  #byToken = new Map<number, PeerState>()
  /** The state of each watched path, by `<node id> <network id>`. */
  #byPlace = new Map<string, PeerState>()
  /** The verdicts of all hosts that contradict the cluster state, by `memberId`. */
  readonly #verdicts = new Map<string, Verdict>()
  /**
   * The sockets that receive the answers to kernel probes, by port and family. They see every UDP packet of the host,
   * so they are open only while a daemon is silent.
   */
  readonly #captures = new Map<string, Capture>()
  /** The ids of the silent nodes, as saved in the state file. */
  #silentIds: ReadonlySet<string>
  #hasPeersOfClusterState = false
  #isOutdated = false
  #turnsSinceUpdate = 0
  /** The end of the last turn, on the monotonic clock. */
  #turnedAt = 0
  /** Whether the timer is skipping turns, because all hosts answer. */
  #isResting = false

  constructor(private readonly deps: PeerWatchOptions) {
    this.#timer = new Timer(deps.clock, () => this.#turn())
    this.#file = deps.openFile(() => [...this.#silentIds])
    this.#silentIds = new Set(this.#file.load())
  }

  reachOf({ nodeId, networkId }: EndpointRecord): Reach | undefined {
    if (!this.#hasPeersOfClusterState) return this.#silentIds.has(nodeId) ? "nothing" : undefined
    return this.#byPlace.get(`${nodeId} ${networkId}`)?.reachOn(networkId)
  }

  blockedFamiliesOf({ nodeId, networkId }: EndpointRecord): readonly Family[] {
    return this.#byPlace.get(`${nodeId} ${networkId}`)?.blockedFamilies ?? []
  }

  verdictOf(id: string): Verdict | undefined {
    return this.#verdicts.get(id)
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const isIdle = this.deps.serviceTracker.services.size + this.#peers.size + this.#silentIds.size === 0
    if (isIdle || (!snapshot && changes.length === 0)) return
    this.#isOutdated = true
    if (!this.#isResting) return this.#timer.setUnlessPending(TURN_MS)
    const restedMs = this.deps.clock.monotonic() - this.#turnedAt
    this.#endRest(Math.floor(restedMs / TURN_MS))
    this.#timer.set(TURN_MS - (restedMs % TURN_MS))
  }

  receive(answer: HealthPacket, source: string): void {
    const peer = this.#byRound.get(answer.round)
    if (peer?.path.vtep !== source) return
    this.#following(peer, () => peer.daemonAnswered(answer, this.deps.clusterState))
    this.#restIfAllAnswer()
  }

  problems(): Problem[] {
    const silent = this.#peers.values().filter(({ isSilent }) => isSilent)
    const names = [...new Set(silent.map(({ path }) => this.deps.clusterState.nameOf("nodes", path.nodeId)))].sort()
    if (names.length === 0) return []
    const message = `hosts with members of services do not answer this node: ${listOf(names, NAMED_MAX)}`
    return [newProblem("service_host_silent", { message, hint: "ovl service ls", about: { nodes: names } })]
  }

  close(): void {
    this.#timer.close()
    this.#file.close()
    this.#closeCaptures()
  }

  #turn(): void {
    const { clusterState, hasServer, clock } = this.deps
    this.#endRest(ASK_TURNS)
    // `#updatePeers` reads all members, so it runs once for all changes of a second.
    if (++this.#turnsSinceUpdate >= ASK_TURNS || this.#peers.size === 0) this.#updatePeers()
    for (const peer of this.#peers.values()) {
      const hasFailed = !clusterState.alive.has(peer.path.nodeId) || !hasServer()
      const asked = this.#following(peer, () => peer.turn(hasFailed))
      if (asked && !(this.#askDaemon(peer) && (asked === "daemon" || this.#askKernel(peer)))) peer.discountTurn()
    }
    if (!this.#peers.values().some(({ lacksDaemon }) => lacksDaemon)) this.#closeCaptures()
    if (this.#hasPeersOfClusterState) this.#saveSilent()
    if (this.#peers.size === 0) return
    this.#turnedAt = clock.monotonic()
    this.#timer.set(aligned(clock, TURN_MS))
    this.#restIfAllAnswer()
  }

  #restIfAllAnswer(): void {
    if (this.#isOutdated || this.#peers.size > ASKED_TOGETHER_MAX) return
    const turns = Math.min(...this.#peers.values().map((peer) => peer.turnsUntilAsked))
    this.#isResting = turns > 1
    if (this.#isResting) this.#timer.set(aligned(this.deps.clock, turns * TURN_MS, this.#turnedAt))
  }

  #endRest(turns: number): void {
    if (this.#isResting) for (const peer of this.#peers.values()) peer.skip(turns)
    this.#isResting = false
  }

  #saveSilent(): void {
    const ids = new Set(this.#peers.values().flatMap(({ isSilent, path }) => (isSilent ? [path.nodeId] : [])))
    if (Bun.deepEquals(ids, this.#silentIds)) return
    this.#silentIds = ids
    this.#file.changed(SAVE_DELAY_MS)
  }

  #updatePeers(): void {
    const { nodeId, clusterState, serviceTracker, transits, canReceive, random } = this.deps
    const self = clusterState.nodes.get(nodeId)
    if (!this.#isOutdated || !self) return
    this.#isOutdated = false
    this.#turnsSinceUpdate = 0
    const before = this.#peers
    const placed = this.#byPlace
    const all = peerPaths({ clusterState, self, services: serviceTracker.services.values(), transits: transits() })
    const paths = all.filter(({ vtep }) => canReceive(vtep))
    const isFirst = !this.#hasPeersOfClusterState
    this.#hasPeersOfClusterState = true
    const newPeer = (path: PeerPath, at: number) =>
      new PeerState(path, randomHex(random, 16), at, isFirst && this.#silentIds.has(path.nodeId))
    const peers = paths.map((path, at) => before.get(path.key) ?? newPeer(path, at))
    for (const [at, peer] of peers.entries())
      this.#following(peer, () => peer.clusterStateChanged(paths[at]!, clusterState))
    this.#peers = new Map(peers.map((peer) => [peer.path.key, peer]))
    this.#byRound = new Map(peers.map((peer) => [peer.round, peer]))
    this.#byToken = new Map(peers.map((peer) => [peer.token, peer]))
    this.#byPlace = new Map()
    for (const peer of peers)
      for (const networkId of peer.path.networkIds) this.#byPlace.set(`${peer.path.nodeId} ${networkId}`, peer)
    for (const peer of before.values())
      if (!this.#peers.has(peer.path.key)) for (const id of peer.verdicts.keys()) this.#verdicts.delete(id)
    const moved = [...placed.keys(), ...this.#byPlace.keys()].some((key) => placed.get(key) !== this.#byPlace.get(key))
    if (moved || isFirst) for (const id of serviceTracker.services.keys()) this.deps.onFinding(id)
  }

  /** Runs `change`, and calls `onFinding` for the peer's services if its reachability or its verdicts have changed. */
  #following<T>(peer: PeerState, change: () => T): T {
    const { reach, verdicts, blockedFamilies, path } = peer
    const result = change()
    if (peer.verdicts !== verdicts) {
      for (const id of verdicts.keys()) this.#verdicts.delete(id)
      for (const [id, verdict] of peer.verdicts) this.#verdicts.set(id, verdict)
    }
    const isMoreOutdated = reach === "outdated" && peer.path.newest?.created !== path.newest?.created
    if (
      peer.reach !== reach ||
      peer.verdicts !== verdicts ||
      peer.blockedFamilies !== blockedFamilies ||
      isMoreOutdated
    )
      for (const { service } of path.members) this.deps.onFinding(service.id)
    return result
  }

  /** Returns false if a shortage of this host has kept the question from being asked, as `#askKernel` does. */
  #askDaemon({ path, round, version }: PeerState): boolean {
    const ask = { from: this.deps.nodeId, to: path.nodeId, round, version, part: 0, parts: 0, entries: [] }
    return !isShortage(this.deps.send(path.vtep, encodeHealth({ kind: "healthAsk", ...ask })))
  }

  #askKernel(peer: PeerState): boolean {
    const { vtep, port } = peer.path
    for (const [probe, token] of peer.kernelProbes()) {
      const family = familyOf(probe.destination.ip)
      const key = `${port} ${family}`
      const capture = this.#captures.getOrInsertComputed(key, () =>
        this.deps.capture({ port, words: resetWords(family) }, (payload) => this.#receiveReset(payload, family)),
      )
      if (!capture.canReceive(vtep)) {
        capture.close()
        this.#captures.delete(key)
        return false
      }
      if (isShortage(this.deps.send(vtep, encodeKernelProbe(probe, token), port))) return false
    }
    return true
  }

  #receiveReset(payload: Uint8Array, family: Family): void {
    const token = tokenOfReset(payload, family) ?? -1
    const peer = this.#byToken.get(token & ~1)
    if (peer) this.#following(peer, () => peer.kernelAnswered(token))
  }

  #closeCaptures(): void {
    for (const capture of this.#captures.values()) capture.close()
    this.#captures.clear()
  }
}
