/**
 * Gives a task to a process of this program that was started ahead and waits for it on standard input. The end of that
 * input without a task ends the process, so it never outlives the parent that could have used it.
 */
import { readFileSync } from "node:fs"
import { pidAlive } from "../../linux/process/process.ts"

/** The argument of `ovl __supervise` and `ovl __enter` for a task from standard input. */
export const WAIT_ARGUMENT = "-"

export type WaitingProcess = Pick<
  Bun.Subprocess<"pipe">,
  "pid" | "stdin" | "exitCode" | "signalCode" | "exited" | "kill"
>

/** False if the child process has ended, also before the event loop has reported that. */
export function isWaiting(child: WaitingProcess): boolean {
  return child.exitCode === null && child.signalCode === null && pidAlive(child.pid)
}

/** Sends the task to the waiting process, which adds `env` to its environment. */
export function handOver<Task>(child: WaitingProcess, task: Task, env: Readonly<Record<string, string>>): void {
  void endInput(child, JSON.stringify({ task, env }))
}

/** Ends the process without a task. Resolves when it has exited. */
export async function dismiss(child: WaitingProcess): Promise<void> {
  void endInput(child, "")
  await child.exited
}

async function endInput({ stdin }: WaitingProcess, text: string): Promise<void> {
  try {
    await Promise.all([stdin.write(text), stdin.end()])
  } catch {
    // The process has ended, which its parent learns from the missing report.
  }
}

/**
 * Blocks until the parent calls `handOver`, and returns the task. Returns null after `dismiss`, or if the parent has
 * ended.
 */
export function awaitHandover<Task>(): Task | null {
  const text = readFileSync(0, "utf8")
  if (text === "") return null
  const { task, env } = JSON.parse(text) as { task: Task; env: Record<string, string> }
  Object.assign(process.env, env)
  return task
}
