/** The phase of a workload's life in this daemon, and the events that change it. */
import type { WorkloadRecord } from "./record.ts"

export type Phase =
  /** An earlier daemon has left the workload running, or it is to be restored. `resume` has not looked at it yet. */
  | "found"
  /** The workload is getting its control groups, its namespace and its endpoints. */
  | "starting"
  /** The workload has its endpoints. Its command runs, or is about to start. */
  | "up"
  /** The workload could not be restored, or its supervisor was killed. A timer starts the next attempt. */
  | "waiting"
  /** `restart` or a shutdown of the host is ending the command. The workload keeps its endpoints. */
  | "restarting"
  /** The workload must end: its command is being stopped, or the release of its resources has failed. */
  | "stopping"
  /** The workload's endpoints, namespace and control groups are being released. */
  | "ending"
  | "exited"

const ACTIVE = ["found", "starting", "up", "waiting"] as const

/** Each event with the phases in which it is accepted. In any other phase it has come too late, and changes nothing. */
const TRANSITIONS = {
  adopt: { from: ["found"], to: "up" },
  restore: { from: ["found", "waiting"], to: "starting" },
  attached: { from: ["starting"], to: "up" },
  defer: { from: ["found", "starting", "up"], to: "waiting" },
  restart: { from: [...ACTIVE, "stopping"], to: "restarting" },
  restartFailed: { from: ["restarting"], to: "up" },
  stop: { from: [...ACTIVE, "restarting"], to: "stopping" },
  commandEnded: { from: [...ACTIVE, "stopping"], to: "ending" },
  end: { from: [...ACTIVE, "restarting", "stopping"], to: "ending" },
  endFailed: { from: ["ending"], to: "stopping" },
  exit: { from: ["starting", "up", "restarting", "stopping", "ending"], to: "exited" },
} satisfies Record<string, { from: Phase[]; to: Phase }>
export type WorkloadEvent = keyof typeof TRANSITIONS

/** Work that may outlast the phase in which it began. Callers wait for it, but decide only by the phase. */
type Task = "namespace" | "start" | "limits" | "restore" | "end"

export class WorkloadState {
  /** Starts the next attempt at once. It does nothing unless the workload is waiting. */
  wake = () => {}
  readonly #tasks = new Map<Task, Promise<void>>()

  constructor(
    private readonly record: Pick<WorkloadRecord, "status">,
    private phase: Phase = record.status === "exited" ? "exited" : "found",
  ) {}

  is(...phases: Phase[]): boolean {
    return phases.includes(this.phase)
  }

  /** Returns false if the present phase does not accept the event. The record's `status` follows the phase. */
  on(event: WorkloadEvent): boolean {
    const { from, to } = TRANSITIONS[event]
    if (!this.is(...from)) return false
    this.phase = to
    if (to === "exited") this.record.status = "exited"
    return true
  }

  /** Notes the latest run of a task, and returns it. */
  run(task: Task, work: Promise<void>): Promise<void> {
    this.#tasks.set(task, work)
    return work
  }

  /** Settles like the latest run of the task. */
  async result(task: Task): Promise<void> {
    await this.#tasks.get(task)
  }

  /** Waits for the latest run of each task, in the order given. Never rejects. */
  async after(...tasks: Task[]): Promise<void> {
    for (const task of tasks) await this.#tasks.get(task)?.catch(() => {})
  }
}
