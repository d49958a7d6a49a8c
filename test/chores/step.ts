/** A step is one line of text, `HOST: COMMAND`. Plans, reports and replays all use this form. */

export class Step {
  readonly host: string
  /** The command, split at spaces. An option with a value is one word: `--name=value`. */
  readonly words: readonly string[]

  constructor(readonly line: string) {
    const [, host, command] = /^(\w+): +(\S.*)$/.exec(line) ?? []
    if (host === undefined || command === undefined) throw new Error(`not of the form HOST: COMMAND: ${line}`)
    this.host = host
    this.words = command.split(/ +/)
  }

  /** The words between `command` and `--` that are not options. */
  operands(command: string): string[] {
    const end = this.words.includes("--") ? this.words.indexOf("--") : undefined
    return this.words.slice(command.split(" ").length, end).filter((word) => !word.startsWith("-"))
  }

  has(flag: string): boolean {
    return this.words.includes(`--${flag}`)
  }

  values(option: string): string[] {
    const prefix = `--${option}=`
    return this.words.filter((word) => word.startsWith(prefix)).map((word) => word.slice(prefix.length))
  }

  value(option: string): string | null {
    return this.values(option)[0] ?? null
  }

  /** Of an option whose values are `KEY=VALUE`. */
  pairs(option: string): Record<string, string> {
    return Object.fromEntries(this.values(option).map((pair) => pair.split("=")))
  }

  without(option: string): Step {
    const kept = this.words.filter((word) => word.split("=")[0] !== `--${option}`)
    return new Step(`${this.host}: ${kept.join(" ")}`)
  }
}

/** Empty lines and those that begin with `#` are left out. */
export function parseSteps(text: string): Step[] {
  const lines = text.split("\n").map((line) => line.trim())
  return lines.filter((line) => line !== "" && !line.startsWith("#")).map((line) => new Step(line))
}
