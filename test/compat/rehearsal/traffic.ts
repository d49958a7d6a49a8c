/** Steady requests on several paths, and their results. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { TestHost } from "../../support/host.ts"
import { until } from "../../support/wait.ts"

const REPEAT = join(import.meta.dir, "../testdata/rehearsal/repeat.sh")
const SUCCESSES = 4
const TIMEOUT_MS = 120_000

export class Traffic {
  readonly #log: string
  readonly #paths = new Set<string>()
  #linesTaken = 0

  constructor(scratch: string) {
    this.#log = join(scratch, "requests.log")
    writeFileSync(this.#log, "")
  }

  /** Repeats a command until its machine ends. A request succeeds if its output matches the shell's `pattern`. */
  add(machine: TestHost, path: string, pattern: string, command: string[]): void {
    this.#paths.add(path)
    machine.start(["sh", "-f", REPEAT, this.#log, path, pattern, ...command])
  }

  /** Waits until further requests have succeeded in a row on every path. Returns the failures since the former call. */
  async settle(): Promise<string[]> {
    const begun = this.#lines().length
    const lastOf = (path: string) =>
      this.#lines()
        .slice(begun)
        .filter((line) => line.startsWith(`${path} `))
        .slice(-SUCCESSES)
    const works = (path: string) => lastOf(path).filter((line) => line === `${path} ok`).length === SUCCESSES
    const broken = () => [...this.#paths].filter((path) => !works(path))
    await until(
      () => broken().length === 0,
      () => `every path works: ${broken().map((path) => lastOf(path).at(-1) ?? `${path} has no result`)}`,
      TIMEOUT_MS,
    )
    const lines = this.#lines().slice(this.#linesTaken)
    this.#linesTaken += lines.length
    return lines.filter((line) => !/^\S+ ok$/.test(line))
  }

  #lines(): string[] {
    return readFileSync(this.#log, "utf8").split("\n").slice(0, -1)
  }
}
