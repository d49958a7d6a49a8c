import { expect, test } from "bun:test"
import { FLOW_RETENTION_MS, FLOWS_MAX } from "./flow.ts"
import { FlowHistory } from "./history.ts"

test("beyond the bound, the clients with the most flows lose their oldest, in small steps", () => {
  const now = 2 * FLOW_RETENTION_MS
  const flowsOf = (name: string, count: number, last: number) =>
    Array.from({ length: count }, (_, port) => {
      const ends = { from: `workload ${name}`, to: "workload db", family: 4, protocol: "tcp" } as const
      return { ...ends, port, verdict: "refused" as const, connections: 1, last: last - port }
    })
  const [scans, others] = [
    [...flowsOf("a", FLOWS_MAX, now), ...flowsOf("b", 5_000, now)],
    [...flowsOf("web", 2, now - 60_000), ...flowsOf("expired", 1, 0)],
  ]
  const history = new FlowHistory({ began: 0, isLate: false, rows: [...scans, ...others] })
  expect(Array.from(history.trim(now)).length).toBeGreaterThan(FLOWS_MAX)
  const kept = Map.groupBy(history.saved().rows, ({ from }) => from)
  expect(Array.from(kept, ([from, rows]) => `${from} ${rows.length}`)).toEqual([
    "workload a 4095",
    "workload b 4095",
    "workload web 2",
  ])
  expect(history.losses).toEqual({ refused: now - 4_095 })
})

test("a renamed workload keeps its flows, as client and as server", () => {
  const history = new FlowHistory({ began: 0, isLate: false })
  const name = (workload: string) =>
    history.setOwner({ id: "e", party: `workload ${workload}`, addresses: ["10.0.0.2"], from: 0 }, 0)
  const count = (source: string, destination: string, connections: number) => {
    const kind = { family: 4, protocol: "tcp", port: 80, verdict: "allowed" } as const
    history.count({ key: source, source, destination, connections, ageMs: 0, ...kind }, 1_000)
  }
  name("old")
  count("10.0.0.2", "10.0.0.3", 1)
  count("10.0.0.3", "10.0.0.2", 1)
  name("new")
  count("10.0.0.2", "10.0.0.3", 2)
  expect(history.saved().rows.map(({ from, to, connections }) => [from, to, connections])).toEqual([
    ["workload new", "address 10.0.0.3", 2],
    ["address 10.0.0.3", "workload new", 1],
  ])
})
