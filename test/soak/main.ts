/** `make soak`: runs a cluster through hours of ordinary use and checks that nothing grows and no alarm is raised. */
import { join } from "node:path"
import { messageOf } from "../../src/base/errors.ts"
import { alarmsText, watchAlarms } from "../support/alarm-watch.ts"
import { ROOT } from "../support/environment.ts"
import { ACTIVITIES, fillFormerWorkloads, fillHistories } from "./activities.ts"
import { startApplication } from "./application.ts"
import { type SoakCluster, startIntermittent, startSoakCluster } from "./cluster.ts"
import { growthTable, verdictOf } from "./growth.ts"
import { Sampler } from "./sampler.ts"
import { count, runHarness, saveFiles, text, type Values } from "../support/harness.ts"
import { pace } from "../support/wait.ts"

const OPTIONS = {
  minutes: count("duration", 60),
  "round-ms": count("time from one round of activities to the next; 0 for no pause", 2_000),
  // The activities need about 2,400 rounds to replace the small entries with which `ovl history` was filled.
  "warm-up": count("rounds without a pause before the measured time", 2_600),
  keep: text("DIR", "where samples and logs are saved (.cache/soak)"),
}
const SAMPLES = 120
const SAMPLES_PER_PROGRESS_LINE = 10

/** Runs the activities that are due, and returns the number of failures. */
async function runRound(cluster: SoakCluster, round: number): Promise<number> {
  let failures = 0
  for (const { name, everyRounds, run } of ACTIVITIES) {
    if (round % everyRounds === 0) failures += await countFailure(name, () => run(cluster, round / everyRounds))
  }
  return failures
}

async function countFailure(name: string, activity: () => unknown): Promise<number> {
  try {
    await activity()
    return 0
  } catch (error) {
    console.log(`${new Date().toISOString()} FAILED ${name}: ${messageOf(error)}`)
    return 1
  }
}

function save(directory: string, cluster: SoakCluster, sampler: Sampler): void {
  const logs = cluster.nodes.map(({ name, daemon }): [string, string] => [name, daemon?.stderr ?? ""])
  saveFiles(directory, { "samples.json": JSON.stringify(sampler.series) }, logs)
}

async function soak(options: Values<typeof OPTIONS>): Promise<boolean> {
  const { minutes, "round-ms": roundMs, "warm-up": warmUpRounds, keep = join(ROOT, ".cache/soak") } = options
  await using cluster = await startSoakCluster()
  console.log("soak: filling the bounded histories first; this takes minutes")
  await fillHistories(cluster)
  await startApplication(cluster)
  fillFormerWorkloads(cluster)
  const endWatch = watchAlarms(cluster.nodes)
  let rounds = 0
  let failures = 0
  console.log(`soak: ${warmUpRounds} rounds to warm up`)
  while (rounds < warmUpRounds) failures += await runRound(cluster, rounds++)
  const sampler = new Sampler(cluster)
  const start = performance.now()
  for (let sample = 1; sample <= SAMPLES; sample++) {
    do {
      const pause = pace(roundMs)
      failures += await runRound(cluster, rounds++)
      await pause
    } while (performance.now() - start < (minutes * 60_000 * sample) / SAMPLES)
    failures += await countFailure("before a sample", () => startIntermittent(cluster))
    await sampler.sample(rounds)
    if (sample % SAMPLES_PER_PROGRESS_LINE !== 0) continue
    console.log(`soak: minute ${Math.round((performance.now() - start) / 60_000)}, ${rounds} rounds`)
    save(keep, cluster, sampler)
  }
  const alarms = await endWatch()
  const growing = sampler.series.filter((series) => verdictOf(series) === "GROWS").length
  console.log(`\n${growthTable(sampler.series)}\nsamples and logs: ${keep}`)
  console.log([...alarms.lines, alarmsText(alarms)].join("\n"))
  console.log(`${rounds} rounds, ${failures} activities failed, ${growing} of ${sampler.series.length} figures grow`)
  return failures + growing + alarms.lines.length === 0
}

await runHarness({ name: "soak", options: OPTIONS, run: soak })
