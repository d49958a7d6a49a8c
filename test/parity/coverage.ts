/** Counts what walks have done and seen, so that a pass can be told from a walk in which nothing worked. */
import { type Fact, NO_ANSWER } from "./fact.ts"
import { commandOf } from "./steps.ts"

const PROBED = ["name", "neighbour", "outside", "host", "from host", "published"]

export class Coverage {
  /** The steps that succeeded on the bridge, and those that were refused there, by their commands. */
  readonly commands = new Map<string, number>()
  readonly refusals = new Map<string, number>()
  /** The options and the keys of Compose files in the steps that succeeded. */
  readonly options = new Map<string, number>()
  /** The facts that were equal on both hosts, by their kinds. A probe that has failed on both counts apart. */
  readonly equal = new Map<string, number>()
  readonly equallyFailed = new Map<string, number>()
  /** The differences that the manual allows, by its rows. */
  readonly excused = new Map<string, number>()

  addStep(step: string, status: number): void {
    count(status === 0 ? this.commands : this.refusals, commandOf(step))
    if (status !== 0) return
    for (const [option] of step.matchAll(/(?<= )--[\w-]+|(?<=")[a-z_\d]+(?=":)/g)) count(this.options, option)
  }

  addEqual({ kind, value }: Fact): void {
    const hasFailed = PROBED.includes(kind) && (value === NO_ANSWER || /^(NXDOMAIN|SERVFAIL|NOERROR)$/.test(value))
    count(hasFailed ? this.equallyFailed : this.equal, kind)
  }

  addExcused(row: string): void {
    count(this.excused, row)
  }

  describe(): string {
    const list = (counts: Map<string, number>, separator = ", ") =>
      [...counts.keys()]
        .sort()
        .map((key) => `${key} ${counts.get(key)}`)
        .join(separator) || "none"
    return [
      `steps: ${list(this.commands)}`,
      `refused on both hosts: ${list(this.refusals)}`,
      `options and keys: ${list(this.options)}`,
      `equal facts: ${list(this.equal)}`,
      `probes that failed on both hosts: ${list(this.equallyFailed)}`,
      `differences of the manual:\n  ${list(this.excused, "\n  ")}`,
    ].join("\n")
  }
}

function count(counts: Map<string, number>, key: string): void {
  counts.set(key, (counts.get(key) ?? 0) + 1)
}
