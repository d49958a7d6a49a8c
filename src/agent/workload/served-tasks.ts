/** The tasks that other nodes have this one carry out on its workloads. `RemoteWorkloads` is the other end. */
import { type Clock, Timer, waitAtMost } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import type { TaskRequest, TaskResult, TaskState, WorkloadTask } from "../../model/workloads/workload-task.ts"

/**
 * The limit of unfinished tasks for each tenant and verb, so that readers of logs cannot hold up a `stop`. Each task
 * holds at most one piece of a log.
 */
export const TASKS_PER_TENANT_MAX = 256
/**
 * The answer to a poll waits this long for the task to progress. Meanwhile it occupies one of the few requests that the
 * leader passes on at a time.
 */
const ANSWER_WAIT_MS = 10
/** A task is dropped when nobody has asked for this time. A reader such as a pager may pause for long. */
export const ABANDONED_MS = 900_000
/** The end of a task is kept for a requester that has lost the answer. */
const END_KEPT_MS = 60_000

/**
 * Carries out a task. Resolves when a change is done, or for logs with the output to read. `signal` ends the output.
 */
export type Perform = (task: WorkloadTask, request: { requester: string; signal: AbortSignal }) => Promise<TaskResult>

export class ServedTasks {
  /** The tasks, by requester, tenant and id. */
  readonly #tasks = new Map<string, { task: Task; kind: string; expiry: Timer }>()

  constructor(
    private readonly perform: Perform,
    private readonly clock: Clock,
  ) {}

  async answer(request: TaskRequest, requester: string): Promise<TaskState> {
    const key = `${requester} ${request.tenant} ${request.id}`
    if (request.step === "start" && !this.#tasks.has(key)) {
      const kind = `${request.tenant} ${request.action.verb}`
      if (this.#isFull(kind)) return failed(tooManyTasks())
      const task = new Task((signal) => this.perform(request, { requester, signal }))
      this.#tasks.set(key, { task, kind, expiry: new Timer(this.clock, () => this.#drop(key)) })
    }
    const { task, expiry } = this.#tasks.get(key) ?? {}
    if (!task || !expiry) return { state: "unknown" }
    if (request.step === "cancel") task.cancel()
    else await waitAtMost(this.clock, ANSWER_WAIT_MS, task.advance(request.received))
    expiry.set(task.hasEnded ? END_KEPT_MS : ABANDONED_MS)
    return task.state
  }

  close(): void {
    for (const key of [...this.#tasks.keys()]) this.#drop(key)
  }

  #isFull(kind: string): boolean {
    const unfinished = [...this.#tasks.values()].filter((each) => each.kind === kind && !each.task.hasEnded)
    return unfinished.length >= TASKS_PER_TENANT_MAX
  }

  #drop(key: string): void {
    const dropped = this.#tasks.get(key)
    dropped?.task.cancel()
    dropped?.expiry.close()
    this.#tasks.delete(key)
  }
}

class Task {
  state: TaskState = { state: "working" }
  readonly #cancelled = new AbortController()
  #output: ReadableStreamDefaultReader<Uint8Array> | undefined
  /** The number of pieces of output that the requester has received. */
  #delivered = 0
  /** Resolves when `state` has the next piece, or the end. */
  #progress: Promise<void>

  constructor(perform: (signal: AbortSignal) => ReturnType<Perform>) {
    this.#progress = this.#orFail(async () => {
      const result = await perform(this.#cancelled.signal)
      if (Array.isArray(result)) return this.#set({ state: "done", problems: result })
      this.#output = result.getReader()
      await this.#read()
    })
  }

  get hasEnded(): boolean {
    return this.state.state !== "working" && this.state.state !== "output"
  }

  /** Reads the next piece of output if the requester has received the present one. */
  advance(received: number): Promise<void> {
    if (received > this.#delivered && !this.hasEnded) {
      this.#delivered = received
      this.#progress = this.#orFail(() => this.#read())
    }
    return this.#progress
  }

  cancel(): void {
    this.#cancelled.abort()
    this.#output?.cancel().catch(() => {})
    this.state = { state: "unknown" }
  }

  async #read(): Promise<void> {
    this.#set({ state: "output", data: "" })
    const piece = (await this.#output?.read())?.value
    this.#set(piece ? { state: "output", data: piece.toBase64() } : { state: "done" })
  }

  #orFail(work: () => Promise<void>): Promise<void> {
    return work().catch((thrown) => this.#set(failed(thrown)))
  }

  #set(state: TaskState): void {
    if (!this.hasEnded) this.state = state
  }
}

function failed(thrown: unknown): TaskState {
  const { code, message, hint, kind } = asOvlError(thrown)
  return { state: "failed", error: { code, message, hint, kind } }
}

function tooManyTasks(): OvlError {
  const message = `the tenant has ${TASKS_PER_TENANT_MAX} such commands from other nodes under way here`
  return new OvlError("workload_tasks_busy", message, { hint: "stop a command that follows a log, or try again later" })
}
