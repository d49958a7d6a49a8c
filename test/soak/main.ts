/**
 * Runs a cluster through hours of ordinary use and checks that nothing grows: docs/development/soak.md.
 * The exit status is 0 if nothing grew and no activity failed, 1 otherwise, 2 for a usage error.
 */
import { mkdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { parseArgs } from "node:util"
import { messageOf } from "../../src/base/errors.ts"
import { ROOT } from "../support/environment.ts"
import { ACTIVITIES, fillHistories } from "./activities.ts"
import { type SoakCluster, startSoakCluster } from "./cluster.ts"
import { growthTable, verdictOf } from "./growth.ts"
import { Sampler } from "./sampler.ts"

const USAGE = `usage: soak.ts [options]
  --minutes N    duration (60)
  --round-ms N   time from one round of activities to the next; 0 for no pause (2000)
  --warm-up N    rounds without a pause before the measured time (1800)
  --keep DIR     where samples and logs are saved (.cache/soak)`
const SAMPLES = 120
const SAMPLES_PER_PROGRESS_LINE = 10

interface Settings {
  durationMs: number
  roundMs: number
  warmUpRounds: number
  keep: string
}

function readArguments(): Settings {
  const text = (value: string) => ({ type: "string", default: value }) as const
  try {
    const defaults = { minutes: text("60"), "round-ms": text("2000"), "warm-up": text("1800") }
    const { values } = parseArgs({ options: { ...defaults, keep: text(join(ROOT, ".cache/soak")) } })
    const number = (name: keyof typeof defaults) => {
      if (!/^\d+$/.test(values[name])) throw new Error(`--${name} requires a number, not ${values[name]}`)
      return Number(values[name])
    }
    return {
      durationMs: number("minutes") * 60_000,
      roundMs: number("round-ms"),
      warmUpRounds: number("warm-up"),
      keep: values.keep,
    }
  } catch (error) {
    console.error(`soak: ${messageOf(error)}\n${USAGE}`)
    process.exit(2)
  }
}

/** Runs the activities that are due, and returns the number of failures. */
async function runRound(cluster: SoakCluster, round: number): Promise<number> {
  let failures = 0
  for (const { name, everyRounds, run } of ACTIVITIES) {
    if (round % everyRounds !== 0) continue
    try {
      await run(cluster, round / everyRounds)
    } catch (error) {
      failures++
      console.log(`${new Date().toISOString()} FAILED ${name}: ${messageOf(error)}`)
    }
  }
  return failures
}

function save(directory: string, cluster: SoakCluster, sampler: Sampler): void {
  mkdirSync(directory, { recursive: true })
  writeFileSync(join(directory, "samples.json"), JSON.stringify(sampler.series))
  for (const { name, daemon } of cluster.nodes) writeFileSync(join(directory, `${name}.log`), daemon?.stderr ?? "")
}

async function soak(cluster: SoakCluster, { durationMs, roundMs, warmUpRounds, keep }: Settings): Promise<boolean> {
  console.log("soak: filling the bounded histories first; this takes minutes")
  await fillHistories(cluster)
  let [rounds, failures] = [0, 0]
  console.log(`soak: ${warmUpRounds} rounds to warm up`)
  while (rounds < warmUpRounds) failures += await runRound(cluster, rounds++)
  const sampler = new Sampler(cluster)
  const start = performance.now()
  for (let sample = 1; sample <= SAMPLES; sample++) {
    do {
      const pause = Bun.sleep(roundMs)
      failures += await runRound(cluster, rounds++)
      await pause
    } while (performance.now() - start < (durationMs * sample) / SAMPLES)
    sampler.sample(rounds)
    if (sample % SAMPLES_PER_PROGRESS_LINE !== 0) continue
    console.log(`soak: minute ${Math.round((performance.now() - start) / 60_000)}, ${rounds} rounds`)
    save(keep, cluster, sampler)
  }
  const growing = sampler.series.filter((series) => verdictOf(series) === "GROWS").length
  console.log(`\n${growthTable(sampler.series)}\nsamples and logs: ${keep}`)
  console.log(`${rounds} rounds, ${failures} activities failed, ${growing} of ${sampler.series.length} figures grow`)
  return failures + growing === 0
}

const settings = readArguments()
const cluster = await startSoakCluster()
try {
  process.exitCode = (await soak(cluster, settings)) ? 0 : 1
} finally {
  await cluster.close()
}
