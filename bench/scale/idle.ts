/** What a daemon with a thousand endpoints costs while nothing changes: in total, and in its periodic check. */
import { readFileSync } from "node:fs"
import {
  QUIET_SCRUB_INTERVAL_MS,
  RECONCILE_INTERVAL_MS,
  SCRUBS_AFTER_CHANGE,
} from "../../src/agent/dataplane/reconcile-timer.ts"
import type { Client } from "../../src/client/client.ts"
import type { TestNode } from "../../test/support/cluster.ts"
import type { Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { mainThreadMs, processorMs } from "../nodes.ts"
import { medianRow } from "../rows.ts"
import { ENDPOINTS } from "./load.ts"

const PERIODS = 3
/** Checks are more frequent for this long after the last attach. */
const SETTLE_MS = (SCRUBS_AFTER_CHANGE + 1) * RECONCILE_INTERVAL_MS
const STATUS_POLL_MS = 250
/** The daemon's thread is sampled from shortly before a check is due until it has ended. */
const SAMPLED_BEFORE_MS = 300
const SAMPLED_MS = 950
const SAMPLE_PAUSE_MS = 0.1
/** The system call in which the event loop waits; its number is the same on all architectures. */
const EPOLL_PWAIT2 = 441

/** One period of the daemon's timer. */
interface Period {
  percent: number
  checkMs: number
  pieceMs: number
}

/** Call after the last attach. */
export async function idleRows(node: TestNode, client: Client): Promise<Row[]> {
  await Bun.sleep(SETTLE_MS)
  let last = await checkAfter(client, Date.now())
  const measured: Period[] = []
  while (measured.length < PERIODS) {
    const before = processorMs(node)
    const start = performance.now()
    await Bun.sleep(last.at + QUIET_SCRUB_INTERVAL_MS - SAMPLED_BEFORE_MS - Date.now())
    const pieceMs = longestPiece(node.daemon!.pid!)
    await Bun.sleep(start + QUIET_SCRUB_INTERVAL_MS - performance.now())
    const percent = ((processorMs(node) - before) / (performance.now() - start)) * 100
    last = await checkAfter(client, last.at)
    measured.push({ percent, checkMs: last.cpuMs, pieceMs })
  }
  const all = (figure: keyof Period) => measured.map((period) => period[figure])
  const idle = `processor time of an idle daemon with ${grouped(ENDPOINTS)} endpoints, over ${QUIET_SCRUB_INTERVAL_MS / 1_000} s`
  return [
    medianRow(idle, "% of a core", all("percent")),
    medianRow("processor time of its periodic check of the kernel", "ms", all("checkMs")),
    medianRow("the longest that this check occupies the event loop", "ms", all("pieceMs")),
  ]
}

/** The first check that ends after `time`, as the daemon reports it. */
async function checkAfter(client: Client, time: number): Promise<{ at: number; cpuMs: number }> {
  while (Date.now() < time + 3 * QUIET_SCRUB_INTERVAL_MS) {
    const { lastReconcile, reconcileCpuMs } = (await client.status()).kernel
    const at = Date.parse(lastReconcile!)
    if (at > time) return { at, cpuMs: reconcileCpuMs! }
    await Bun.sleep(Math.max(0, at + QUIET_SCRUB_INTERVAL_MS - Date.now()) + STATUS_POLL_MS)
  }
  throw new Error("the daemon does not check its kernel")
}

/** The most processor time that the event loop takes between two waits. A missed wait makes the figure worse. */
function longestPiece(pid: number): number {
  const sleeper = new Int32Array(new SharedArrayBuffer(4))
  const end = performance.now() + SAMPLED_MS
  let atLastWait = mainThreadMs(pid)
  let longest = 0
  while (performance.now() < end) {
    Atomics.wait(sleeper, 0, 0, SAMPLE_PAUSE_MS)
    const now = mainThreadMs(pid)
    longest = Math.max(longest, now - atLastWait)
    if (readFileSync(`/proc/${pid}/syscall`, "latin1").startsWith(`${EPOLL_PWAIT2} `)) atLastWait = now
  }
  return longest
}
