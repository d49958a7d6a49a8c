import { beforeEach, expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { nodeRecord } from "../../overlay/fixture.ts"
import { ServerMovedNotifier, NOTIFY_INTERVAL_MS, NOTIFICATIONS_AT_ONCE_MAX } from "./server-moved-notifier.ts"
import { nextTurn } from "../../../test/support/wait.ts"

let clock: ManualClock
let leads: boolean
let notified: string[]
let ends: (() => void)[]
let nodes: Map<string, NodeRecord>
let alive: Set<string>
let notifier: ServerMovedNotifier

beforeEach(() => {
  clock = new ManualClock()
  leads = true
  notified = []
  ends = []
  nodes = new Map()
  alive = new Set()
})

function start(clients: number): void {
  for (let i = 0; i < clients; i++) nodes.set(`c${i}`, { ...nodeRecord(`c${i}`, `10.0.0.${i}`), role: "client" })
  nodes.set("s", { ...nodeRecord("s", "10.0.1.1"), role: "server" })
  notifier = new ServerMovedNotifier({
    clusterState: { nodes, alive },
    isLeader: () => leads,
    port: 8300,
    clock,
    notify: (address, port) => {
      notified.push(`${address}:${port}`)
      return new Promise((resolve) => ends.push(resolve))
    },
  })
}

async function turn(): Promise<string[]> {
  notified = []
  for (const end of ends.splice(0)) end()
  await nextTurn()
  clock.advance(NOTIFY_INTERVAL_MS)
  return notified
}

test("the leader notifies clients without heartbeats repeatedly", async () => {
  start(3)
  alive.add("c1")
  expect(await turn()).toEqual(["10.0.0.0:8300", "10.0.0.2:8300"])
  alive.add("c0")
  expect(await turn()).toEqual(["10.0.0.2:8300"])
  leads = false
  expect(await turn()).toEqual([])
  leads = true
  nodes.set("c2", { ...nodes.get("c2")!, state: "left" })
  expect(await turn()).toEqual([])
  notifier.close()
  expect(clock.timers).toBe(0)
})

test("notifies all clients after a move, one notification per client at a time", async () => {
  start(3)
  for (const id of nodes.keys()) alive.add(id)
  notifier.moved()
  notifier.moved()
  expect(notified).toEqual(["10.0.0.0:8300", "10.0.0.1:8300", "10.0.0.2:8300"])
})

test("the number of concurrent notifications is limited, and all clients take turns", async () => {
  const clients = NOTIFICATIONS_AT_ONCE_MAX + 10
  start(clients)
  const reached = new Set([...(await turn()), ...(await turn())])
  expect(reached.size).toBe(clients)
  expect(notified).toHaveLength(NOTIFICATIONS_AT_ONCE_MAX)
})
