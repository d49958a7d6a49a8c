/** Repeats the expectations of a lab while their result may still change, and no longer. */
import { readFileSync } from "node:fs"
import { uptime } from "node:os"
import { processStartTime } from "../../linux/process/process.ts"
import { tryOr } from "../../base/errors.ts"
import { processesIn } from "../../linux/namespaces.ts"
import type { Expectation } from "../expectation.ts"
import { hasTentativeAddress } from "../host/inside.ts"
import {
  CONVERGENCE_MS,
  DAD_MS,
  PATH_SEARCH_MS,
  PROGRAM_START_MS,
  REROUTE_MS,
  RETRACE_MS,
  ROUTER_START_MS,
} from "../limits.ts"
import type { CheckProgress } from "../progress.ts"
import { runsPrograms } from "../topology.ts"
import { waitUntil } from "../wait-until.ts"
import type { LabCheck } from "./check.ts"
import { checkOnce, hasRoutes, type Loss, refreshed } from "./checks/expectations.ts"
import type { VerifyContext } from "./context.ts"
import { whyDeadEnd } from "./dead-ends.ts"

const STEP = "expectations of the file"
/** The length of a clock tick in /proc: USER_HZ is 100 on every architecture that ovl supports. */
const TICK_MS = 10
const REPEAT_PAUSE_MS = 250
/** Process names of BIRD, FRR, Quagga, OpenBGPD, GoBGP, babeld, OLSR and keepalived. */
const ROUTING_DAEMONS = /^(bird6?|zebra|ospf6?d|bgpd|ripd|isisd|gobgpd|babeld|olsrd|keepalived)$/

/**
 * Checks the file's expectations, and repeats the positive ones (something arrives) while the lab may be converging. In
 * a lab with routes, the negative ones are checked afterwards: earlier they would hold for lack of routes. Results are
 * in the order of the file.
 */
export async function settleExpectations(context: VerifyContext, progress: CheckProgress): Promise<LabCheck[]> {
  const { expect } = context.topology
  progress.step(STEP)
  const rounds = new Rounds(context, progress)
  await rounds.settle(hasRoutes(context) || rounds.hasRoutingDaemon ? expect.filter(isPositive) : expect)
  const rest = expect.filter((each) => !rounds.results.has(each))
  if (rest.length > 0) await waitUntil(() => !context.workloads.some(({ netns }) => hasTentativeAddress(netns)), DAD_MS)
  await rounds.settle(rest)
  return expect.map((each) => rounds.results.get(each)!)
}

function isPositive(expectation: Expectation): boolean {
  return expectation.kind === "all" || expectation.holds
}

/**
 * Replaces the traced cause in a check by `reason`. The broken hop's remedy is dropped: that hop is only a consequence.
 */
function withReason(check: LabCheck, { text, hop }: Loss, reason: string): LabCheck {
  const cause = hop ? `${reason}; a trace ends on ${hop.node}: ${hop.detail}` : reason
  return { ...check, detail: check.detail.replace(text, () => cause) }
}

/**
 * Returns the start time of each routing daemon's process. The workload's creation time will not do, because `ovl
 * restart` keeps it.
 */
function startsOfRoutingDaemons({ workloads }: VerifyContext): number[] {
  const boot = Date.now() - uptime() * 1_000
  const startOf = (pid: number) => {
    if (!ROUTING_DAEMONS.test(readFileSync(`/proc/${pid}/comm`, "utf8").trim())) return []
    return [boot + (processStartTime(pid) ?? 0) * TICK_MS]
  }
  return workloads
    .filter(({ wanted, endpoints }) => runsPrograms(wanted) || endpoints.some(({ network }) => network.allowSpoof))
    .flatMap(({ netns }) => processesIn(netns).flatMap((pid) => tryOr([], () => startOf(pid))))
}

class Rounds {
  /** The final result of each expectation that is settled. */
  readonly results = new Map<Expectation, LabCheck>()
  readonly hasRoutingDaemon: boolean
  readonly #context: VerifyContext
  readonly #progress: CheckProgress
  readonly #begin = Date.now()
  /** When the last workload or routing daemon was started. */
  readonly #start: number
  /** The time by which the workloads' programs are assumed to have finished starting. */
  readonly #programsStarted: number
  readonly #reported = new Set<Expectation>()
  readonly #announced = new Map<Expectation, string>()

  constructor(context: VerifyContext, progress: CheckProgress) {
    this.#context = context
    this.#progress = progress
    const daemons = startsOfRoutingDaemons(context)
    this.hasRoutingDaemon = daemons.length > 0
    this.#start = Math.max(...daemons, ...context.observed.map(({ view }) => Date.parse(view.created)))
    const programsStart = this.#begin + (context.topology.workloads.some(runsPrograms) ? PROGRAM_START_MS : 0)
    this.#programsStarted = Math.max(programsStart, this.hasRoutingDaemon ? this.#start + ROUTER_START_MS : 0)
  }

  /**
   * Repeats the expectations until each has a final result. A failure is final only in a round with traces, so that it
   * has its cause.
   */
  async settle(expectations: readonly Expectation[]): Promise<void> {
    let nextTraces = this.#programsStarted
    for (let open = expectations; open.length > 0;) {
      const now = Date.now()
      const isLast = open.some((each) => isPositive(each) && now >= this.#deadlineOf(each))
      const losses = isLast || now >= nextTraces ? new Map<Expectation, Loss>() : null
      const context = refreshed(this.#context)
      for (const [at, check] of (await checkOnce(context, open, losses)).entries()) {
        const expectation = open[at]!
        const result = this.#finalResult(context, expectation, check, now, losses?.get(expectation))
        if (result) this.results.set(expectation, result)
        else if (losses) this.#announce(expectation, check)
      }
      if (losses) nextTraces = Date.now() + RETRACE_MS
      this.#report()
      open = open.filter((each) => !this.results.has(each))
      if (open.length > 0) await Bun.sleep(REPEAT_PAUSE_MS)
    }
  }

  /**
   * Returns an expectation's final result, or null while `check`, which began at `now`, may still turn out otherwise.
   */
  #finalResult(context: VerifyContext, expectation: Expectation, check: LabCheck, now: number, loss?: Loss) {
    if (check.ok === isPositive(expectation)) return check
    const reason = this.hasRoutingDaemon && loss?.journey ? whyDeadEnd(context, loss.journey, loss.hop) : null
    if (reason !== null) return reason === "" ? check : withReason(check, loss!, reason)
    return now >= this.#deadlineOf(expectation) ? check : null
  }

  #deadlineOf(expectation: Expectation): number {
    const { expect, sites } = this.#context.topology
    const converged = this.hasRoutingDaemon ? this.#start + CONVERGENCE_MS : 0
    if (!isPositive(expectation)) {
      // Only a positive expectation shows that a workload has its routes. Without one, silence proves nothing until the
      // routing has converged.
      const routed = expect.flatMap((each) => (each.kind === "reach" && each.holds ? [each.from, each.to] : []))
      return expectation.kind === "reach" && !routed.includes(expectation.from) ? converged : 0
    }
    const rerouted = this.hasRoutingDaemon ? this.#begin + REROUTE_MS : 0
    const pathsFound = sites && expectation.kind === "reach" && expectation.by ? this.#begin + PATH_SEARCH_MS : 0
    return Math.max(this.#programsStarted, converged, rerouted, pathsFound)
  }

  /** Tells the user why an expectation has no final result yet, each time the reason changes. */
  #announce(expectation: Expectation, { name, detail }: LabCheck): void {
    if (this.#announced.get(expectation) === detail) return
    this.#announced.set(expectation, detail)
    const seconds = Math.max(1, Math.ceil((this.#deadlineOf(expectation) - Date.now()) / 1_000))
    this.#progress.waiting(`${name}: waiting up to ${seconds} s for the lab to converge; so far ${detail}`)
    this.#progress.step(STEP)
  }

  /** Reports a failure at once, and the other results in the order of the file. */
  #report(): void {
    let isInOrder = true
    for (const expectation of this.#context.topology.expect) {
      const result = this.results.get(expectation)
      isInOrder &&= result !== undefined
      if (!result || this.#reported.has(expectation) || (result.ok && !isInOrder)) continue
      this.#reported.add(expectation)
      this.#progress.checked(result)
    }
  }
}
