/** Runs wrk on one of the stores, with equivalent requests for each API: put.lua and get.lua. */
import { resolve } from "node:path"
import type { Machine } from "../../../test/support/machine.ts"
import type { Context, TrackedFigure } from "../benchmark.ts"
import { median, medianRatio } from "../statistics.ts"
import { ETCD_PORT, OVL_PORT } from "./store.ts"

const CONNECTIONS = 64
/** Many short runs, so that disturbances affect all stores. */
const SHORT = { rounds: 3, seconds: 1 }
const LONG = { rounds: 7, seconds: 2 }
/** The JIT compiler of ovl's runtime needs longer than etcd. */
const WARM_UP_SECONDS = { ovl: 2, etcd: 1 }

/** Additional time for wrk itself. */
const SPARE_MS = 20_000

export type Target = "ovl" | "ovl-consistent" | "etcd-v3" | "etcd-v2"

/** Requests per second of each target, one value per round. */
export type Rates = Partial<Record<Target, number[]>>

/** Alternates the targets, each on its own machine over loopback. With `trackedOnly`, etcd's rates are NaN. */
export function inTurns(
  { long, trackedOnly }: Context,
  machineOf: (target: Target) => Machine,
  script: "put" | "get",
  all: readonly Target[],
): Rates {
  const targets = all.filter((target) => !trackedOnly || isOvl(target))
  const rates: Rates = {}
  const { rounds, seconds } = long ? LONG : SHORT
  let runs = 0
  for (const target of targets)
    wrk(machineOf(target), script, target, ++runs, WARM_UP_SECONDS[isOvl(target) ? "ovl" : "etcd"])
  for (let round = 0; round < rounds; round++) {
    for (const target of round % 2 === 0 ? targets : [...targets].reverse()) {
      const rate = wrk(machineOf(target), script, target, ++runs, seconds)
      rates[target] = [...(rates[target] ?? []), rate]
    }
  }
  for (const target of all) rates[target] ??= Array(rounds).fill(Number.NaN)
  return rates
}

function isOvl(target: Target): boolean {
  return target.startsWith("ovl")
}

/** `run` is a unique number, so that no run writes existing values. */
export function wrkCommand(script: "put" | "get", target: Target, run: number, seconds: number): string[] {
  const url = `http://127.0.0.1:${isOvl(target) ? OVL_PORT : ETCD_PORT}/`
  const path = resolve(import.meta.dir, `${script}.lua`)
  const load = ["-t", "1", "-c", String(CONNECTIONS), "-d", `${seconds}s`, "-s", path, url]
  return ["wrk", ...load, "--", target, String(run)]
}

/** Requests per second. Throws if one failed. */
function wrk(machine: Machine, script: "put" | "get", target: Target, run: number, seconds: number): number {
  const timeoutMs = seconds * 1000 + SPARE_MS
  return rateOf(target, machine.run(wrkCommand(script, target, run, seconds), { timeoutMs }))
}

/** Parses the output of wrk. Throws if a request failed. */
export function rateOf(target: Target, said: string): number {
  const rate = Number(/^Requests\/sec:\s+([\d.]+)/m.exec(said)?.[1])
  if (!(rate > 0) || /Non-2xx|Socket errors/.test(said)) throw new Error(`wrk on ${target}: ${said.trim()}`)
  return rate
}

export function ratesOf(rates: Rates, target: Target): number[] {
  const found = rates[target]
  if (!found) throw new Error(`${target} was not measured`)
  return found
}

/**
 * The ratio of two rates, by their medians and by the median of the quotients of each round. On a machine with changing speed the
 * two differ; the smaller one counts.
 */
export function compareRates(ovl: readonly number[], other: readonly number[]) {
  const byMedians = median(ovl) / median(other)
  const byRounds = medianRatio(ovl.map((rate, round) => [rate, other[round]!] as const))
  return { factor: Math.min(byMedians, byRounds), byMedians, byRounds }
}

/** The values of all rounds, as `ovlRound1PerSecond`. */
export function roundsOf(name: string, rates: readonly number[]): Record<string, number> {
  return Object.fromEntries(rates.map((rate, round) => [`${name}Round${round + 1}PerSecond`, Math.round(rate)]))
}

export function trackedRate(what: string, rates: readonly number[]): TrackedFigure {
  return { what, value: median(rates), unit: "/s", better: "higher" }
}

export function perSecond(rates: readonly number[]): string {
  return `${Math.round(median(rates)).toLocaleString("en")}/s`
}
