/** TCP throughput through ovl and through an equal hand-built path: one iperf3 stream over each, alternating. */
import type { Background, TestHost } from "../test/support/host.ts"
import type { Row } from "./benchmark.ts"
import { type Pair, pairedRow } from "./rows.ts"
import { inTurn } from "./turns.ts"

/** Many short runs, so that disturbances affect both paths. */
export const IPERF_ROUNDS = { rounds: 11 }
export const IPERF_SECONDS = 1
/** Default port of iperf3. */
export const IPERF_PORT = 5201

/** Source and destination of a stream. */
export interface Path {
  sender: TestHost
  /** Namespace of the sender on its machine; null for the machine itself. */
  netns: string | null
  to: string
  port: number
}

export function startReceiver(machine: TestHost, netns: string): Background {
  return machine.start(`ip netns exec ${netns} iperf3 --server --forceflush --port ${IPERF_PORT}`)
}

/** Gbit/s of both paths, a pair for each round. */
export function inPairs(ovl: Path, reference: Path): Promise<Pair[]> {
  return inTurn(
    IPERF_ROUNDS,
    () => gigabits(ovl),
    () => gigabits(reference),
  )
}

/** Measured by the receiver. */
export function gigabits({ sender, netns, to, port }: Path): number {
  const inside = netns === null ? "" : `ip netns exec ${netns} `
  const command = `${inside}iperf3 --client ${to} --port ${port} --time ${IPERF_SECONDS} --json`
  const { end } = sender.json<{ end: { sum_received: { bits_per_second: number } } }>(command)
  return end.sum_received.bits_per_second / 1e9
}

/** `pairs` are in Gbit/s; `name` is that of the reference. */
export function throughputRow(what: string, name: string, pairs: readonly Pair[]): Row {
  const title = `${what}, one stream for ${IPERF_SECONDS} s`
  if (pairs.flat().some((rate) => rate >= 1)) return pairedRow(title, "Gbit/s", name, pairs)
  const megabits = pairs.map(([ovl, reference]): Pair => [ovl * 1_000, reference * 1_000])
  return pairedRow(title, "Mbit/s", name, megabits)
}
