import { beforeEach, expect, spyOn, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { ADMINISTRATORS } from "../../base/shares.ts"
import { RequestBroker } from "../../cluster/requests/adapter.ts"
import { REQUESTS_WAIT_MS } from "../../cluster/requests/methods.ts"
import { QUERY_ROUNDS, REQUEST_WAITERS_MAX } from "../../cluster/requests/rounds.ts"
import { ClusterState, type Change } from "../../model/cluster-state.ts"
import { nodeRecord } from "../../overlay/fixture.ts"
import { NodeRequests } from "./node-requests.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const NODE_IDS = ["a", "b", "down"]
const PART = { networkIds: ["red"], endpointIds: [], filter: null, outer: false, snaplen: 64 }
const TOKEN = "0".repeat(16)

let clock: ManualClock
let broker: RequestBroker
let a: NodeRequests
let b: NodeRequests

function start(nodeId: string, cluster = broker.calls): NodeRequests {
  const changes = NODE_IDS.flatMap((id): Change[] => [
    { type: "node", id, value: nodeRecord(id, "192.168.1.51", { name: id }) },
    { type: "alive", id, value: id === "down" ? null : true },
  ])
  const clusterState = new ClusterState()
  clusterState.apply({ revision: 1, snapshot: true, changes })
  const random = { bytes: (length: number) => crypto.getRandomValues(new Uint8Array(length)) }
  return new NodeRequests({ nodeId, clusterState, cluster, clock, random, log: silentLog })
}

beforeEach(() => {
  clock = new ManualClock()
  broker = new RequestBroker(clock)
  ;[a, b] = [start("a"), start("b")]
  b.poll()
})

test("each node has its own result; one that is down is not asked", async () => {
  a.handle("finishTrace", async () => [])
  b.handle("finishTrace", (token, { requester }) => Promise.reject(new Error(`no trace ${token} of ${requester}`)))
  const results = a.call(["a", "b", "down"], "finishTrace", TOKEN)
  expect(broker.pendingFor("down").queries).toEqual([])
  expect(Object.fromEntries(await results)).toEqual({
    a: { answer: [] },
    b: { failure: `no trace ${TOKEN} of a` },
    down: { failure: "it is down" },
  })
})

test("a node without the handler says so", async () => {
  expect((await a.call(["b"], "kernel", "red")).get("b")).toEqual({ failure: "its version has no query kernel" })
})

test("a query cannot start a stream", async () => {
  b.handleStream("capture", () => expect.unreachable())
  const query = { asker: "a", round: TOKEN, name: "capture", params: { b: PART }, nodeIds: ["b"], timeoutMs: 1_000 }
  expect((await broker.calls.queryRound(query)).reports[0]?.failure).toBe("its version has no query capture")
})

test("a probe waits for the next heartbeat, and a node that fails reports nothing", async () => {
  let asked = 0
  b.handle("probe", () => Promise.reject(new Error(`deaf ${++asked}`)))
  const results = a.call(["b"], "probe", null)
  await nextTurn()
  expect(asked).toBe(0)
  b.receive(broker.pendingFor("b"))
  await nextTurn()
  clock.advance(4_000)
  expect([asked, (await results).get("b")]).toEqual([1, { failure: "it does not answer" }])
})

test("without a leader a query ends in time, and a ping has the error of its call", async () => {
  const election = Promise.withResolvers<never>()
  const alone = start("a", { ...broker.calls, queryRound: () => election.promise, pingRound: () => election.promise })
  const query = alone.call(["b"], "kernel", "red")
  const ping = alone.call(["b"], "ping", { b: [] })
  clock.advance(4_500)
  expect((await query).get("b")).toEqual({ failure: "the leader cannot be reached", atLeader: true })
  election.reject(new Error("no leader"))
  expect((await ping).get("b")).toEqual({ failure: "no leader", atLeader: true })
})

test("a stream has the bytes of the nodes that take part, and names the others", async () => {
  const killed = Promise.withResolvers<void>()
  b.handleStream("capture", (parts) => ({ output: new Blob(parts.b!.networkIds).stream(), kill: killed.resolve }))
  const { absent, reader } = await a.streamCapture(["b", "down"], { b: PART, down: PART })
  expect([...absent]).toEqual([["down", "it is down"]])
  const over = Promise.withResolvers<void>()
  let text = ""
  const ticking = setInterval(() => clock.advance(20), 0)
  await reader!.pipe(async ({ data, ended }) => {
    text += atob(data)
    if (ended) over.resolve()
  }, over.promise)
  clearInterval(ticking)
  await killed.promise
  expect(text).toBe("red")
})

test("a tenant's requests that hang hold up neither another tenant nor an administrator", async () => {
  broker = new RequestBroker(clock)
  const asker = start("a")
  const target = start("b")
  target.handle("finishTrace", (_token, { share }) => (share === "acme" ? new Promise(() => {}) : Promise.resolve([])))
  target.poll()
  const finish = async (share: string) => (await asker.of(share).call(["b"], "finishTrace", TOKEN)).get("b")
  for (let n = 0; n < QUERY_ROUNDS.perRequesterMax; n++) void finish("acme")
  expect(await finish("acme")).toMatchObject({ atLeader: true })
  expect([await finish("blue"), await finish(ADMINISTRATORS)]).toEqual([{ answer: [] }, { answer: [] }])
})

test("a node whose long poll finds no room at the leader does not poll after each heartbeat", async () => {
  for (let n = 0; n < REQUEST_WAITERS_MAX; n++)
    void broker.calls.awaitOrders({ nodeId: `n${n}`, waitMs: 10 * REQUESTS_WAIT_MS })
  const calls = { ...broker.calls }
  const polls = spyOn(calls, "awaitOrders")
  const node = start("old", calls)
  for (const ms of [0, 3_000, REQUESTS_WAIT_MS - 3_001, 1]) {
    clock.advance(ms)
    node.poll()
    await nextTurn()
  }
  expect(polls).toHaveBeenCalledTimes(2)
})
