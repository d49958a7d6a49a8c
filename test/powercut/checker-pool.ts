/** Checker processes that open images in parallel. A process that an image has crashed is reported and replaced. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { type StoreFiles, writeDataDirectory } from "./data-directory.ts"
import type { CheckerAnswer, CheckerQuestion } from "./checker.ts"
import { linesOf } from "../support/lines.ts"

const CHECKERS = 2
/** An image that takes longer hangs the store. */
const ANSWER_TIMEOUT_MS = 60_000

export type CheckImage = (question: CheckerQuestion) => Promise<Finding>
export type Finding = CheckerAnswer | { died: string }

/** LMDB reads the boot id of the kernel, which differs after a power cut. */
const WITH_NEW_BOOT_ID = [
  ...["unshare", "--mount", "--propagation", "private", "sh", "-c"],
  'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"',
]

interface Checker {
  process: Bun.Subprocess<"pipe", "pipe", "pipe">
  lines: AsyncGenerator<string, void, void>
}

export class CheckerPool {
  readonly #idle: (Checker | null)[] = Array.from({ length: CHECKERS }, () => null)
  readonly #waiting: ((checker: Checker | null) => void)[] = []
  readonly #directory: string
  readonly #reference: StoreFiles
  #started = 0

  /** `reference`: the store with the complete log. Checkers write their copies below the directory. */
  constructor(directory: string, reference: StoreFiles) {
    this.#directory = directory
    this.#reference = reference
  }

  /** Resolves when a checker is free. The returned function must be called exactly once. */
  async free(): Promise<CheckImage> {
    const held =
      this.#idle.length > 0
        ? this.#idle.pop()!
        : await new Promise<Checker | null>((resolve) => this.#waiting.push(resolve))
    const checker = held ?? this.#start()
    return async (question) => {
      const finding = await ask(checker, question)
      this.#giveBack("died" in finding ? null : checker)
      return finding
    }
  }

  #start(): Checker {
    // A copy for each process: only one at a time can open a store.
    const reference = join(this.#directory, `reference-${++this.#started}`)
    writeDataDirectory(reference, this.#reference)
    const bootId = join(reference, "boot-id")
    writeFileSync(bootId, `${crypto.randomUUID()}\n`)
    const checker = [process.execPath, join(import.meta.dir, "checker.ts"), reference]
    const started = Bun.spawn([...WITH_NEW_BOOT_ID, bootId, ...checker], {
      stdin: "pipe",
      stdout: "pipe",
      stderr: "pipe",
    })
    return { process: started, lines: linesOf(started.stdout) }
  }

  #giveBack(checker: Checker | null): void {
    const next = this.#waiting.shift()
    if (next) next(checker)
    else this.#idle.push(checker)
  }

  close(): void {
    for (const checker of this.#idle) checker?.process.kill("SIGKILL")
  }
}

/** An image can damage the memory of a checker, which then crashes later: that counts against the next image. */
export async function ask({ process, lines }: Checker, question: CheckerQuestion): Promise<Finding> {
  const watchdog = setTimeout(() => process.kill("SIGKILL"), ANSWER_TIMEOUT_MS)
  try {
    await process.stdin.write(`${JSON.stringify(question)}\n`)
    await process.stdin.flush()
  } catch (error) {
    // After EPIPE the output ends too, and the death is reported below.
    if ((error as NodeJS.ErrnoException).code !== "EPIPE") throw error
  }
  const line = await lines.next()
  clearTimeout(watchdog)
  if (!line.done) return JSON.parse(line.value) as CheckerAnswer
  await process.exited
  const stderr = (await new Response(process.stderr).text()).trim().split("\n")[0] ?? ""
  return { died: `${process.signalCode ?? `exit status ${process.exitCode}`} ${stderr}`.trim() }
}
