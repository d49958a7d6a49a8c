/**
 * Simulates power cuts of running servers at hundreds of moments, and checks that the disks have everything that was
 * acknowledged: docs/development/power-cuts.md.
 *
 *     bun scripts/powercut.ts [--seed N] [--images N] [--clients N] [--operations N] [--run NAME,NAME]
 *
 * The exit status is 0 if all images of `alone` and `pair` are sound, and the faults of `late` and `never` were detected.
 */
import { parseArgs } from "node:util"
import { judge, type Summary, type Verdict } from "./judge.ts"
import { type RecordingOptions, record } from "./recording.ts"

type RunOptions = Pick<RecordingOptions, "servers" | "restart" | "flush"> & {
  /** At least one image must have one of these verdicts; if empty, all must be `sound` or `unborn`. */
  expected: readonly Verdict[]
  /** Share of the requested number of images. */
  share: number
}

/** One server, two servers, and two kinds of faulty disks. */
const RUNS: Readonly<Record<string, RunOptions>> = {
  alone: { servers: 1, restart: true, flush: "honest", expected: [], share: 1 },
  pair: { servers: 2, restart: true, flush: "honest", expected: [], share: 1 },
  late: { servers: 1, restart: false, flush: "late", expected: ["lost"], share: 0.25 },
  never: { servers: 1, restart: false, flush: "never", expected: ["lost", "refused", "deadly"], share: 0.25 },
}
const TOLERATED: readonly Verdict[] = ["sound", "unborn"]

interface Settings {
  seed: number
  images: number
  clients: number
  operations: number
  runs: string[]
}

function readArguments(args: string[]): Settings {
  const text = (value: string) => ({ type: "string", default: value }) as const
  const seed = text(String(Math.floor(Math.random() * 1_000_000)))
  const { values } = parseArgs({
    args,
    options: { seed, images: text("300"), clients: text("24"), operations: text("90"), run: text("") },
  })
  const number = (name: "seed" | "images" | "clients" | "operations"): number => {
    if (!/^\d+$/.test(values[name])) throw new Error(`--${name} requires a number, not ${values[name]}`)
    return Number(values[name])
  }
  const runs = values.run === "" ? Object.keys(RUNS) : values.run.split(",")
  const unknown = runs.find((name) => !(name in RUNS))
  if (unknown !== undefined) throw new Error(`unknown run ${unknown}; known are ${Object.keys(RUNS).join(", ")}`)
  const [images, clients, operations] = [number("images"), number("clients"), number("operations")]
  return { seed: number("seed"), images, clients, operations, runs }
}

/** Whether the run had the expected result. */
async function run(name: string, { seed, images, clients, operations }: Settings): Promise<boolean> {
  const { servers, restart, flush, expected, share } = RUNS[name]!
  const print = (line: string): void => console.log(`powercut: ${name}: ${line}`)
  const recording = await record({ seed, servers, clients, operations, restart, flush })
  print(`seed ${seed}: ${recording.operations} operations, ${recording.events.length} events recorded`)
  const summary = await judge(recording, Math.ceil(images * share), seed)
  print(`${summary.images} images: ${verdictsText(summary)}; of writes not flushed ${lossesText(summary)}`)
  print(`${summary.logs} different logs, ${summary.states} different states`)
  for (const example of summary.examples) print(example.slice(0, 400))
  const isRight = expected.length > 0 ? isConvicted(summary, expected) : isSound(summary)
  const wanted = expected.length > 0 ? `a lie that must be found out (${expected.join(" or ")})` : "it must be sound"
  print(isRight ? "as it must be" : `FAILED: ${wanted}`)
  return isRight
}

function isSound({ verdicts }: Summary): boolean {
  return (Object.keys(verdicts) as Verdict[]).every((name) => verdicts[name] === 0 || TOLERATED.includes(name))
}

function isConvicted({ verdicts }: Summary, expected: readonly Verdict[]): boolean {
  return expected.some((name) => verdicts[name] > 0)
}

function verdictsText({ verdicts }: Summary): string {
  const occurred = Object.entries(verdicts).filter(([, count]) => count > 0)
  return occurred.map(([name, count]) => `${count} ${name}`).join(", ")
}

function lossesText({ losses: { kept, dropped, torn } }: Summary): string {
  return `${kept} kept, ${dropped} dropped, ${torn} torn`
}

async function main(args: string[]): Promise<number> {
  if (process.getuid?.() !== 0) throw new Error("not permitted: root is required for network namespaces")
  const settings = readArguments(args)
  let failed = 0
  for (const name of settings.runs) if (!(await run(name, settings))) failed++
  console.log(`powercut: ${settings.runs.length - failed} of ${settings.runs.length} runs had the expected result`)
  return failed === 0 ? 0 : 1
}

main(process.argv.slice(2)).then(
  (status) => process.exit(status),
  (error: Error) => {
    console.error(`powercut: ${error.message}`)
    process.exit(2)
  },
)
