/** TCP throughput through ovl and through an equal hand-built path: one iperf3 stream over each, alternating. */
import type { Background, Machine } from "../../test/support/machine.ts"
import type { Row } from "./benchmark.ts"
import { median, medianRatio } from "./statistics.ts"

/** Many short runs, so that disturbances affect both paths. */
const ROUNDS = 15
const SECONDS = 1
/** Default port of iperf3. */
export const IPERF_PORT = 5201

/** Source and destination of a stream. */
export interface Path {
  sender: Machine
  /** Namespace of the sender on its machine; null for the machine itself. */
  netns: string | null
  to: string
  port: number
}

export function startReceiver(machine: Machine, netns: string): Background {
  return machine.start(`ip netns exec ${netns} iperf3 --server --forceflush --port ${IPERF_PORT}`)
}

/** Gbit/s of both paths, a pair for each round. */
export function inPairs(ovl: Path, byHand: Path): [number, number][] {
  const pairs: [number, number][] = []
  for (let round = 0; round < ROUNDS; round++) {
    // Alternates which path goes first.
    const [one, other] = round % 2 === 0 ? [ovl, byHand] : [byHand, ovl]
    const [first, second] = [gigabits(one), gigabits(other)]
    pairs.push(round % 2 === 0 ? [first, second] : [second, first])
  }
  return pairs
}

/** Measured by the receiver. */
export function gigabits({ sender, netns, to, port }: Path): number {
  const inside = netns === null ? "" : `ip netns exec ${netns} `
  const command = `${inside}iperf3 --client ${to} --port ${port} --time ${SECONDS} --json`
  const { end } = sender.json<{ end: { sum_received: { bits_per_second: number } } }>(command)
  return end.sum_received.bits_per_second / 1e9
}

/** `beside` names the reference, such as `a DNAT rule`; the goal is `goalShare` of its throughput. */
export function throughputRow(what: string, beside: string, pairs: [number, number][], goalShare: number): Row {
  const [ovl, byHand] = [median(pairs.map(([one]) => one)), median(pairs.map(([, other]) => other))]
  const share = medianRatio(pairs)
  return {
    what: `${what}, one stream`,
    ovl: rateText(ovl),
    reference: `${rateText(byHand)}, ${beside} by hand`,
    comparison: share.toFixed(2),
    goal: `at least ${goalShare}`,
    reached: share >= goalShare,
    figures: { ovlGbitPerSecond: ovl, referenceGbitPerSecond: byHand, share },
  }
}

function rateText(gbitPerSecond: number): string {
  return gbitPerSecond < 1 ? `${Math.round(gbitPerSecond * 1_000)} Mbit/s` : `${gbitPerSecond.toFixed(1)} Gbit/s`
}
