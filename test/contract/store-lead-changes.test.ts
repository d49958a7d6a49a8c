/** Results of writes through a follower if the leader changes before, during or after their execution. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import type { SessionSpec } from "../../src/store/store.ts"
import type { ScriptedMember } from "./scripted-consensus.ts"
import { type ScriptedServer, ScriptedServers } from "./scripted-servers.ts"
import { codeOf, put, remove } from "./store-fixture.ts"
import { staysPending, until } from "../support/wait.ts"

let all: ScriptedServers
let a: ScriptedServer
let b: ScriptedServer
let c: ScriptedServer

beforeEach(async () => {
  all = await ScriptedServers.open(3, systemClock)
  const [first, second, third] = all.servers as [ScriptedServer, ScriptedServer, ScriptedServer]
  a = first
  b = second
  c = third
})
afterEach(() => all.close())

const act = (server: ScriptedServer, key: string) => server.store.transact({ operations: [put(key)] })
const keys = ({ engine }: ScriptedMember) => engine.range("").entries.map(({ key }) => key)
const session = (id: string): SessionSpec => ({
  id,
  name: "",
  node: "swarm-01",
  behavior: "release",
  lockDelayMs: 0,
  ttl: "",
  ttlMs: 0,
  checks: ["serfHealth"],
})

describe("a write through a follower", () => {
  test("is visible on the follower when it is acknowledged", async () => {
    b.member.behind = true
    const written = act(b, "k")
    await until(() => keys(a.member).length === 1)
    await staysPending(written, 20)
    b.member.catchUp()
    await written
    expect(keys(b.member)).toEqual(["k"])
  })

  test("is sent to the next leader if the former one refuses it", async () => {
    all.cluster.ending = "refused"
    const written = act(b, "k")
    await until(() => all.cluster.ending === null)
    all.cluster.lead(c.member.nodeId)
    expect((await written).succeeded).toBe(true)
    expect(all.cluster.log.length).toBe(1)
  })

  test("is done locally if this server has become the leader", async () => {
    all.cluster.lead(null)
    const written = act(b, "k")
    await staysPending(written, 10)
    all.cluster.lead(b.member.nodeId)
    expect((await written).revision).toBe(1)
  })

  test("reaches the leader even if this server knows another one", async () => {
    b.member.assumedLeader = c.member.nodeId
    b.member.notify()
    const written = act(b, "k")
    await staysPending(written, 10)
    b.member.assumedLeader = undefined
    b.member.notify()
    expect((await written).succeeded).toBe(true)
  })

  test("is not repeated if it may have been done", async () => {
    for (const ending of ["lost", "done_unknown"] as const) {
      all.cluster.ending = ending
      expect(await codeOf(act(b, ending))).toBe("outcome_unknown")
      all.cluster.ending = ending
      const verbs = [{ verb: "set" as const, key: `kv ${ending}`, value: new Uint8Array(), flags: 0n }]
      expect(await codeOf(b.store.kv(verbs))).toBe("outcome_unknown")
      all.cluster.ending = ending
      expect(await codeOf(b.store.transact({ operations: [remove("x")] }))).toBe("outcome_unknown")
    }
    expect(keys(a.member)).toEqual(["done_unknown", "kv done_unknown"])
  })

  test("ends with outcome_unknown soon after the leader is lost", async () => {
    all.cluster.ending = "never"
    const written = codeOf(act(b, "k"))
    await until(() => all.cluster.ending === null)
    all.cluster.lead(c.member.nodeId)
    expect(await written).toBe("outcome_unknown")
  })

  test("ends with outcome_unknown when the connection breaks", async () => {
    all.cluster.ending = "never"
    const written = codeOf(act(b, "k"))
    await until(() => all.cluster.ending === null)
    all.network.cut(b.member.nodeId)
    expect(await written).toBe("outcome_unknown")
    expect((await act(b, "next")).revision).toBe(2)
  })

  test("fails with no_leader if there is none, without any change", async () => {
    all.cluster.lead(null)
    expect(await codeOf(act(b, "k"))).toBe("no_leader")
    expect(all.cluster.log).toEqual([])
  })

  test("ends with leader_unreachable or no_leader if the leader cannot be reached", async () => {
    await a.listener.close()
    expect(await codeOf(act(b, "k"))).toBe("no_leader")
  })

  test("has the same errors as on the leader", async () => {
    const unknown = { operations: [put("k", "v", { lease: "none" })] }
    expect(await codeOf(b.store.transact(unknown))).toBe("lease_unknown")
    expect(await codeOf(b.store.renewLease("none"))).toBe("lease_unknown")
    expect(await codeOf(b.store.renewSession("none"))).toBe("session_unknown")
  })
})

describe("a request that can safely be repeated", () => {
  test("is repeated until it succeeds", async () => {
    for (const ending of ["lost", "done_unknown"] as const) {
      all.cluster.ending = ending
      expect(await b.store.grantLease(`l ${ending}`, 10_000)).toEqual({ id: `l ${ending}`, ttlMs: 10_000 })
      all.cluster.ending = ending
      expect((await b.store.createSession(session(`s ${ending}`))).id).toBe(`s ${ending}`)
      all.cluster.ending = ending
      await b.store.destroySession(`s ${ending}`)
      all.cluster.ending = ending
      await b.store.revokeLease(`l ${ending}`)
    }
    expect(b.store.sessions()).toEqual([])
    expect((await b.store.createSession(session("mine"))).id).toBe("mine")
    expect(await codeOf(b.store.createSession(session("mine")))).toBe("session_exists")
  })
})

describe("a restore through a follower", () => {
  async function* file(bytes: Uint8Array, between = async () => {}) {
    yield bytes.subarray(0, 100)
    await between()
    yield bytes.subarray(100)
  }
  const saved = async () => {
    for (let n = 0; n < 20; n++) await act(a, `kv/${n}`)
    const chunks: Uint8Array[] = []
    for await (const chunk of a.store.exportSnapshot({ areas: ["kv/"] }).chunks) chunks.push(chunk)
    await a.store.transact({ operations: [{ op: "deletePrefix", prefix: "kv/" }] })
    await until(() => all.servers.every(({ member }) => keys(member).length === 0))
    return Buffer.concat(chunks)
  }

  test("changes the whole cluster", async () => {
    const bytes = await saved()
    const info = await b.store.importSnapshot(file(bytes), { areas: ["kv/"] })
    expect(info.keys).toBe(20)
    await until(() => all.servers.every(({ member }) => keys(member).length === 20))
  })

  test("changes nothing if the leader changes before its end", async () => {
    const bytes = await saved()
    const failing = b.store.importSnapshot(
      file(bytes, async () => all.cluster.lead(c.member.nodeId)),
      { areas: ["kv/"] },
    )
    expect(["leader_changed", "outcome_unknown"]).toContain(await codeOf(failing))
    for (const { member } of all.servers) expect(keys(member)).toEqual([])
  })
})

test("a watch on a follower gets each revision once and in order across changes of the leader", async () => {
  const seen: number[] = []
  b.store.watch(
    "",
    0,
    (batch) => seen.push(batch.revision),
    (error) => seen.push(error.message.length),
  )
  for (let n = 0; n < 30; n++) {
    await act(all.servers[n % 3]!, `k${n}`)
    if (n % 7 === 0) all.cluster.lead(all.servers[(n / 7) % 3]!.member.nodeId)
  }
  await until(() => seen.length >= 30)
  expect(seen).toEqual(Array.from({ length: 30 }, (_, n) => n + 1))
})

test("only servers may forward writes, and only to the leader", async () => {
  const { expect: cluster, network } = all
  const as = (role: "client" | "server") =>
    network.connect({ address: b.address, expect: cluster, credentials: all.credentials("d".repeat(64), "d", role) })
  const client = await as("client")
  expect(await codeOf(client.call("store/destroySession", { id: "x" }))).toBe("forbidden")
  const server = await as("server")
  expect(await codeOf(server.call("store/destroySession", { id: "x" }))).toBe("not_leader")
  all.cluster.lead(b.member.nodeId)
  expect(await codeOf(server.call("store/destroySession", { id: 7 }))).toBe("call_malformed")
  expect(await codeOf(server.call("store/transact", Buffer.from("nonsense")))).toBe("call_malformed")
  expect(await codeOf(server.call("store/destroySession", { id: "x" }))).toBe("ok")
  client.close()
  server.close()
})

describe("verbs that write and read through a follower", () => {
  const value = Uint8Array.from({ length: 524_288 }, (_, at) => at % 251)
  const writeAndRead = (reads: number) =>
    b.store.kv([
      { verb: "set", key: "large", value, flags: 0n },
      ...Array.from({ length: reads }, () => ({ verb: "get" as const, key: "large" })),
    ])

  test("get a result that exceeds a frame", async () => {
    const result = await writeAndRead(33)
    const intact = result.ok && result.results.filter(({ entry }) => Buffer.compare(entry.value, value) === 0)
    expect(intact).toHaveLength(33)
  })
})
