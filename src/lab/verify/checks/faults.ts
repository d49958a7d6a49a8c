/** Checks that the faults of a lab are in force, and says what they mean for the other checks. */
import { inspectFaults } from "../../faults/enforce.ts"
import { dropsAll, type Fault, faultText } from "../../faults/fault.ts"
import { loadFaults } from "../../faults/saved-faults.ts"
import type { LabPaths } from "../../paths.ts"
import type { Check } from "../check.ts"
import type { VerifyContext } from "../context.ts"

/** The derived checks send one packet each, and wait a short time for those that must not arrive. */
const PROBED_DELAY_MAX_MS = 40
/** ARP, a TCP handshake and a greeting take this many delays. */
const DELAYS_OF_AN_EXCHANGE = 6
const EXTRA_WAIT_MAX_MS = 60_000
const ATTEMPTS_WITH_LOSS = 20

/** The derived checks leave out the pairs of such a fault. */
export function disturbsProbes(fault: Fault): boolean {
  return dropsAll(fault) || fault.lossPercent > 0 || fault.delayMs + fault.jitterMs > PROBED_DELAY_MAX_MS
}

export function faultChecks(paths: LabPaths): Check[] {
  return inspectFaults(paths, loadFaults(paths)).map((fault) => ({
    name: `fault ${faultText(fault)}`,
    run: (findings) =>
      findings.expect(
        fault.inForce,
        `in force, set by ${fault.source === "file" ? "the file" : "a command"}`,
        `not in force: ${fault.problem}`,
      ),
  }))
}

/** Repeats a question of an expectation under loss, and waits longer under delay. Its path may cross any fault. */
export async function askDespiteFaults<Answer>(
  { topology: { faults = [] } }: VerifyContext,
  timeoutMs: number,
  ask: (timeoutMs: number) => Promise<Answer | null>,
): Promise<Answer | null> {
  const impairments = faults.filter((fault) => !dropsAll(fault))
  const delayMs = impairments.reduce((sum, fault) => sum + fault.delayMs + fault.jitterMs, 0)
  const waitMs = timeoutMs + Math.min(DELAYS_OF_AN_EXCHANGE * delayMs, EXTRA_WAIT_MAX_MS)
  const attempts = impairments.some(({ lossPercent }) => lossPercent > 0) ? ATTEMPTS_WITH_LOSS : 1
  const until = performance.now() + EXTRA_WAIT_MAX_MS
  for (let attempt = 1; ; attempt++) {
    const answer = await ask(waitMs)
    if (answer !== null || attempt === attempts || performance.now() > until) return answer
  }
}
