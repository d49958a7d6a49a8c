/** What this node has heard on the path to one host. Time is counted in turns, so a stall of this process is no silence. */
import type { Family } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import { isSameVerdict, isSilent, type Reach, type Verdict } from "../../model/services/findings.ts"
import { type HealthPacket, memberTag } from "../../model/services/health-packet.ts"
import { checkResultOf } from "../../model/services/members.ts"
import { memberId } from "../../model/services/service.ts"
import type { KernelProbe } from "../../packets/kernel-probe.ts"
import type { PeerPath } from "./peer-paths.ts"

export const TURN_MS = 250
/** The daemon is asked so long after the last answer. Without one, it and the kernel are asked in every turn. */
export const ASK_TURNS = 4
/** Fifteen probes in a row were lost by then. */
export const SILENT_TURNS = 12
/** As long as a node takes to count as failed. */
export const LOST_TURNS = 40
/** The last of them may still be under way. */
const OUTDATED_MISSES = 3

export class PeerState {
  path: PeerPath
  /** An answer must repeat it. */
  readonly round: string
  /** Of `#passing`. */
  version = 0
  reach: Reach | undefined
  /** By `memberId`, where the host's list contradicts the catalog. */
  verdicts = new Map<string, Verdict>()
  #silentTurns: number
  #turnsWithoutDaemon = SILENT_TURNS
  /** Questions to the kernel since it has answered the newest endpoint. */
  #missesOfNewest = 0
  /** When the endpoint was created that was the newest at the daemon's last answer. */
  #createdWithDaemon = ""
  #passing = new Map<string, Family | undefined>()
  #parts = new Map<number, HealthPacket>()
  /** Contradictions of the last comparison. One counts when the next has it too: a report to the leader takes a moment. */
  #suspects = new Set<string>()
  #needsComparison = false

  /** `offset` spreads the probes of many paths over the turns. */
  constructor(path: PeerPath, round: string, offset: number, wasSilent: boolean) {
    this.path = path
    this.round = round
    this.#silentTurns = (wasSilent ? SILENT_TURNS + ASK_TURNS : ASK_TURNS) - 1 - (offset % ASK_TURNS)
    if (wasSilent) this.reach = "nothing"
  }

  /** Even. The probe from the newest endpoint has the next number. */
  get token(): number {
    return 2 * Number.parseInt(this.round.slice(0, 7), 16)
  }

  /** True while an answer of the kernel may come. */
  get lacksDaemon(): boolean {
    return this.#turnsWithoutDaemon > ASK_TURNS
  }

  get isSilent(): boolean {
    return isSilent(this.reach)
  }

  /** Turns until the next one that asks, while the daemon answers; otherwise 1. */
  get turnsUntilAsked(): number {
    return Math.max(1, ASK_TURNS - this.#turnsWithoutDaemon)
  }

  /** Counts turns that were left out, but never the one that asks. */
  skip(turns: number): void {
    const skipped = Math.min(turns, this.turnsUntilAsked - 1)
    this.#silentTurns += skipped
    this.#turnsWithoutDaemon += skipped
  }

  /** The kernel of an outdated host still has the endpoints that its daemon has seen. */
  reachOn(networkId: string): Reach | undefined {
    if (this.reach !== "outdated") return this.reach
    const created = this.path.newestOfNetwork.get(networkId) ?? ""
    return created > this.#createdWithDaemon || created === this.path.newest?.created ? "outdated" : "kernel"
  }

  /** Returns what to ask now. `hasFailed`: no server says that the node is alive. */
  turn(hasFailed: boolean): "daemon" | "both" | null {
    const turns = ++this.#silentTurns
    this.#turnsWithoutDaemon++
    if (turns >= SILENT_TURNS) this.reach = turns >= LOST_TURNS && hasFailed ? "lost" : "nothing"
    if (turns < ASK_TURNS || (turns > SILENT_TURNS && turns % ASK_TURNS !== 0)) return null
    return turns === ASK_TURNS ? "daemon" : "both"
  }

  /** What to send now, with the tokens: one of the path's probes, each in turn, and that from the newest endpoint. */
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

  daemonAnswered(answer: HealthPacket, catalog: Catalog): void {
    if (answer.version !== this.version && !this.#completesList(answer)) return
    this.#silentTurns = 0
    this.#turnsWithoutDaemon = 0
    this.#missesOfNewest = 0
    this.#createdWithDaemon = this.path.newest?.created ?? ""
    // After a reboot the catalog has members that are gone.
    const isBack = this.reach !== undefined && this.reach !== "daemon"
    if (this.#needsComparison || isBack) this.#compare(catalog, isBack ? "all" : "confirmed")
    this.reach = "daemon"
  }

  /** Call when the path's members or their records may have changed. */
  catalogChanged(path: PeerPath, catalog: Catalog): void {
    this.path = path
    this.#needsComparison = true
    if (this.verdicts.size > 0) this.#compare(catalog, "known")
  }

  #completesList(answer: HealthPacket): boolean {
    if (this.#parts.values().some(({ version }) => version !== answer.version)) this.#parts.clear()
    if (answer.part < answer.parts) this.#parts.set(answer.part, answer)
    if (answer.parts === 0 || this.#parts.size < answer.parts) return false
    this.#passing = new Map(this.#parts.values().flatMap(({ entries }) => entries))
    this.#parts.clear()
    this.version = answer.version
    this.#needsComparison = true
    return true
  }

  /** `counts`: which contradictions become verdicts. */
  #compare(catalog: Catalog, counts: "all" | "confirmed" | "known"): void {
    const [suspects, verdicts] = [new Set<string>(), new Map<string, Verdict>()]
    for (const { service, endpoint } of this.path.members) {
      const id = memberId(service.id, endpoint.id)
      const record = catalog.records("members").get(id)
      const verdict = this.#verdictOf(memberTag(service.id, endpoint))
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

  #verdictOf(tag: string): Verdict {
    const [isPassing, failsIn] = [this.#passing.has(tag), this.#passing.get(tag)]
    const result = isPassing ? (failsIn ? `passes, but not in IPv${failsIn}` : "passes") : "does not pass"
    return { isPassing, failsIn, output: `its node says that it ${result}; no server has that yet` }
  }
}
