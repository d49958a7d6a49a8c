/** A running shell on a test machine, so that only the script is measured and not the start of a process there. */
import type { TestHost } from "../test/support/host.ts"
import { linesOf } from "../test/support/lines.ts"

const DONE = "--done--"

export class Shell {
  readonly #child: Bun.Subprocess<"pipe", "pipe", "inherit">
  readonly #answers: AsyncIterator<string>

  constructor(machine: TestHost) {
    const enter = machine.commandLine("sh")
    this.#child = Bun.spawn(enter, { env: machine.env, stdin: "pipe", stdout: "pipe", stderr: "inherit" })
    this.#answers = linesOf(this.#child.stdout)
  }

  /** Runs a command line to its end. Throws where its exit status is not 0. */
  async run(line: string): Promise<void> {
    this.#child.stdin.write(`${line}\necho ${DONE} $?\n`)
    void this.#child.stdin.flush()
    for (;;) {
      const { value, done } = await this.#answers.next()
      if (done) throw new Error(`the shell ended at: ${line}`)
      if (!value.startsWith(DONE)) continue
      if (value === `${DONE} 0`) return
      throw new Error(`${line}: status ${value.slice(DONE.length + 1)}`)
    }
  }

  async close(): Promise<void> {
    this.#child.stdin.end()
    await this.#child.exited
  }
}
