/**
 * The parameters of one simulation, drawn from its seed: number of servers, kinds and rates of faults, limits. Each simulation
 * has only some of the faults, so that faults which mask each other also occur alone (swarm testing, Groce et al. 2012).
 */
import type { SeededRandom } from "../support/seeded-random.ts"
import type { Bounds } from "./tuning.ts"

/** All `...Ms` are means in simulated milliseconds, 0 means never; rates are from 0 to 1. */
export interface Plan {
  /** Voters at the beginning. */
  voters: number
  /** Events before the faults stop. */
  events: number
  network: NetworkPlan
  process: ProcessPlan
  disk: DiskPlan
  members: MembersPlan
  clients: ClientsPlan
  bounds: Bounds
}

export interface NetworkPlan {
  delayMs: number
  lossRate: number
  duplicateRate: number
  /** Messages in flight on one path; further ones are lost. */
  pathMax: number
  partitionEveryMs: number
  partitionMs: number
  /** Share of partitions that cut one direction only. */
  asymmetricRate: number
  clogEveryMs: number
  clogMs: number
  /** Periods in which some paths drop one type of message. */
  filterEveryMs: number
  filterMs: number
  /** Old messages delivered again, also those sent before a restart. */
  staleEveryMs: number
}

export interface ProcessPlan {
  crashEveryMs: number
  downMs: number
  pauseEveryMs: number
  pauseMs: number
  /** All servers crash at once. */
  blackoutEveryMs: number
  /** Largest deviation of a server's tick length, as a share. */
  drift: number
  /** Additional delay of all messages to a slow server. */
  slowMs: number
  /** Share of starts with a release that knows no slow heartbeats, so that restarts are upgrades and downgrades. */
  olderRate: number
}

export interface DiskPlan {
  writeMs: number
  /** Share of writes that stall. */
  stallRate: number
  stallMs: number
  /** Between two failed writes of the whole cluster. */
  failEveryMs: number
  fullEveryMs: number
}

export interface MembersPlan {
  changeEveryMs: number
  /** Between two clients that become servers. */
  promoteEveryMs: number
  wipeEveryMs: number
  transferEveryMs: number
  /** Share of snapshot transfers that fail. */
  breakRate: number
  snapshotMs: number
}

export interface ClientsPlan {
  count: number
  pauseMs: number
  keys: number
  /** After which the outcome of an operation is unknown to its client. */
  timeoutMs: number
  readRate: number
  /** Additional clients that only read, often, and mostly from one server. */
  readers: number
  /** No client writes in every second period of this length, so that faults also hit an idle cluster. */
  lullMs: number
}

const NEVER = 0

export function drawPlan(random: SeededRandom, events: number | undefined): Plan {
  const sometimes = (rate: number, low: number, high: number) =>
    random.happens(rate) ? Math.round(random.between(low, high)) : NEVER
  const voters = random.pick([1, 1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 5])
  // Drawn in any case, so that `events` changes nothing else of the plan.
  const planned = random.pick([3_000, 6_000, 6_000, 12_000])
  const ofPromotions = random.fork("promotions")
  const ofIdling = random.fork("idling")
  const idles = ofIdling.happens(0.35)
  return {
    voters,
    events: events ?? planned,
    network: {
      delayMs: random.pick([0.5, 2, 5, 20, 60]),
      lossRate: random.happens(0.5) ? random.between(0, 0.3) : 0,
      duplicateRate: random.happens(0.4) ? random.between(0, 0.5) : 0,
      pathMax: random.pick([4, 16, 200]),
      partitionEveryMs: sometimes(0.6, 1_000, 8_000),
      partitionMs: random.between(200, 3_000),
      asymmetricRate: random.pick([0, 0.5, 1]),
      clogEveryMs: sometimes(0.3, 1_000, 8_000),
      clogMs: random.between(50, 5_000),
      filterEveryMs: sometimes(0.4, 1_000, 8_000),
      filterMs: random.between(200, 3_000),
      staleEveryMs: sometimes(0.5, 50, 1_000),
    },
    process: {
      crashEveryMs: sometimes(0.7, 300, 6_000),
      downMs: random.pick([5, 100, 1_000, 5_000]),
      pauseEveryMs: sometimes(0.4, 1_000, 8_000),
      pauseMs: random.between(50, 4_000),
      blackoutEveryMs: sometimes(0.2, 3_000, 15_000),
      drift: random.happens(0.4) ? random.between(0, 0.5) : 0,
      slowMs: sometimes(0.3, 5, 150),
      olderRate: ofIdling.pick([0, 0, 0.3]),
    },
    disk: {
      writeMs: random.pick([0, 0.3, 2, 10, 40]),
      stallRate: random.happens(0.4) ? random.between(0, 0.1) : 0,
      stallMs: random.between(50, 1_000),
      failEveryMs: sometimes(0.3, 2_000, 15_000),
      fullEveryMs: sometimes(0.25, 1_000, 8_000),
    },
    members: {
      // A single voter mostly gets further members, as every real cluster does.
      changeEveryMs: voters === 1 ? sometimes(0.7, 200, 1_000) : sometimes(0.5, 300, 5_000),
      promoteEveryMs: ofPromotions.happens(0.25) ? Math.round(ofPromotions.between(500, 4_000)) : NEVER,
      wipeEveryMs: sometimes(0.25, 3_000, 20_000),
      transferEveryMs: sometimes(0.4, 500, 6_000),
      breakRate: random.pick([0, 0.2, 0.7]),
      snapshotMs: random.pick([5, 100, 800]),
    },
    clients: {
      count: random.pick([1, 3, 6, 12]),
      pauseMs: random.pick([2, 20, 100, 400]),
      keys: random.pick([1, 3, 8]),
      timeoutMs: random.pick([500, 5_000]),
      readRate: random.pick([0.1, 0.4, 0.8]),
      readers: random.happens(0.3) ? 3 : 0,
      lullMs: idles ? ofIdling.pick([2_000, 6_000]) : NEVER,
    },
    bounds: {
      DELETE_SLICE_KEYS: random.pick([1, 2, 1_000]),
      COMMIT_BATCH_MAX_COMMANDS: random.pick([1, 4, 256]),
      RAFT_APPEND_MAX_BYTES: random.pick([0, 200, 1_048_576]),
      RAFT_INFLIGHT_MAX_MESSAGES: random.pick([1, 3, 64]),
      RAFT_INFLIGHT_MAX_BYTES: random.pick([300, 4_194_304, 4_194_304]),
      APPLY_MAX_BYTES: random.pick([100, 16_777_216]),
      RAFT_UNCOMMITTED_MAX_BYTES: random.pick([1_000, 16_777_216]),
      RAFT_READS_MAX: random.pick([3, 16_384]),
      MEMTABLE_MAX_ROWS: random.pick([5, 50, 4_096]),
      MEMTABLE_FLUSH_TICKS: random.pick([1, 10, 50]),
      RAFT_LOG_MAX_ENTRIES: random.pick([10, 40, 200]),
      RAFT_LOG_KEPT_ENTRIES: random.pick([0, 5, 10]),
      RAFT_COMPACT_SLICE_ENTRIES: random.pick([3, 512]),
      RAFT_SNAPSHOTS_MAX: random.pick([1, 4]),
      RAFT_SNAPSHOT_IDLE_TICKS: random.pick([20, 200]),
      // 0: without write-ahead.ts, which slows a simulation.
      WRITE_AHEAD_BYTES: random.pick([0, 0, 0, 0, 12_288, 65_536]),
      RAFT_SLOW_AFTER_TICKS: ofIdling.pick([2, 10, 60]),
    },
  }
}

/** Faults that can be switched off, to see whether a failure depends on them. */
export const FAULTS = [
  "network.lossRate",
  "network.duplicateRate",
  "network.partitionEveryMs",
  "network.clogEveryMs",
  "network.filterEveryMs",
  "network.staleEveryMs",
  "process.crashEveryMs",
  "process.pauseEveryMs",
  "process.blackoutEveryMs",
  "process.drift",
  "process.slowMs",
  "process.olderRate",
  "disk.writeMs",
  "disk.stallRate",
  "disk.failEveryMs",
  "disk.fullEveryMs",
  "members.changeEveryMs",
  "members.promoteEveryMs",
  "members.wipeEveryMs",
  "members.transferEveryMs",
  "members.breakRate",
] as const

/** Throws for an unknown name. */
export function switchOff(plan: Plan, faults: readonly string[]): void {
  for (const fault of faults) {
    if (!FAULTS.some((known) => known === fault)) throw new Error(`unknown fault ${fault}`)
    const [group, field] = fault.split(".") as ["network", "lossRate"]
    plan[group][field] = NEVER
  }
}
