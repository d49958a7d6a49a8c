/** The faults of a lab as the daemons on its hosts see and keep them. Outside of a lab there are none. */
import { statSync, utimesSync } from "node:fs"
import { type Clock, Timer } from "../../base/clock.ts"
import { messageOf, tryOr } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { runInBackground } from "../../base/steps.ts"
import type { Problem } from "../../model/node.ts"
import { onMachine } from "../host/enter.ts"
import { type OwnLab, ownLab } from "../host/own-lab.ts"
import { awaitCuts, hostBypassingCuts, inspectFaults, repairFaults } from "./enforce.ts"
import { hasExpired, remainingMs } from "./expiry.ts"
import { faultText, type FaultView, timeLeftText } from "./fault.ts"
import { loadFaults } from "./saved-faults.ts"

/** A relay that was killed is replaced after about this time. */
const REPAIR_INTERVAL_MS = 2_000
/** In a large lab the interval grows up to this one, so that comparisons take only their share of a processor. */
const REPAIR_INTERVAL_MAX_MS = 30_000
const REPAIR_SHARE = 0.02

export function faultsOfOwnLab(): FaultView[] {
  const lab = ownLab()
  const faults = lab === null ? [] : loadFaults(lab.paths)
  if (lab === null || faults.length === 0) return []
  try {
    return onMachine(lab.paths, lab.host, () => inspectFaults(lab.paths, faults))
  } catch (error) {
    return faults.map((fault) => ({ ...fault, inForce: false, problem: messageOf(error) }))
  }
}

/** Null outside of a lab. */
export function faultKeeper(clock: Clock, log: Log): FaultKeeper | null {
  const lab = ownLab()
  return lab && new FaultKeeper(lab, clock, log)
}

/** Faults depend on ports, MACs and relays, which come and go. Any daemon repairs them on all hosts. */
class FaultKeeper {
  readonly #timer: Timer
  #lastFailure: string | null = null

  constructor(
    private readonly lab: OwnLab,
    private readonly clock: Clock,
    private readonly log: Log,
  ) {
    this.#timer = new Timer(clock, () => this.#repairIfDue())
  }

  start(): void {
    this.#timer.repeat(REPAIR_INTERVAL_MS)
  }

  close(): void {
    this.#timer.close()
  }

  /** The faults that are about to end by themselves. */
  problems(): Problem[] {
    return loadFaults(this.lab.paths).flatMap((fault): Problem[] => {
      const left = timeLeftText({ remainingMs: remainingMs(fault, this.clock.now()) })
      const message = `the lab has a fault: ${faultText(fault)}${left}`
      return left ? [{ code: "lab_fault", level: "warning", message, hint: "`ovl lab ls` lists all faults" }] : []
    })
  }

  /** Call when a new endpoint is in the kernel, and start its command when this resolves. Never rejects. */
  async repair(): Promise<void> {
    const { paths, host } = this.lab
    // A cut between nodes depends on nothing but their cables.
    if (!loadFaults(paths).some(({ of, kind }) => of === "workloads" || kind === "link") && !this.#hasExpired()) return
    try {
      const start = process.cpuUsage()
      this.#postpone(REPAIR_INTERVAL_MS)
      const isChanged = onMachine(paths, host, () => repairFaults(paths))
      const { user, system } = process.cpuUsage(start)
      if (isChanged) this.log.info("faults of the lab applied again")
      else this.#postpone(Math.min((user + system) / 1_000 / REPAIR_SHARE, REPAIR_INTERVAL_MAX_MS))
      // In the background, because this daemon may be the one that has a shortcut to remove.
      // Also without a change: another daemon may just have written the rules.
      await runInBackground(awaitCuts(() => onMachine(paths, host, () => hostBypassingCuts(paths))))
      this.#lastFailure = null
    } catch (error) {
      const why = messageOf(error)
      if (why !== this.#lastFailure) this.log.warn("cannot apply the faults of the lab, will retry", { why })
      this.#lastFailure = why
    }
  }

  /** The daemons share the time of the next repair, as the time of the lab's data directory. */
  #postpone(ms: number): void {
    const due = new Date(this.clock.now() + Math.max(ms, REPAIR_INTERVAL_MS))
    utimesSync(this.lab.paths.dataDir, due, due)
  }

  #repairIfDue(): void {
    const waitMs = tryOr(0, () => statSync(this.lab.paths.dataDir).mtimeMs - this.clock.now())
    if (waitMs <= 0 || waitMs > REPAIR_INTERVAL_MAX_MS || this.#hasExpired()) void this.repair()
  }

  #hasExpired(): boolean {
    return loadFaults(this.lab.paths).some((fault) => hasExpired(fault, this.clock.now()))
  }
}
