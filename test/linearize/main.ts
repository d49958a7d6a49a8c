/**
 * Checks recorded histories for linearizability: docs/development/linearizability.md.
 *
 * Prints a line for each file: its name and `linearizable`, `not` or `unknown`. The exit status is 2 if any is `unknown`,
 * otherwise 0.
 */
import { readFileSync, statSync } from "node:fs"
import { basename } from "node:path"
import { type Judgement, judge } from "./judge.ts"
import { count, flag, runHarness, UsageError, type Values } from "../support/harness.ts"

const HISTORY_MAX_BYTES = 268_435_456

const OPTIONS = {
  explain: flag("show the longest valid order, and the operation that does not fit"),
  "max-seconds": count("time limit for a file", 120),
  "max-states": count("limit of simultaneous possibilities", 500_000),
}

type Settings = Values<typeof OPTIONS>

function judgeFile(path: string, settings: Settings): Judgement {
  let text: string
  try {
    if (statSync(path).size > HISTORY_MAX_BYTES) {
      return { verdict: "unknown", reason: [`the file is larger than ${HISTORY_MAX_BYTES} bytes`] }
    }
    text = readFileSync(path, "utf8")
  } catch (error) {
    return { verdict: "unknown", reason: [(error as Error).message] }
  }
  const deadline = performance.now() + settings["max-seconds"] * 1000
  const limits = { maxStates: settings["max-states"], stop: () => performance.now() >= deadline }
  return judge(text, { limits, explain: settings.explain })
}

/** The file name, or the whole path where that is ambiguous. */
function nameOf(path: string, all: string[]): string {
  const name = basename(path)
  return all.some((other) => other !== path && basename(other) === name) ? path : name
}

function main(settings: Settings, files: string[]): number {
  if (files.length === 0) throw new UsageError("no file given")
  let status = 0
  for (const path of files) {
    const { verdict, reason } = judgeFile(path, settings)
    console.log(`${nameOf(path, files)} ${verdict}`)
    if (verdict === "unknown") {
      status = 2
      console.error(`linearize: ${path}: ${reason.join("; ")}`)
    } else for (const line of reason) console.log(`  ${line}`)
  }
  return status
}

const help = "FILE is the log of a Jepsen register test, or a history of ovl's store as JSON lines."
await runHarness({ name: "linearize", options: OPTIONS, positionals: { placeholder: "FILE...", help }, run: main })
