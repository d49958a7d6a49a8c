import { expect, test } from "bun:test"
import { asOvlError } from "../../base/errors.ts"
import type { NodeView } from "../../model/nodes/node.ts"
import type { RaftView } from "../../model/store/raft.ts"
import { type Action, checkRestart, inOrder, planHost } from "./plan.ts"
import type { Inspection } from "./protocol.ts"

const NODE = { id: "n", name: "web", role: "client", state: "alive", version: "0.9.0" } as NodeView
const HOST: Inspection = {
  name: "web",
  nodeId: "n",
  clusterId: "c",
  version: "0.9.0",
  isPackaged: false,
  hasService: true,
  isRunning: true,
}
const EMPTY = { nodeId: null, clusterId: null, version: null, isRunning: false }

function orCode<Result>(decide: () => Result): Result | string {
  try {
    return decide()
  } catch (error) {
    return asOvlError(error).code
  }
}

test.each<[string, string, Partial<Inspection>, string]>([
  ["a new host", "join", { ...EMPTY, name: "db" }, "0.9.0"],
  ["a new host with a node's name", "name_taken", { ...EMPTY, name: "WEB" }, "0.9.0"],
  ["a node of this version", "none", {}, "0.9.0"],
  ["a stopped node", "start", { isRunning: false }, "0.9.0"],
  ["an older node", "upgrade", {}, "0.10.0"],
  ["an older daemon whose program was replaced", "upgrade", { version: "0.10.0" }, "0.10.0"],
  ["an older package", "package", { isPackaged: true }, "0.10.0"],
  ["an older daemon that was started by hand", "host_in_use", { hasService: false }, "0.10.0"],
  ["a newer node", "executable_older", {}, "0.9.0-rc.1"],
  ["a newer program without a node", "executable_older", { ...EMPTY, name: "db", version: "1.0.0" }, "0.9.0"],
  ["a removed node", "host_in_use", { nodeId: "gone" }, "0.9.0"],
  ["another cluster's host without its disk", "host_in_use", { ...EMPTY, name: "db", clusterId: "other" }, "0.9.0"],
])("%s: %s", (_what, outcome, host, version) => {
  const goal = { clusterId: "c", nodes: [NODE], version, asServer: false }
  expect(orCode(() => planHost({ ...HOST, ...host }, goal).action)).toBe(outcome)
})

test.each<[string, string, { own: string; others: string[]; goal?: string; host?: Partial<Inspection> }]>([
  ["an upgrade beside a member of 0.5.0", "nodes_too_old", { own: "0.6.0", others: ["0.5.0"] }],
  ["a new host beside one", "nodes_too_old", { own: "0.6.0", others: ["0.5.0"], host: { ...EMPTY, name: "db" } }],
  ["an upgrade to 0.6.0 beside one", "upgrade", { own: "0.5.0", others: ["0.5.0"], goal: "0.6.0" }],
  ["the only member of 0.5.0", "upgrade", { own: "0.5.0", others: ["0.6.0"] }],
  ["an upgrade that has begun", "upgrade", { own: "0.5.0", others: ["0.5.0", "0.7.0"] }],
  ["an executable of 0.5.0", "executable_older", { own: "0.4.0", others: [], goal: "0.5.0" }],
])("%s: %s", (_what, outcome, { own, others, goal = "0.7.0", host }) => {
  const failed = others.map((version, at) => ({
    ...NODE,
    id: `o${at}`,
    name: `o${at}`,
    state: "failed" as const,
    version,
  }))
  const cluster = { clusterId: "c", nodes: [{ ...NODE, version: own }, ...failed], version: goal, asServer: false }
  expect(orCode(() => planHost({ ...HOST, version: own, ...host }, cluster).action)).toBe(outcome)
})

test("failed and upgraded nodes come first, the leader is upgraded last, and new hosts join after that", () => {
  const host = (name: string, action: Action, node: Partial<NodeView> | null) => ({
    name,
    action,
    node: node && { ...NODE, ...node },
    isDown: node?.state === "failed",
  })
  const hosts = [
    host("failed", "upgrade", { role: "server", state: "failed" }),
    host("upgraded", "none", { role: "server" }),
    host("client", "upgrade", {}),
    host("follower", "upgrade", { role: "server" }),
    host("leader", "upgrade", { role: "server" }),
    host("new", "join", null),
  ]
  expect(inOrder(hosts.toReversed(), "leader")).toEqual(hosts)
})

test.each([
  ["alive alive", "embedded", "allowed"],
  ["alive alive failed", "embedded", "quorum_would_be_lost"],
  ["failed alive alive", "embedded", "allowed"],
  ["alive alive alive alive failed", "embedded", "allowed"],
  ["alive alive failed", "etcd", "allowed"],
  ["alive failed", "etcd", "quorum_would_be_lost"],
])("a restart of the first of the servers %s, with the store %s: %s", (states, store, outcome) => {
  const servers = states.split(" ").map((state, at) => ({ id: `s${at}`, role: "voter", state }))
  const view = { servers, ...(store === "etcd" && { store }) } as RaftView
  expect(orCode(() => checkRestart(view, "s0")) ?? "allowed").toBe(outcome)
})
