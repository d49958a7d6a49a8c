/**
 * The fault plan: rounds of one or two faults, with targets and durations. It depends on the seed alone; which server leads
 * when a fault starts does not.
 */
import type { SeededRandom } from "../support/seeded-random.ts"
import { RESOURCES } from "../support/shortages.ts"
import { STARVED_MS } from "../support/starved-traffic.ts"
import type { Direction } from "./cluster-under-test.ts"

export const FAULTS = [
  "kill",
  "kill-all",
  "pause",
  "cut",
  "isolate",
  "split",
  "transfer",
  "replace",
  "flood",
  "fill",
] as const
export type FaultKind = (typeof FAULTS)[number]

/** The leader at that moment, or a member by its number modulo their count. */
export type Target = "leader" | number

export type Fault =
  | { kind: "kill" | "pause"; targets: Target[] }
  | { kind: "kill-all" }
  /** Cuts the target off from some other members. */
  | { kind: "cut"; target: Target; others: number; direction: Direction }
  /** Cuts the target off from all machines. */
  | { kind: "isolate"; target: Target; direction: Direction }
  /** Partitions the members; `size` is that of the first part. */
  | { kind: "split"; order: number[]; size: number }
  | { kind: "transfer"; target: number }
  | { kind: "replace"; target: Target }
  /** Kills the target until the others have compacted the log beyond its last entry. */
  | { kind: "flood"; target: Target }
  /** Another program fills the target's disk, and writes use up its reserve. */
  | { kind: "fill"; target: Target }
  /** The target lacks a resource, while workloads on it and on another member connect to each other. */
  | { kind: "starve"; target: Target; resource: (typeof RESOURCES)[number] }

export interface Round {
  /** One fault, or two at the same time. */
  faults: Fault[]
  /** Duration of the faults, and of the pause after them. */
  holdMs: number
  restMs: number
  /** If set, the faults hit an idle cluster, and the clients write again this long after their start. */
  idleForMs?: number
}

/** Relative frequency. */
const WEIGHTS: Record<FaultKind, number> = {
  kill: 5,
  "kill-all": 1,
  pause: 4,
  cut: 4,
  isolate: 3,
  split: 3,
  transfer: 3,
  replace: 1.5,
  flood: 1,
  fill: 1.5,
}
/** Never together with a second fault: these need a majority, or affect all members. */
const EXCLUSIVE_FAULTS = new Set<Fault["kind"]>(["kill-all", "replace", "flood", "fill"])
const SECOND_SHARE = 0.25
/** Longer than an election timeout (300 to 600 ms). */
const HOLD_MIN_MS = 800
const HOLD_MAX_MS = 3_500
/** Sometimes shorter than an election, so that the next fault starts before the recovery. */
const REST_MIN_MS = 100
const REST_MAX_MS = 1_500
const LEADER_SHARE = 0.5
const DIRECTIONS: Direction[] = ["in", "out", "both"]

/** With it, about half of the faults outlast a server's lease in etcd, and the other server takes over. */
export const ETCD_HOLD_FACTOR = 2.5

/** Rounds with a total duration of about `totalMs`. */
export function planFaults(
  random: SeededRandom,
  members: number,
  totalMs: number,
  kinds: readonly FaultKind[],
  holdFactor = 1,
): Round[] {
  const weights = Object.fromEntries(kinds.map((kind) => [kind, WEIGHTS[kind]])) as Partial<Record<FaultKind, number>>
  const rounds: Round[] = []
  for (let planned = 0; planned < totalMs && kinds.length > 0;) {
    const first = planFault(random, random.weighted(weights), members)
    const round = {
      faults: [first, ...planSecond(random, first, weights, members)],
      holdMs: Math.round(holdFactor * random.whole(HOLD_MIN_MS, HOLD_MAX_MS)),
      restMs: random.whole(REST_MIN_MS, REST_MAX_MS),
    }
    rounds.push(round)
    planned += round.holdMs + round.restMs
  }
  return rounds
}

/** One round on an idle cluster for each kind of fault that needs no writes. */
export function planIdleFaults(random: SeededRandom, members: number, kinds: readonly FaultKind[]): Round[] {
  return kinds
    .filter((kind) => !EXCLUSIVE_FAULTS.has(kind))
    .map((kind) => ({
      faults: [planFault(random, kind, members)],
      holdMs: HOLD_MAX_MS,
      restMs: REST_MAX_MS,
      idleForMs: random.whole(0, HOLD_MAX_MS),
    }))
}

/** One round for each resource. */
export function planShortages(random: SeededRandom, members: number): Round[] {
  return RESOURCES.map((resource) => {
    const target = random.next() < LEADER_SHARE ? "leader" : random.whole(0, members - 1)
    return { faults: [{ kind: "starve", target, resource }], holdMs: STARVED_MS, restMs: REST_MAX_MS }
  })
}

/** A second fault at the same time, or none. */
function planSecond(
  random: SeededRandom,
  first: Fault,
  weights: Partial<Record<FaultKind, number>>,
  members: number,
): Fault[] {
  if (EXCLUSIVE_FAULTS.has(first.kind) || random.next() > SECOND_SHARE) return []
  const kind = random.weighted(weights)
  return EXCLUSIVE_FAULTS.has(kind) ? [] : [planFault(random, kind, members)]
}

function planFault(random: SeededRandom, kind: FaultKind, members: number): Fault {
  const anyMember = () => random.whole(0, members - 1)
  const target = (): Target => (random.next() < LEADER_SHARE ? "leader" : anyMember())
  switch (kind) {
    case "kill":
    case "pause": {
      const second = random.next() < 0.3 ? [anyMember()] : []
      return { kind, targets: [target(), ...second] }
    }
    case "kill-all":
      return { kind }
    case "cut":
      return {
        kind,
        target: target(),
        others: random.whole(1, Math.max(1, members - 1)),
        direction: random.pick(DIRECTIONS),
      }
    case "isolate":
      return { kind, target: target(), direction: random.pick(DIRECTIONS) }
    case "split": {
      const order = random.shuffled(Array.from({ length: members }, (_, number) => number))
      return { kind, order, size: random.whole(1, Math.max(1, Math.floor(members / 2))) }
    }
    case "transfer":
      return { kind, target: anyMember() }
    case "replace":
    case "flood":
    case "fill":
      return { kind, target: target() }
  }
}

export function roundText({ faults, holdMs, restMs, idleForMs }: Round): string {
  return `${idleForMs === undefined ? "" : "while idle: "}${faults.map(faultText).join("; ")} for ${(holdMs / 1000).toFixed(1)} s, then ${(restMs / 1000).toFixed(1)} s pause`
}

function faultText(fault: Fault): string {
  const name = (target: Target) => (target === "leader" ? "the leader" : `member ${target + 1}`)
  const directions = { in: "receives nothing", out: "sends nothing", both: "neither sends nor receives" }
  switch (fault.kind) {
    case "kill":
    case "pause":
      return `${fault.kind} ${fault.targets.map(name).join(" and ")}`
    case "kill-all":
      return "kill all members"
    case "cut":
      return `${name(fault.target)} ${directions[fault.direction]}, from or to ${fault.others} others`
    case "isolate":
      return `${name(fault.target)} ${directions[fault.direction]}`
    case "split": {
      const numbers = fault.order.map((number) => number + 1)
      return `split ${numbers.slice(0, fault.size).join(" ")} from ${numbers.slice(fault.size).join(" ")}`
    }
    case "transfer":
      return `transfer leadership to ${name(fault.target)}`
    case "replace":
      return `replace ${name(fault.target)}`
    case "flood":
      return `kill ${name(fault.target)} and write until the log is compacted`
    case "fill":
      return `fill the disk of ${name(fault.target)}`
    case "starve":
      return `starve ${name(fault.target)} of ${fault.resource}`
  }
}
