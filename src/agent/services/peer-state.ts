/**
 * Tracks the answers on the path to one host. Time is counted in turns of a timer, so that a stall of this process does
 * not count as the host's silence.
 */
import type { Family } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { isSameVerdict, isSilent, type Reach, type Verdict } from "../../model/services/findings.ts"
import { blockedTag, type HealthPacket, memberTag, stalledTag } from "../../model/services/health-packet.ts"
import { checkResultOf } from "../../model/services/members.ts"
import { memberId } from "../../model/services/service.ts"
import { FAMILIES } from "../../packets/fields.ts"
import type { KernelProbe } from "../../packets/kernel-probe.ts"
import type { PeerPath } from "./peer-paths.ts"

export const TURN_MS = 250
/**
 * The host's daemon is polled this many turns after the last answer. While no answer comes, the daemon and the host's
 * kernel are both polled in every turn.
 */
export const ASK_TURNS = 4
/** A host counts as silent after this many turns without an answer. Fifteen probes in a row were lost by then. */
export const SILENT_TURNS = 12
/** A silent host can count as lost after this many turns, which is as long as a node takes to count as failed. */
export const LOST_TURNS = 40
/**
 * The host's kernel counts as outdated after this many unanswered probes from this node's newest endpoint. The last of
 * these probes may still be in flight.
 */
const OUTDATED_MISSES = 3

export class PeerState {
  path: PeerPath
  /** The version of the host's list of passing members that `#passing` holds. */
  version = 0
  reach: Reach | undefined
  /** The host's own verdicts on its members, by `memberId`, where they contradict the cluster state. */
  verdicts = new Map<string, Verdict>()
  /** The families in which the host does not forward connections of published ports. It is replaced on a change. */
  blockedFamilies: readonly Family[] = []
  #silentTurns: number
  #turnsWithoutDaemon = SILENT_TURNS
  /** The number of probes sent as this node's newest endpoint since the host last answered such a probe. */
  #missesOfNewest = 0
  /** The creation time of the endpoint that was this node's newest when the host's daemon last answered. */
  #createdWithDaemon = ""
  #passing = new Map<string, Family | undefined>()
  #parts = new Map<number, HealthPacket>()
  /**
   * The members for which the host's list of passing members contradicted the cluster state at the last comparison. A
   * contradiction counts only if the next comparison finds it too, because the host's report to the leader takes a
   * moment.
   */
  #suspects = new Set<string>()
  #needsComparison = false

  /**
   * `offset` spreads the probes of many paths over the turns. `wasSilent` starts the host as silent, as saved before a
   * restart.
   */
  constructor(
    path: PeerPath,
    /** A random id that is sent with each request. An answer must repeat it. */
    readonly round: string,
    offset: number,
    wasSilent: boolean,
  ) {
    this.path = path
    this.#silentTurns = (wasSilent ? SILENT_TURNS + ASK_TURNS : ASK_TURNS) - 1 - (offset % ASK_TURNS)
    if (wasSilent) this.reach = "nothing"
  }

  /** The even number that identifies kernel probes on this path. The newest endpoint's probe uses the next number. */
  get token(): number {
    return 2 * Number.parseInt(this.round.slice(0, 7), 16)
  }

  /** Whether the daemon's answer is overdue, so that the host's kernel is probed and may answer. */
  get lacksDaemon(): boolean {
    return this.#turnsWithoutDaemon > ASK_TURNS
  }

  get isSilent(): boolean {
    return isSilent(this.reach)
  }

  /** The number of turns until the host is polled again. It is 1 while the host's daemon does not answer. */
  get turnsUntilAsked(): number {
    return Math.max(1, ASK_TURNS - this.#turnsWithoutDaemon)
  }

  /** Accounts for turns that the timer has skipped, but never for the turn in which the host is polled. */
  skip(turns: number): void {
    const skipped = Math.min(turns, this.turnsUntilAsked - 1)
    this.#silentTurns += skipped
    this.#turnsWithoutDaemon += skipped
  }

  /**
   * Returns how far the host is reachable on one network. An outdated kernel still knows the endpoints that existed
   * when its daemon last answered.
   */
  reachOn(networkId: string): Reach | undefined {
    if (this.reach !== "outdated") return this.reach
    const created = this.path.newestOfNetwork.get(networkId) ?? ""
    return created > this.#createdWithDaemon || created === this.path.newest?.created ? "outdated" : "kernel"
  }

  /**
   * Advances by one turn, and returns whether to poll the host's daemon, both daemon and kernel, or nothing.
   * `hasFailed` is true if no server says that the node is alive.
   */
  turn(hasFailed: boolean): "daemon" | "both" | null {
    const turns = ++this.#silentTurns
    this.#turnsWithoutDaemon++
    if (turns >= SILENT_TURNS) this.reach = turns >= LOST_TURNS && hasFailed ? "lost" : "nothing"
    if (turns < ASK_TURNS || (turns > SILENT_TURNS && turns % ASK_TURNS !== 0)) return null
    return turns === ASK_TURNS ? "daemon" : "both"
  }

  /** Takes back the last turn, in which this node could not ask the host or receive its answer. */
  discountTurn(): void {
    this.#silentTurns--
    this.#missesOfNewest = Math.max(0, this.#missesOfNewest - 1)
  }

  /**
   * Returns the kernel probes to send now, with their tokens: the next of the path's probes in rotation, and the probe
   * from this node's newest endpoint.
   */
  kernelProbes(): [KernelProbe, number][] {
    const { kernelProbes, newest } = this.path
    const tries = this.#silentTurns > SILENT_TURNS ? this.#silentTurns / ASK_TURNS : this.#silentTurns
    const probes: [KernelProbe, number][] = [
      [[...kernelProbes.values()][Math.floor(tries) % kernelProbes.size]!, this.token],
    ]
    if (newest) probes.push([newest.probe, this.token + 1])
    this.#missesOfNewest = newest ? this.#missesOfNewest + 1 : 0
    return probes
  }

  kernelAnswered(token: number): void {
    this.#silentTurns = 0
    if (token !== this.token) this.#missesOfNewest = 0
    if (this.#turnsWithoutDaemon >= SILENT_TURNS)
      this.reach = this.#missesOfNewest >= OUTDATED_MISSES ? "outdated" : "kernel"
  }

  daemonAnswered(answer: HealthPacket, clusterState: ClusterState): void {
    if (answer.version !== this.version && !this.#completesList(answer)) return
    this.#silentTurns = 0
    this.#turnsWithoutDaemon = 0
    this.#missesOfNewest = 0
    this.#createdWithDaemon = this.path.newest?.created ?? ""
    // A daemon that is back is believed at once: after its reboot, the cluster state has members that are gone.
    const isBack = this.reach !== undefined && this.reach !== "daemon"
    if (this.#needsComparison || isBack) this.#compare(clusterState, isBack ? "all" : "confirmed")
    this.reach = "daemon"
  }

  /** Call when the path's members or their records may have changed. */
  clusterStateChanged(path: PeerPath, clusterState: ClusterState): void {
    this.path = path
    this.#needsComparison = true
    if (this.verdicts.size > 0) this.#compare(clusterState, "known")
  }

  #completesList(answer: HealthPacket): boolean {
    if (this.#parts.values().some(({ version }) => version !== answer.version)) this.#parts.clear()
    if (answer.part < answer.parts) this.#parts.set(answer.part, answer)
    if (answer.parts === 0 || this.#parts.size < answer.parts) return false
    this.#passing = new Map(this.#parts.values().flatMap(({ entries }) => entries))
    const blocked = FAMILIES.filter((family) => this.#passing.has(blockedTag(family)))
    if (!Bun.deepEquals(blocked, this.blockedFamilies)) this.blockedFamilies = blocked
    this.#parts.clear()
    this.version = answer.version
    this.#needsComparison = true
    return true
  }

  /**
   * Compares the host's list of passing members with the cluster state. `counts` selects the contradictions that become
   * verdicts: all, those confirmed by a second comparison, or only those that are verdicts already.
   */
  #compare(clusterState: ClusterState, counts: "all" | "confirmed" | "known"): void {
    const suspects = new Set<string>()
    const verdicts = new Map<string, Verdict>()
    for (const { service, endpoint, isStandby } of this.path.members) {
      if (isStandby) continue
      const id = memberId(service.id, endpoint.id)
      const record = clusterState.records("members").get(id)
      const verdict = this.#verdictOf(service.id, endpoint)
      if (isSameVerdict(verdict, checkResultOf(service, endpoint, record))) continue
      suspects.add(id)
      const isConfirmed = this.#suspects.has(id) || record?.result?.isStale === true
      if (counts === "known" ? this.verdicts.has(id) : counts === "all" || isConfirmed) verdicts.set(id, verdict)
    }
    if (!Bun.deepEquals(verdicts, this.verdicts)) this.verdicts = verdicts
    if (counts === "known") return
    this.#suspects = suspects
    this.#needsComparison = suspects.size > verdicts.size
  }

  #verdictOf(serviceId: string, endpoint: { mac: string }): Verdict {
    const tag = memberTag(serviceId, endpoint)
    const stalled = this.#passing.has(tag) ? undefined : stalledTag(serviceId, endpoint)
    if (stalled && this.#passing.has(stalled)) {
      const output = "its node says that it does not answer in time; no server has that yet"
      return { isPassing: false, isStalled: true, failsIn: this.#passing.get(stalled), output }
    }
    const isPassing = this.#passing.has(tag)
    const failsIn = this.#passing.get(tag)
    const result = isPassing ? (failsIn ? `passes, but not in IPv${failsIn}` : "passes") : "does not pass"
    return { isPassing, failsIn, output: `its node says that it ${result}; no server has that yet` }
  }
}
