/** Waits for the `ready` condition of a workload. */
import { type ChildProcess, spawn, type StdioOptions } from "node:child_process"
import { withoutControls } from "../../base/excerpt.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { readListeningSockets } from "../../linux/net/listening-sockets.ts"
import { NO_NAMESPACE, withNamespace } from "../../linux/namespaces.ts"
import { kill, SIGKILL } from "../../linux/process/process.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import { spawnOnHost } from "../host/daemon.ts"
import type { LabPaths } from "../paths.ts"
import { ownName } from "../tenants.ts"
import type { LabWorkload, ReadyCondition } from "../topology.ts"
import { hasContainer } from "../workload/container.ts"
import { WorkloadDir } from "../workload/workload-dir.ts"
import {
  commandText,
  describeExit,
  lastLines,
  type ObservedWorkload,
  observeWorkloads,
  withOutput,
} from "./startup-state.ts"

/** The pause between two checks doubles from the first value to the second. */
const PAUSE_MIN_MS = 25
const PAUSE_MAX_MS = 400
/** One run of a `ready` command has at most this time, so that a run that hangs is repeated. */
const ATTEMPT_MAX_MS = 10_000
/** The last run before the timeout still has this time, so that the error shows its output. */
const ATTEMPT_MIN_MS = 2_000
const OUTPUT_MAX_CHARS = 300

/**
 * Resolves to null when the workload is ready, which a workload without `ready` is at once. Resolves to the reason if
 * the workload has ended, its time is over, or `cancel` is aborted. Errors: lab_node_down.
 */
export async function waitForReady(
  paths: LabPaths,
  workload: LabWorkload,
  cancel?: AbortSignal,
): Promise<string | null> {
  if (!workload.ready) return null
  const { condition, timeoutMs } = workload.ready
  const until = performance.now() + timeoutMs
  for (let pauseMs = PAUSE_MIN_MS; !cancel?.aborted; pauseMs = Math.min(pauseMs * 2, PAUSE_MAX_MS)) {
    const [observed] = await observeWorkloads(paths, [workload])
    if (!observed) return "it was removed"
    if (observed.view.status === "exited") {
      if (condition.kind === "exited" && observed.view.exitCode === 0) return null
      const { text, lines } = await describeExit(observed)
      return withOutput(`not ready: ${text}`, lines)
    }
    const why = await whyNotReady(paths, observed, condition, until - performance.now())
    if (why === null) return null
    if (performance.now() >= until)
      return withOutput(`not ready after ${timeoutMs / 1000} s: ${why}`, await lastLines(observed))
    await Bun.sleep(pauseMs)
  }
  return "the wait was cancelled"
}

async function whyNotReady(
  paths: LabPaths,
  { workload, netns }: ObservedWorkload,
  condition: ReadyCondition,
  remainingMs: number,
): Promise<string | null> {
  if (condition.kind === "exited") return "its command has not ended"
  if (condition.kind === "port") return whyNotListening(netns, condition.protocol, condition.port)
  const limitMs = Math.min(Math.max(remainingMs, ATTEMPT_MIN_MS), ATTEMPT_MAX_MS)
  const failure = await failureOf(spawnInside(paths, workload, condition.command), limitMs)
  return failure && `${commandText(condition.command)} ${failure}`
}

/** Reads the socket table instead of connecting, because a connection would use up a server such as `nc -l`. */
function whyNotListening(netns: string, protocol: "tcp" | "udp", port: number): string | null {
  const sockets = nullOnErrno(NO_NAMESPACE, () => withNamespace(netns, () => readListeningSockets(protocol))) ?? []
  const addresses = sockets.filter((socket) => socket.port === port).map(({ address }) => address)
  if (addresses.length === 0) return `nothing listens on port ${port}/${protocol}`
  const isLoopback = (address: string | null) => address === "::1" || address?.startsWith("127.")
  return addresses.every(isLoopback) ? `port ${port}/${protocol} is open only on ${addresses[0]}` : null
}

function spawnInside(paths: LabPaths, workload: LabWorkload, command: readonly string[]): ChildProcess {
  const stdio: StdioOptions = ["ignore", "pipe", "pipe"]
  const task = new WorkloadDir(paths, workload.name).loadTask()
  if (hasContainer(task)) {
    const { engine, env, name } = task.container
    return spawn(engine, ["exec", name, ...command], { env, stdio, detached: true })
  }
  const exec = selfCommand(["exec", "--tenant", tenantOf(workload), ownName(workload), "--", ...command])
  return spawnOnHost(paths, workload.host, exec, { stdio })
}

/** Resolves to null if the process succeeds in time, else to how it has failed, with its last line. */
function failureOf(child: ChildProcess, limitMs: number): Promise<string | null> {
  const { promise, resolve } = Promise.withResolvers<string | null>()
  let output = ""
  const keep = (chunk: Buffer) => {
    output = (output + chunk.toString()).slice(-OUTPUT_MAX_CHARS)
  }
  const fail = (how: string) => {
    const lastLine = withoutControls(output.trim().split("\n").at(-1)!)
    resolve(lastLine === "" ? how : `${how} (${lastLine})`)
  }
  child.stdout?.on("data", keep)
  child.stderr?.on("data", keep)
  child.once("error", ({ message }) => fail(`cannot be started: ${message}`))
  child.once("exit", (status) => status === 0 && resolve(null))
  child.once("close", (status, signal) => fail(`exited with status ${status ?? signal}`))
  const timer = setTimeout(() => {
    fail("did not end")
    kill(-child.pid!, SIGKILL)
  }, limitMs)
  return promise.finally(() => clearTimeout(timer))
}
