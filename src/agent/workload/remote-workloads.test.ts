import { afterEach, beforeEach, expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { ClusterState, type Change } from "../../model/cluster-state.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { TaskRequest, WorkloadAction } from "../../model/workloads/workload-task.ts"
import { nodeRecord } from "../../overlay/fixture.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { RemoteWorkloads } from "./remote-workloads.ts"
import { ABANDONED_MS, type Perform, ServedTasks, TASKS_PER_TENANT_MAX } from "./served-tasks.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const STOP: WorkloadAction = { verb: "stop", graceMs: 60_000 }
const FOLLOW: WorkloadAction = { verb: "logs", follow: true }
const NODES: Record<string, Partial<NodeRecord>> = {
  server: { role: "server" },
  client: {},
  laptop: { tenants: ["acme"] },
  down: {},
}

let clock: ManualClock
let ticking: ReturnType<typeof setInterval>
let clusterState: ClusterState
let served: ServedTasks
let perform: Perform
/** Whether the answer to the request of this number gets lost. */
let isLost: (count: number) => boolean
let sent: number

function setNodes(nodes: typeof NODES): void {
  const changes = Object.entries(nodes).flatMap(([id, fields]): Change[] => [
    {
      type: "node",
      id,
      value: nodeRecord(id, "192.168.1.51", { name: id, role: "client", ...fields }),
    },
    { type: "alive", id, value: id === "down" ? null : true },
  ])
  clusterState.apply({ revision: clusterState.revision + 1, snapshot: true, changes })
}

/** Answers a request as a fake node. Its listing has a workload of each tenant, under a forged node name. */
async function resultOf(nodeId: string, name: string, params: unknown) {
  if (nodeId === "down") return { failure: "it is down" }
  if (name === "workloads") return { answer: ["acme", "blue"].map((tenant) => ({ tenant, node: "forged" })) }
  const answer = await served.answer(params as TaskRequest, "server")
  return isLost(++sent) ? { failure: "it does not answer" } : { answer }
}

function remoteOf(nodeId = "server"): RemoteWorkloads {
  const call = async (ids: string[], name: string, params: unknown) =>
    new Map(await Promise.all(ids.map(async (id) => [id, await resultOf(id, name, params)] as const)))
  const random = { bytes: (length: number) => crypto.getRandomValues(new Uint8Array(length)) }
  return new RemoteWorkloads({ nodeId, clusterState, clock, random, requests: { call } as Pick<NodeRequests, "call"> })
}

function run(action: WorkloadAction, { on = "client", tenant = "acme", signal = new AbortController().signal } = {}) {
  return remoteOf().perform(
    clusterState.get("nodes", on),
    { tenant, name: "web", action, caller: { who: "socket" } },
    signal,
  )
}

const follow = () => run(FOLLOW) as Promise<ReadableStream<Uint8Array>>
const errorOf = (work: Promise<unknown>) =>
  work.then(
    () => expect.unreachable(),
    (error: OvlError) => error,
  )
const restart = () => new ServedTasks((task, request) => perform(task, request), clock)

beforeEach(() => {
  clock = new ManualClock()
  ticking = setInterval(() => clock.advance(500), 0)
  clusterState = new ClusterState()
  setNodes(NODES)
  served = restart()
  isLost = () => false
  sent = 0
})
afterEach(() => clearInterval(ticking))

test("a change that outlasts many requests runs once, also when its first answer is lost", async () => {
  let started = 0
  let isDone = false
  perform = async () => {
    started++
    await new Promise<void>((resolve) => clock.after(60_000, resolve))
    isDone = true
    return []
  }
  isLost = (count) => count % 3 === 1
  await run(STOP)
  expect([started, isDone]).toEqual([1, true])
})

test("output arrives once and in order, whichever answers are lost", async () => {
  const pieces = ["one\n", "two\n", "\u00ff\n", "four"]
  for (const every of [2, 3]) {
    perform = async () =>
      new ReadableStream({
        start(stream) {
          for (const [at, piece] of pieces.entries()) clock.after(at * 3_000, () => stream.enqueue(Buffer.from(piece)))
          clock.after(20_000, () => stream.close())
        },
      })
    isLost = (count) => count % every === 1
    expect(await new Response(await follow()).text()).toBe(pieces.join(""))
  }
})

test("the node's error keeps its code and kind, and its hint works on the caller's node", async () => {
  perform = () => Promise.reject(new OvlError("workload_running", "it is running", { hint: "try `ovl stop web`" }))
  expect(await errorOf(run({ verb: "rm", force: false }))).toMatchObject({
    code: "workload_running",
    exitStatus: 4,
    message: "node client: it is running",
    hint: "try `ovl stop --node client web`",
  })
})

test("a change whose node falls silent or restarts has an unknown outcome, and is not started again", async () => {
  let started = 0
  perform = () => new Promise(() => started++)
  isLost = (count) => count > 1
  expect((await errorOf(run(STOP))).code).toBe("outcome_unknown")
  isLost = () => {
    served = restart()
    return false
  }
  expect([(await errorOf(run(STOP))).code, started]).toEqual(["outcome_unknown", 2])
})

test("output whose node falls silent fails, and does not look complete", async () => {
  perform = async () => new ReadableStream()
  isLost = (count) => count > 2
  expect((await errorOf((await follow()).getReader().read())).code).toBe("workload_node_silent")
})

test("the node ends the output when the caller leaves, or nobody asks any more", async () => {
  for (const leave of [(caller: AbortController) => caller.abort(), () => clock.advance(ABANDONED_MS)]) {
    const cancelled = Promise.withResolvers<string>()
    perform = async () => new ReadableStream({ cancel: () => cancelled.resolve("cancelled") })
    const caller = new AbortController()
    await run(FOLLOW, { signal: caller.signal })
    leave(caller)
    await nextTurn()
    expect(Bun.peek(cancelled.promise)).toBe("cancelled")
  }
})

test("a tenant's followers do not use up the tasks of another, nor keep its workloads from being stopped", async () => {
  perform = async () => new ReadableStream()
  await Promise.all(Array.from({ length: TASKS_PER_TENANT_MAX }, () => run(FOLLOW)))
  expect((await errorOf(run(FOLLOW))).code).toBe("workload_tasks_busy")
  expect(await run(FOLLOW, { tenant: "blue" })).toBeInstanceOf(ReadableStream)
  perform = async () => []
  expect(await run(STOP)).toEqual([])
})

test("nothing is sent to a node that is down or of other tenants, nor from a limited one", async () => {
  expect((await errorOf(run(STOP, { on: "down" }))).message).toBe("no answer from node down: it is down")
  expect((await errorOf(run(STOP, { on: "laptop", tenant: "blue" }))).code).toBe("workload_not_found")
  expect((await errorOf(remoteOf("laptop").list("acme"))).code).toBe("node_limited")
  expect(sent).toBe(0)
})

test("a list has of each node only the tenant's workloads that it may run, and names silent nodes", async () => {
  const listed = async (tenant: string) => {
    const { workloads, problems } = await remoteOf().list(tenant)
    expect(problems.map(({ message }) => message)).toEqual(["the workloads of node down are not known: it is down"])
    return workloads.map((each) => `${each.tenant}@${each.node}`)
  }
  setNodes({ client: {}, laptop: NODES.laptop!, down: {} })
  expect(await listed("blue")).toEqual(["blue@client"])
  expect(await listed("*")).toEqual(["acme@client", "blue@client", "acme@laptop"])
})
