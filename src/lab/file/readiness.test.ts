import { expect, test } from "bun:test"
import { savedWorkloads } from "../saved-state.ts"
import { inStartOrder } from "../start-order.ts"
import { mistakesOf } from "./fixture.ts"
import { readLabFile } from "./read.ts"

const labWith = (keys: string) => `name: lab
networks: { lan: }
workloads:
  app: { network: lan, after: db }
  db: { network: lan, ${keys} }
  disk: { network: lan }
`
const read = (keys: string) => readLabFile("f", labWith(keys))

test.each([
  ["5432", { kind: "port", port: 5432, protocol: "tcp" }],
  ["53/udp", { kind: "port", port: 53, protocol: "udp" }],
  ["exited", { kind: "exited" }],
  ["curl localhost:80", { kind: "command", command: ["sh", "-c", "curl localhost:80"] }],
  ["[nc, -z, db, 80]", { kind: "command", command: ["nc", "-z", "db", "80"] }],
])("ready: %s is read", (text, condition) => {
  const { ready } = read(`command: x, ready: ${text}, ready-timeout: 2m`).workloads[1]!
  expect<unknown>(ready).toEqual({ condition, timeoutMs: 120_000 })
})

test.each([
  ["command: x, ready: 70000", "a port must be from 1 to 65535"],
  ["command: x, ready: tcp 80", "write `ready: 80`"],
  ["command: x, ready: 'udp:53'", "write `ready: 53/udp`"],
  ["command: x, ready: 'http://db/up'", "write `ready: curl -fsS 'http://db/up'`"],
  ["ready: 80", "nothing listens"],
  ["ready: exited", "nothing exits"],
  ["command: x, ready: exited, restart: always", "keeps it running"],
  ["ready-timeout: 1m", "add `ready`"],
  ["ready: x, ready-timeout: 2h", "at most 1h"],
  ["after: [dsk]", "did you mean disk?"],
  ["after: db", "db waits for itself: db after db"],
  ["after: [disk, app]", "app waits for itself: app after db after app"],
  ["depends_on: [disk]", "after"],
])("%s is refused", (keys, why) => {
  expect(mistakesOf(labWith(keys))).toEqual([expect.stringContaining(why)])
})

test("workloads start after those that they name", () => {
  expect(inStartOrder(read("after: disk").workloads).map(({ name }) => name)).toEqual(["disk", "db", "app"])
})

test("a new `ready` replaces no workload", () => {
  expect(savedWorkloads(read("command: x, ready: 80"))).toEqual(savedWorkloads(read("command: x")))
})
