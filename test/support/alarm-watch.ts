/**
 * Reads the status of nodes every two seconds, and collects the functions that they report as failing. It reads in a
 * thread of its own, so that a harness which waits for a command leaves no gap.
 */
import { isMainThread, parentPort, Worker, workerData } from "node:worker_threads"
import type { StatusView } from "../../src/model/nodes/node.ts"
import type { TestNode } from "./cluster.ts"
import { pace } from "./wait.ts"

const INTERVAL_MS = 2_000
const TIMEOUT_MS = 30_000

export interface Alarms {
  /** A line for each time that a function began to fail. */
  lines: string[]
  /** How often each function was read as working. A run without alarms proves nothing about the other functions. */
  working: Record<string, number>
}

/** Starts to watch. The result ends the watch, and resolves to what it has seen. */
export function watchAlarms(nodes: readonly TestNode[]): () => Promise<Alarms> {
  const sockets = nodes.map(({ machine }) => machine.file("/run/ovl/ovl.sock"))
  const worker = new Worker(import.meta.path, { workerData: { sockets } })
  worker.unref()
  return async () => {
    worker.ref()
    const seen = new Promise<Alarms>((resolve) => worker.once("message", resolve))
    worker.postMessage("end")
    const alarms = await seen
    await worker.terminate()
    return alarms
  }
}

export function alarmsText({ lines, working }: Alarms): string {
  const readings = Object.entries(working).map(([name, count]) => `${name} ${count}`)
  return `${lines.length} alarms; readings of a working function: ${readings.sort().join(", ") || "none"}`
}

/** Returns null while the node's daemon does not answer. */
async function readStatus(unix: string): Promise<StatusView | null> {
  const init = { unix, keepalive: false, signal: AbortSignal.timeout(TIMEOUT_MS) }
  const response = await fetch("http://localhost/api/v1/status", init).catch(() => null)
  return response?.ok ? ((await response.json().catch(() => null)) as StatusView | null) : null
}

async function watch(socket: string, alarms: Alarms): Promise<void> {
  for (let failing = new Set<string>(); ; await pace(INTERVAL_MS)) {
    const status = await readStatus(socket)
    if (status === null) continue
    const before = failing
    failing = new Set()
    for (const { function: name, subject, state, detail } of status.observations ?? []) {
      if (state === "working") alarms.working[name] = (alarms.working[name] ?? 0) + 1
      if (state !== "failing") continue
      const what = `${status.node.name}: ${name} ${subject ?? ""}`
      failing.add(what)
      if (!before.has(what)) alarms.lines.push(`${new Date().toISOString()} ${what}: ${detail}`)
    }
  }
}

if (!isMainThread) {
  const alarms: Alarms = { lines: [], working: {} }
  parentPort!.once("message", () => parentPort!.postMessage(alarms))
  for (const socket of (workerData as { sockets: string[] }).sockets) void watch(socket, alarms)
}
