/** A shell on a host, over one connection of ssh: sends bytes, and receives the lines that have the protocol's mark. */
import { waitAtMost } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { splitStream } from "../../client/http.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { MARK } from "./protocol.ts"
import type { ShellCommand } from "./shell-command.ts"

/** A marked line, split after its first word. */
export interface Message {
  word: string
  rest: string
}

/** The exit status with which ssh reports an error of its own (ssh(1)). */
const SSH_ERROR_STATUS = 255
/** How many of the last unmarked lines explain a failure. */
const LINES_KEPT = 3
/** The wait for the end of stderr, which a master process of `ControlPersist` may keep open. */
const STDERR_WAIT_MS = 500

export class HostShell {
  readonly #child: Bun.Subprocess<"pipe", "pipe", "pipe">
  readonly #lines: AsyncGenerator<string>
  readonly #stderrEnded: Promise<void>
  readonly #signal: AbortSignal
  #output: string[] = []
  #isLoggedIn = false

  /** `onLoginText` gets what ssh writes before the login, such as an address at which to confirm it. */
  constructor({ argv, env, isLocal }: ShellCommand, signal: AbortSignal, onLoginText: (line: string) => void) {
    // A local shell gets its own session, so that Ctrl-C does not reach an installation. ssh needs the terminal.
    this.#child = Bun.spawn(argv, { env, stdio: ["pipe", "pipe", "pipe"], detached: isLocal })
    this.#lines = splitStream(this.#child.stdout, "\n")
    this.#stderrEnded = this.#readStderr(onLoginText)
    this.#signal = signal
    signal.addEventListener("abort", () => this.close())
  }

  async send(data: string | Uint8Array): Promise<void> {
    this.#signal.throwIfAborted()
    try {
      await this.#child.stdin.write(data)
      await this.#child.stdin.flush()
    } catch {
      // The shell has ended, and the next `receive` reports why.
    }
  }

  /** Returns the next message. If the shell ends, throws `failure` of its last output, or ssh_failed. */
  async receive(failure: (output: string) => OvlError): Promise<Message> {
    for (let line = await this.#lines.next(); !line.done; line = await this.#lines.next()) {
      if (!line.value.startsWith(MARK)) {
        this.#keep(line.value)
        continue
      }
      this.#isLoggedIn = true
      this.#output = []
      const [word = "", ...rest] = line.value.slice(MARK.length).split(" ")
      return { word, rest: rest.join(" ") }
    }
    const status = await this.#child.exited
    await waitAtMost(systemClock, STDERR_WAIT_MS, this.#stderrEnded)
    const output = [...new Set(this.#output)].join(" ") || `exit status ${status}`
    const isLost = status === SSH_ERROR_STATUS || this.#child.signalCode !== null
    throw this.#isLoggedIn && isLost ? connectionLost(output) : failure(output)
  }

  /** Ends the connection. The installer finishes its present request, and then exits. */
  close(): void {
    void Promise.resolve(this.#child.stdin.end()).catch(() => {})
    this.#child.kill()
  }

  async #readStderr(onLoginText: (line: string) => void): Promise<void> {
    for await (const line of splitStream(this.#child.stderr, "\n")) {
      this.#keep(line)
      if (!this.#isLoggedIn) onLoginText(line.trim())
    }
  }

  #keep(line: string): void {
    if (line.trim() !== "") this.#output = [...this.#output, line.trim()].slice(-LINES_KEPT)
  }
}

export function connectionLost(why: string): OvlError {
  return new OvlError("ssh_failed", `the connection was lost: ${why}`, {
    hint: "the host finishes or reverts its step by itself; repeat the command to see which, and to continue",
  })
}
