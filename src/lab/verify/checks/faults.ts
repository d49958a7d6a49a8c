/** Checks that the faults of a lab are in force, and says what they mean for the other checks. */
import { statSync } from "node:fs"
import type { Client } from "../../../client/client.ts"
import { answerOrWhy } from "../../cluster/start-nodes.ts"
import { inspectFaults } from "../../faults/enforce.ts"
import { dropsAll, type Fault, faultText } from "../../faults/fault.ts"
import { loadFaults } from "../../faults/saved-faults.ts"
import { clientOf } from "../../host/daemon.ts"
import type { LabPaths } from "../../paths.ts"
import { hostsWithLeader, type Topology } from "../../topology.ts"
import type { Check, LabCheck } from "../check.ts"
import type { VerifyContext } from "../context.ts"

/** The derived checks send one packet each, and wait a short time for those that must not arrive. */
const PROBED_DELAY_MAX_MS = 40
/** ARP, a TCP handshake and a greeting take this many delays. */
const DELAYS_OF_AN_EXCHANGE = 6
const EXTRA_WAIT_MAX_MS = 60_000
const ATTEMPTS_WITH_LOSS = 20
const RECONNECT_MS = 20_000
const RECONNECT_POLL_MS = 100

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

/** A failed check names the faults that commands have set: the file's expectations do not foresee them. */
export function withSuspects(paths: LabPaths, checks: readonly LabCheck[]): LabCheck[] {
  const suspects = loadFaults(paths).filter(({ source }) => source === "command")
  const note = suspects.length === 0 ? "" : ` (faults set by commands: ${suspects.map(faultText).join("; ")})`
  return checks.map((check) => (check.ok ? check : { ...check, detail: check.detail + note }))
}

/** After a change of faults, the nodes need time to elect a leader and to reconnect. Their checks report a failure. */
export async function waitForCluster(paths: LabPaths, topology: Topology): Promise<void> {
  const until = (statSync(paths.faultsFile, { throwIfNoEntry: false })?.mtimeMs ?? 0) + RECONNECT_MS
  const names = hostsWithLeader(topology, loadFaults(paths)).map(({ name }) => name)
  const isConnected = async (client: Client) => {
    // A read needs the leader. The status alone may be that of a server which has not noticed the fault yet.
    await client.kv.get(topology.kvPrefix)
    if (!names.includes((await client.status()).cluster.leader ?? "")) return false
    return (await client.list("nodes")).every(({ name, state }) => state === "alive" || !names.includes(name))
  }
  for (const name of names)
    while (Date.now() < until && (await answerOrWhy(isConnected(clientOf(paths, name)))) !== true)
      await Bun.sleep(RECONNECT_POLL_MS)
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
