/** Runs the capture program as a child process. */
import { selfCommand } from "../../linux/self-command.ts"
import type { CaptureInput, CaptureTask } from "./program/task.ts"

export interface CaptureProcess {
  /** Pcapng. Not read, it stops the program, and the kernel counts what it drops. */
  output: ReadableStream<Uint8Array>
  /** Resolves when the input has taken the line. */
  send(line: CaptureInput): Promise<void>
  /** Ends the program at once. Calling it twice is allowed. */
  kill(): void
  /** Resolves when the program has ended: null, or what it wrote about its failure. */
  ended: Promise<string | null>
}

/** Beginning of a failure's text that is kept. */
const FAILURE_MAX_CHARACTERS = 1_000

export type StartCapture = (task: CaptureTask) => CaptureProcess

export const startCaptureProcess: StartCapture = (task) => {
  const child = Bun.spawn(selfCommand(["__capture"]), { stdin: "pipe", stdout: "pipe", stderr: "pipe", cwd: "/" })
  const send = async (line: unknown) => {
    child.stdin.write(`${JSON.stringify(line)}\n`)
    await child.stdin.flush()
  }
  // Writing fails after the program has ended, which `ended` reports.
  send(task).catch(() => {})
  const failure = new Response(child.stderr).text()
  let isKilled = false
  return {
    output: child.stdout,
    send: (line) => send(line).catch(() => {}),
    kill: () => {
      isKilled = true
      child.kill("SIGKILL")
    },
    ended: child.exited.then(async (status) => {
      const text = (await failure).trim()
      return status === 0 || isKilled ? null : text.slice(0, FAILURE_MAX_CHARACTERS) || `exit status ${status}`
    }),
  }
}
