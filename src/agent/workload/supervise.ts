/**
 * `ovl __supervise DIR`: parent process of a detached workload's command. It writes the command's output to the bounded
 * log, starts the command again as its restart policy says, writes its exit status to a file, and notifies the daemon.
 * It works without a daemon too. SIGTERM ends the command without a restart. Given `-` in place of DIR, the supervisor
 * is a spare: it starts the process of the command ahead, and waits for its DIR.
 */
import { closeSync, fchownSync, openSync, readFileSync, writeSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { send } from "../../client/http.ts"
import { dup2, pipe } from "../../linux/libc.ts"
import { kill, parentOf, processStartTime, SIGKILL, SIGTERM } from "../../linux/process/process.ts"
import { processesIn } from "../../linux/namespaces.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import {
  inheritedVariables,
  nextRestart,
  parseRestartPolicy,
  RESTART_RESET_MS,
  type RestartPolicy,
  type Restarts,
} from "../../model/workloads/workload-options.ts"
import type { EnterSpec } from "../../model/workloads/workload.ts"
import { BoundedLog } from "./bounded-log.ts"
import { countOomKills } from "./cgroup.ts"
import { writeCommandState, writeExit } from "./command-files.ts"
import { exitStatusOf } from "../../linux/process/foreground.ts"
import { enterCommand, type StartFailure } from "./enter.ts"
import { awaitHandover, dismiss, handOver, isWaiting, WAIT_ARGUMENT } from "./handover.ts"
import type { CommandExit } from "./record.ts"
import type { SupervisorStart, SupervisorTask } from "./start-supervisor.ts"
import { HELPER_MEMORY } from "../../base/runtime-memory.ts"
import type { Clock } from "../../base/clock.ts"

/** Size of a workload's log file; the older half is dropped when it is full. */
const WORKLOAD_LOG_MAX_BYTES = 10_485_760
/** The first descriptor after standard error. */
const REPORT_FD = 3
/** Time to read the last output of a command whose background processes keep its pipes open. */
const LAST_OUTPUT_MS = 1_000
/** A command keeps failing after this many failures in a row, until a run succeeds or lasts `RESTART_RESET_MS`. */
const FAILURES_REPORTED_MIN = 3

/** Resolves to the supervisor's own exit status. */
export async function supervise(argument: string): Promise<number> {
  if (argument !== WAIT_ARGUMENT) return superviseCommand(argument, readTask(argument), null)
  const env = { ...inheritedVariables(process.env), ...HELPER_MEMORY }
  const waiting = new CommandProcess(selfCommand(["__enter", WAIT_ARGUMENT]), env, "pipe")
  const dir = awaitHandover<string>()
  if (dir === null) return dismiss(waiting.child).then(() => 0)
  const task = readTask(dir)
  // This process's own errors go to the workload's log.
  const log = openSync(task.log, "a", 0o600)
  dup2(log, 2)
  closeSync(log)
  // A starting daemon recognises a supervisor by its standard error. If the daemon of this spare has already ended,
  // the next one may have missed the spare and started the command itself.
  if (parentOf(process.pid) !== task.daemon) return dismiss(waiting.child).then(() => 0)
  return superviseCommand(dir, task, waiting)
}

function readTask(dir: string): SupervisorTask {
  return JSON.parse(readFileSync(join(dir, "start.json"), "utf8")) as SupervisorTask
}

async function superviseCommand(
  dir: string,
  task: SupervisorTask,
  waiting: CommandProcess<"pipe"> | null,
): Promise<number> {
  const command = new SupervisedCommand(dir, task, waiting)
  process.on("SIGTERM", () => command.stop())
  const exit = await keepRunning({
    policy: parseRestartPolicy(task.restart ?? "no"),
    restartCount: task.restartCount ?? 0,
    clock: systemClock,
    run: (restartCount) => command.run(restartCount),
    onPause: (last, { count }) => {
      command.reportPause(last, count)
      // Background processes end with the command, as they do in a container.
      for (const pid of processesIn(task.enter.netns)) kill(pid, SIGKILL)
    },
    stop: command.stopped,
  })
  if (command.neverStarted) return 1
  // Background processes of the command may keep the pipes open. The daemon kills them; then the log is complete.
  // From now on the workload may be removed with its log, which must not be created again.
  command.log.reopens = false
  writeExit(dir, exit)
  await notifyDaemon(task, exit.exitCode)
  await command.close()
  return 0
}

/** An `ovl __enter`, which becomes the command. */
class CommandProcess<Input extends "pipe" | "ignore"> {
  readonly child: Bun.Subprocess<Input>
  /** The reading end of the pipe that takes the process's standard output and error. */
  readonly output: number
  /** Resolves with the reason why the command could not start, or with null when it has started. */
  readonly failure: Promise<StartFailure | null>

  /** `owner` must be set before the command starts: here, or with `giveOutputTo` for a process that waits. */
  constructor(argv: string[], env: Record<string, string>, input: Input, owner?: EnterSpec["user"]) {
    // Programs open /dev/stdout. That requires a pipe that their user owns; Bun's "pipe" is a socket (ENXIO).
    const { reader, writer } = pipe()
    this.output = reader
    this.giveOutputTo(owner)
    // The command gets a session of its own: a script's `kill 0` would otherwise stop this supervisor too.
    this.child = Bun.spawn(argv, { stdio: [input, writer, writer, "pipe"], env, detached: true })
    closeSync(writer)
    this.failure = readReport(this.child.stdio[REPORT_FD] as number)
  }

  giveOutputTo(user: EnterSpec["user"]): void {
    if (user) fchownSync(this.output, user.uid, user.gid)
  }
}

class SupervisedCommand {
  /** True if the first start failed, which is the failure of `ovl run`. */
  neverStarted = false
  readonly log: BoundedLog
  readonly #stop = new AbortController()
  #child: Bun.Subprocess | null = null
  #output: Promise<unknown> = Promise.resolve()
  #hasReported = false
  #failuresInRow = 0
  #failing: CommandExit | null = null

  constructor(
    private readonly dir: string,
    private readonly task: SupervisorTask,
    /** The process that was started ahead for the command's first run. */
    private waiting: CommandProcess<"pipe"> | null,
  ) {
    this.log = new BoundedLog(task.log, WORKLOAD_LOG_MAX_BYTES)
  }

  get stopped(): AbortSignal {
    return this.#stop.signal
  }

  stop(): void {
    this.#stop.abort()
    if (this.#child) kill(this.#child.pid, this.task.stopSignal ?? SIGTERM)
  }

  /** Runs the command once. */
  async run(restartCount: number): Promise<CommandExit> {
    const { enter, restored, isRestart } = this.task
    await this.#lastOutput()
    const oomKills = countOomKills(enter.cgroups ?? [])
    const started = this.#start(isRestart === true || restored === true || this.#hasReported)
    const { child } = started
    this.#child = child
    this.#output = pump(started.output, this.log)
    const failure = await started.failure
    const running = { pid: child.pid, startTime: processStartTime(child.pid) ?? 0 }
    if (failure !== null && !restored && !this.#hasReported) {
      this.#report({ failure })
      this.neverStarted = true
      this.#stop.abort()
      return { exitCode: failure.status, reason: failure.message }
    }
    const reportRun = () =>
      writeCommandState(this.dir, { process: running, restartCount, last: null, failing: this.#failing })
    if (failure === null) reportRun()
    this.#report(running)
    const cancelRecovery = systemClock.after(RESTART_RESET_MS, () => {
      const wasFailing = this.#failing !== null
      this.#failuresInRow = 0
      this.#failing = null
      if (wasFailing) reportRun()
    })
    await child.exited
    cancelRecovery()
    this.#child = null
    if (failure !== null) return { exitCode: failure.status, reason: failure.message }
    const exitCode = exitStatusOf(child)
    return { exitCode, reason: exitCode !== 0 && countOomKills(enter.cgroups ?? []) > oomKills ? "oom" : null }
  }

  /** Reports how the command has ended, before the pause that precedes its restart. */
  reportPause(last: CommandExit, restartCount: number): void {
    this.#failuresInRow = last.exitCode === 0 ? 0 : this.#failuresInRow + 1
    this.#failing = this.#failuresInRow >= FAILURES_REPORTED_MIN ? last : null
    writeCommandState(this.dir, { process: null, restartCount, last, failing: this.#failing })
  }

  #start(isRestart: boolean): CommandProcess<"pipe" | "ignore"> {
    const task = { ...this.task, reportFd: REPORT_FD, isRestart }
    const waiting = this.waiting
    this.waiting = null
    if (waiting !== null && isWaiting(waiting.child)) {
      waiting.giveOutputTo(task.enter.user)
      handOver(waiting.child, task, inheritedVariables(process.env))
      return waiting
    }
    if (waiting !== null) closeSync(waiting.output)
    const { argv, env } = enterCommand(task)
    return new CommandProcess(argv, env, "ignore", task.enter.user)
  }

  async close(): Promise<void> {
    await this.#lastOutput()
    this.log.close()
  }

  #lastOutput(): Promise<unknown> {
    return Promise.race([this.#output, Bun.sleep(LAST_OUTPUT_MS)])
  }

  /** Reports the first start to the daemon, which waits for it. */
  #report(start: SupervisorStart): void {
    // The daemon may have ended. Loading `process.stdout` would take as long as the start of the command.
    if (!this.#hasReported) tryOr(0, () => writeSync(1, `${JSON.stringify(start)}\n`))
    this.#hasReported = true
  }
}

/** Resolves with the reason why the command could not start, or with null when it has started. */
async function readReport(fd: number): Promise<StartFailure | null> {
  const text = await new Response(Bun.file(fd).stream()).text()
  // Bun leaves the descriptor open, which would leak one at each restart.
  closeSync(fd)
  return text === "" ? null : (JSON.parse(text) as StartFailure)
}

async function pump(fd: number, log: BoundedLog): Promise<void> {
  for await (const chunk of Bun.file(fd).stream()) log.append(chunk)
  closeSync(fd)
}

/** Tells the daemon that the command has ended. If no daemon runs, the next one reads the exit file. */
async function notifyDaemon(task: SupervisorTask, exitCode: number): Promise<void> {
  try {
    const { name, tenant } = task.enter
    const target = `/api/v1/workloads/${encodeURIComponent(name)}/ended${tenant ? `?tenant=${tenant}` : ""}`
    await send({ socket: task.socket }, { method: "POST", target, body: { exitCode } })
  } catch {
    // The daemon's next start reads the exit file.
  }
}

/** Runs a command and restarts it according to its restart policy. */
export interface KeepRunningOptions<Exit extends { exitCode: number }> {
  policy: RestartPolicy
  /** The number of restarts by an earlier supervisor of the same command. */
  restartCount: number
  clock: Clock
  /** Starts the command and resolves when it has ended. */
  run: (restartCount: number) => Promise<Exit>
  /** Called before the pause that precedes a restart. */
  onPause: (exit: Exit, next: Restarts) => void
  /** Aborting this signal ends the command without a restart. */
  stop: AbortSignal
}

/** Resolves with the command's final exit. */
export async function keepRunning<Exit extends { exitCode: number }>(options: KeepRunningOptions<Exit>): Promise<Exit> {
  const { policy, clock, stop } = options
  let restarts: Restarts = { count: options.restartCount, delayMs: 0 }
  for (;;) {
    const started = clock.monotonic()
    const exit = await options.run(restarts.count)
    const ranMs = clock.monotonic() - started
    const next = stop.aborted ? null : nextRestart(policy, restarts, { exitCode: exit.exitCode, ranMs })
    if (next === null) return exit
    restarts = next
    options.onPause(exit, next)
    await pause(next.delayMs, clock, stop)
    if (stop.aborted) return exit
  }
}

/** Waits for `ms`, or until `stop` is aborted. */
function pause(ms: number, clock: Clock, stop: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      cancel()
      stop.removeEventListener("abort", end)
      resolve()
    }
    const cancel = clock.after(ms, end)
    stop.addEventListener("abort", end)
  })
}
