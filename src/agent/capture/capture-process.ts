/** Runs the capture program as a child process. */
import { selfCommand } from "../../linux/process/self-command.ts"
import type { CaptureInput, CaptureTask } from "./program/task.ts"

export interface CaptureProcess {
  /**
   * The program's pcapng output. While it is not read, the program blocks, and the kernel counts the dropped frames.
   */
  output: ReadableStream<Uint8Array>
  /** Writes a line to the program's standard input, and resolves when it is written. */
  send(line: CaptureInput): Promise<void>
  /** Ends the program at once. Calling it twice is allowed. */
  kill(): void
  /**
   * Resolves when the program has ended: to null after a success or a kill, else to what it wrote about its failure.
   */
  ended: Promise<string | null>
}

/** The most characters that are kept of a failure's text. */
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
