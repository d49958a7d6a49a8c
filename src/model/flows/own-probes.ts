/**
 * Keeps the packets that ovl sends in a workload's place out of the flows: those of `ping`, `trace` and `lab verify`.
 * The kernel counts them like any others, so each is announced before it is sent. A mark in the packet would also let a
 * workload hide its own connections.
 */
import { type FlowRow, splitFlowEnd } from "./flow.ts"

/** The time for which a probe is remembered after its end. It exceeds the interval between readings of the kernel. */
export const PROBES_KEPT_MS = 120_000
/** The error of a packet's time, and the time for which a probe's last packets may trail it. */
const SLACK_MS = { before: 1_000, after: 2_000 }

/** One connection or lookup. Times are in milliseconds since the epoch. */
export interface Probe extends Pick<FlowRow, "protocol" | "port"> {
  workload: string
  /** An address, or the `dns:` selector of a lookup. */
  to: string
  time: number
  durationMs: number
}

export class OwnProbes {
  /** The probes by `keyOf`, each with the recordings that have discounted it. */
  readonly #probes = new Map<string, { probe: Probe; counted: WeakSet<object> }[]>()
  #prunedAt = 0

  /** `ofLab` returns the probes that `lab verify` has announced since the last call. */
  constructor(private readonly ofLab: () => Probe[] = () => []) {}

  announce(probe: Probe): void {
    if (Math.abs(probe.time - this.#prunedAt) > PROBES_KEPT_MS) this.#prune(probe.time)
    this.#probes.getOrInsert(keyOf(probe), []).push({ probe, counted: new WeakSet() })
  }

  /** Call before `discount`, after the packets have been sent. */
  catchUp(): void {
    for (const probe of this.ofLab()) this.announce(probe)
  }

  /** Returns the row without the connections of probes to `to`, or null if it has no others. */
  discount(row: FlowRow, to: string, recording: { began: number }): FlowRow | null {
    const all = this.#probes.get(keyOf({ ...row, workload: splitFlowEnd(row.from)[1], to }))
    if (!all) return row
    const sent = all.filter(({ probe }) => probe.time - SLACK_MS.before <= row.last)
    const uncounted = sent.filter(({ probe, counted }) => endOf(probe) >= recording.began && !counted.has(recording))
    for (const { counted } of uncounted.slice(0, row.connections)) counted.add(recording)
    const connections = Math.max(0, row.connections - uncounted.length)
    const isLast = sent.some(({ probe }) => row.last <= endOf(probe) + SLACK_MS.after)
    return connections === 0 && isLast ? null : { ...row, connections }
  }

  #prune(now: number): void {
    this.#prunedAt = now
    for (const [key, all] of this.#probes) {
      const kept = all.filter(({ probe }) => endOf(probe) + PROBES_KEPT_MS > now)
      if (kept.length > 0) this.#probes.set(key, kept)
      else this.#probes.delete(key)
    }
  }
}

function endOf({ time, durationMs }: Probe): number {
  return time + durationMs
}

function keyOf({ workload, to, protocol, port }: Omit<Probe, "time" | "durationMs">): string {
  return `${workload} ${to} ${protocol} ${port}`
}
