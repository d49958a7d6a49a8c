/** Runs wrk on one of the stores, with equivalent requests for each API: put.lua and get.lua. */
import { resolve } from "node:path"
import type { TestHost } from "../../test/support/host.ts"
import type { Context, Row } from "../benchmark.ts"
import { type Pair, pairedRow } from "../rows.ts"
import { versioned } from "../versions.ts"
import { ETCD_PORT, OVL_PORT } from "./store.ts"

export const CONNECTIONS = 64
/** As in put.lua. */
export const VALUE_BYTES = 128
/** Many short runs, so that disturbances affect all stores. */
const SHORT = { rounds: 3, seconds: 1 }
const LONG = { rounds: 7, seconds: 2 }
/** The JIT compiler of ovl's runtime needs longer than etcd. */
const WARM_UP_SECONDS = { ovl: 2, etcd: 1 }

/** Additional time for wrk itself. */
const SPARE_MS = 20_000

type OvlTarget = "ovl" | "ovl-consistent"
type EtcdTarget = "etcd-v3" | "etcd-v2"
export type Target = OvlTarget | EtcdTarget

const ETCD_APIS: Record<EtcdTarget, string> = { "etcd-v3": "v3 JSON API", "etcd-v2": "v2 API" }

export interface Load {
  what: string
  script: "put" | "get"
  ovl: OvlTarget
  etcd: readonly EtcdTarget[]
  /** wrk runs there, and reaches the target over loopback. */
  machines: { ovl: TestHost; etcd: TestHost }
}

export function etcdName(target: EtcdTarget): string {
  return `${versioned("etcd")}, ${ETCD_APIS[target]}`
}

/** Alternates the targets; returns a row of requests per second for each API of etcd. */
export function rateRows({ long }: Context, { what, script, ovl, etcd, machines }: Load): Row[] {
  const { rounds, seconds } = long ? LONG : SHORT
  const targets = [ovl, ...etcd]
  const sideOf = (target: Target) => (isOvl(target) ? "ovl" : "etcd")
  let runs = 0
  const measure = (target: Target, duration: number) => wrk(machines[sideOf(target)], script, target, ++runs, duration)
  for (const target of targets) measure(target, WARM_UP_SECONDS[sideOf(target)])
  const rates = Array.from({ length: rounds }, (_, round) => {
    const order = round % 2 === 0 ? targets : targets.toReversed()
    return new Map(order.map((target) => [target, measure(target, seconds)]))
  })
  const title = `${what}, ${VALUE_BYTES} bytes, ${CONNECTIONS} connections for ${seconds} s`
  return etcd.map((target) => {
    const pairs = rates.map((round): Pair => [round.get(ovl)!, round.get(target)!])
    return pairedRow(title, "/s", etcdName(target), pairs)
  })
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
function wrk(machine: TestHost, script: "put" | "get", target: Target, run: number, seconds: number): number {
  const timeoutMs = seconds * 1000 + SPARE_MS
  return rateOf(target, machine.run(wrkCommand(script, target, run, seconds), { timeoutMs }))
}

/** Parses the output of wrk. Throws if a request failed. */
export function rateOf(target: Target, said: string): number {
  const rate = Number(/^Requests\/sec:\s+([\d.]+)/m.exec(said)?.[1])
  if (!(rate > 0) || /Non-2xx|Socket errors/.test(said)) throw new Error(`wrk on ${target}: ${said.trim()}`)
  return rate
}
