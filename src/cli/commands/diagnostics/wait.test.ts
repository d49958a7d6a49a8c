import { expect, test } from "bun:test"
import { OvlError } from "../../../base/errors.ts"
import type { StatusView } from "../../../model/nodes/node.ts"
import type { FakeWorld } from "../../testing.ts"
import { ovl } from "../../testing.ts"
import { ENDPOINT, line, NODE, RED, STATUS, WORKLOAD } from "../fixtures.ts"
import { until } from "../../../../test/support/wait.ts"

const notFound = (what: "endpoint" | "network" | "node" | "service" | "workload") => () => {
  throw new OvlError(`${what}_not_found`, `no ${what}`)
}

/** Returns a fake daemon that sends no events. The fake `sleep` returns at once, so a wait times out at once. */
function silent(client: FakeWorld["client"]): FakeWorld {
  return {
    client: {
      events: async function* ({ signal }: { signal: AbortSignal }) {
        await new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve()))
      },
      ...client,
    },
  }
}

test("all conditions, with the present state", async () => {
  const exited = { ...WORKLOAD, name: "job", status: "exited", exitCode: 3 }
  const members = [
    { name: "a", health: "passing", output: "" },
    { name: "b.red", health: "critical", output: "refused" },
  ]
  const world = silent({
    status: async () => STATUS,
    "list nodes": async () => [NODE, { ...NODE, state: "failed" }],
    "get nodes": async (name: string) => (name === "swarm-01" ? NODE : notFound("node")()),
    "get networks": async (name: string) => (name === "red" ? RED : notFound("network")()),
    "get endpoints": async (name: string) => (name === "ns1" ? ENDPOINT : notFound("endpoint")()),
    workloads: async () => [WORKLOAD, exited],
    "get services": async (name: string) => (name === "web" ? { network: "red", members } : notFound("service")()),
  })
  for (const [condition, now] of [
    ["leader", "swarm-01 is the leader"],
    ["healthy", "health is ok"],
    ["in-sync", "the kernel of swarm-01 is in sync"],
    ["nodes=1", "1 of 2 nodes are alive"],
    ["node=swarm-01", "node swarm-01 is alive"],
    ["node=swarm-09:gone", "there is no node swarm-09"],
    ["network=red", "there is a network red"],
    ["network=blue:gone", "there is no network blue"],
    ["endpoint=ns1:up", "endpoint ns1 is up"],
    ["endpoint=ns2:gone", "there is no endpoint ns2"],
    ["workload=WEB:running", "workload WEB is running"],
    ["workload=none:gone", "there is no workload none on the node that was asked"],
    ["service=web", "1 of 2 members of service web are passing"],
    ["service=db:gone", "there is no service db"],
    ["member=web/A", "member A of service web is passing"],
    ["member=web/b:critical", "member b of service web is critical: refused"],
    ["member=web/c:gone", "service web has no member c"],
    // A service that is defined by containers' labels is removed with its last member.
    ["member=db/a:gone", "there is no service db"],
  ])
    expect([condition, await ovl(["wait", "--for", condition!], world)]).toEqual([
      condition!,
      { status: 0, stdout: "", stderr: `${now}\n` },
    ])
  members.shift()
  for (const unmet of ["member=web/b", "member=db/a", "service=db", "service=web"])
    expect((await ovl(["wait", "--for", unmet], world)).status, unmet).toBe(1)
  expect(await ovl(line("wait --for workload=job:exited"), world)).toEqual({ status: 0, stdout: "3\n", stderr: "" })
  expect(JSON.parse((await ovl(line("wait --json --for workload=job:exited,leader"), world)).stdout)).toEqual([
    { condition: "workload=job:exited", met: true, now: "workload job has ended, exit status 3", exitCode: 3 },
    { condition: "leader", met: true, now: "swarm-01 is the leader" },
  ])
})

test("timeout: exit 1 with the present state", async () => {
  const world = silent({
    status: async () => ({ ...STATUS, cluster: { ...STATUS.cluster, leader: null } }),
    "get nodes": async () => ({ ...NODE, state: "failed" }),
    workloads: async () => [WORKLOAD],
  })
  const outcome = await ovl(line("wait --for leader --for in-sync --for node=swarm-02 --timeout 5s"), world)
  expect([outcome.status, outcome.stderr.split("\n")[0]]).toEqual([
    1,
    "ovl: wait for leader, node=swarm-02: timed out after 5s: there is no leader; node swarm-02 is failed",
  ])
  expect((await ovl(line("wait --for workload=web"), world)).stderr).toContain("workload web is running")
})

test("a workload between two starts is neither running nor exited", async () => {
  const world = silent({ workloads: async () => [{ ...WORKLOAD, pid: null, restarting: true }] })
  for (const state of ["running", "exited"]) {
    const { status, stderr } = await ovl(line(`wait --for workload=web:${state}`), world)
    expect([status, stderr]).toEqual([1, expect.stringContaining("workload web is restarting")])
  }
})

test("each event causes a new check", async () => {
  let leader: string | null = null
  let polls = 0
  const client = {
    status: async (): Promise<StatusView> => {
      polls++
      return { ...STATUS, cluster: { ...STATUS.cluster, leader } }
    },
    events: async function* ({ signal }: { signal: AbortSignal }) {
      await until(() => polls > 0)
      yield {}
      await until(() => polls > 1)
      leader = "swarm-02"
      yield {}
      await new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve()))
    },
  }
  const sleep = () => new Promise<void>(() => {})
  expect(await ovl(line("wait --for leader"), { client, sleep })).toEqual({
    status: 0,
    stdout: "",
    stderr: "swarm-02 is the leader\n",
  })
  expect(polls).toBe(3)
})

test("no daemon until the timeout: exit 6", async () => {
  const gone = () => Promise.reject(new OvlError("no_daemon", "connection refused"))
  const outcome = await ovl(line("wait --for leader"), silent({ status: gone }))
  expect([outcome.status, outcome.stderr]).toEqual([
    6,
    "ovl: wait for leader: timed out after 30s: connection refused\n",
  ])
})

test("a daemon that never answers: exit 6 after the timeout", async () => {
  const world = silent({ status: () => new Promise<StatusView>(() => {}) })
  const outcome = await ovl(line("wait --for leader --timeout 1ms"), world)
  expect([outcome.status, outcome.stderr.split("\n")[0]]).toEqual([
    6,
    "ovl: wait for leader: timed out after 1ms: the daemon does not answer",
  ])
})

test("unknown and incomplete conditions: exit 2 with the list", async () => {
  for (const [condition, code] of [
    ["lead", "condition_unknown"],
    ["toString", "condition_unknown"],
    ["leader=x", "condition_invalid"],
    ["nodes", "condition_invalid"],
    ["nodes=0", "condition_invalid"],
    ["nodes=3:alive", "condition_invalid"],
    ["node=", "condition_invalid"],
    ["node=x:up", "condition_invalid"],
    ["endpoint=x:up:up", "condition_invalid"],
  ] as const) {
    const { status, stderr } = await ovl(["wait", "--for", condition, "--json"])
    expect([condition, status, JSON.parse(stderr).error.code]).toEqual([condition, 2, code])
  }
  const unknown = await ovl(line("wait --for frob"))
  expect(unknown.stderr).toContain(
    "hint: one of leader, healthy, in-sync, nodes=N, node=NAME[:alive|failed|left|gone],",
  )
  expect((await ovl(["wait"])).stderr).toStartWith("ovl: wait: --for is missing\nhint: name one of leader,")
})
