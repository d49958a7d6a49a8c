/** Accuracy and cost of a lab's faults between two workloads on two nodes, each beside the same path without the fault. */
import { ovlCommand } from "../test/support/cluster.ts"
import { scratchDirectory, TestHost } from "../test/support/host.ts"
import { median } from "../test/support/statistics.ts"
import type { Benchmark, Row } from "./benchmark.ts"

const PINGS = 100
const PACKETS = 5_000
const TCP_SECONDS = 2
const TIMEOUT_MS = 60_000
const PAIR = "namespace_01 namespace_03"
const SENDER = "lab exec swarm-01 ovl exec namespace_01"
const NO_FAULT = "no fault"

async function run(): Promise<Row[]> {
  const scratch = scratchDirectory()
  const machine = await TestHost.start("bench")
  const ovl = (line: string) => machine.run([...ovlCommand(), ...line.split(" ")], { timeoutMs: TIMEOUT_MS })
  try {
    machine.run(`mount --bind ${scratch.path} /var/lib`)
    ovl("lab up -q")
    ovl("lab exec swarm-02 ovl exec namespace_03 iperf3 --server --daemon")
    const rows = measure(ovl)
    ovl("lab down")
    return rows
  } finally {
    await machine.close()
    scratch.remove()
  }
}

function measure(ovl: (line: string) => string): Row[] {
  const roundTrips = (options: string) =>
    [...ovl(`${SENDER} ping ${options} namespace_03`).matchAll(/time=([\d.]+)/g)].map(([, ms]) => Number(ms))
  const oneWayMs = () => median(roundTrips(`-n -c${PINGS} -i0.01`)) / 2
  const lostPercent = () => 100 - (100 * roundTrips(`-n -c${PACKETS} -i0.001 -W1`).length) / PACKETS
  const megabits = () =>
    JSON.parse(ovl(`${SENDER} iperf3 -c namespace_03 -t ${TCP_SECONDS} --json`)).end.sum_received.bits_per_second / 1e6
  const row = (what: string, unit: Row["unit"], options: string, figure: () => number): Row => {
    const reference = { name: NO_FAULT, value: figure(), isContext: true }
    ovl(`lab link set ${PAIR} ${options}`)
    const value = figure()
    const hasNetem = ovl(`lab exec outside pgrep -fa ovl`).includes("__relay") === false
    ovl("lab heal")
    return {
      what: `\`lab link set ${options}\` by ${hasNetem ? "netem" : "the delay process"}: ${what}`,
      unit,
      ovl: value,
      reference,
    }
  }
  return [
    row(`half a round trip, median of ${PINGS}`, "ms", "--delay 20ms", oneWayMs),
    row("lost packets of 5,000", "%", "--loss 10% --one-way", lostPercent),
    row(`TCP, one stream for ${TCP_SECONDS} s`, "Mbit/s", "--delay 1ms", megabits),
  ]
}

export const faults: Benchmark = { name: "faults", summary: "delay, loss and throughput of a lab's faults", run }
