import { beforeEach, expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { ConnectOptions, PeerConnection } from "../../transport/peer.ts"
import { ServerConnector } from "./server-connector.ts"

async function settle(): Promise<void> {
  for (let n = 0; n < 10; n++) await Promise.resolve()
}

async function turn(ms: number): Promise<void> {
  clock.advance(ms)
  await settle()
}

/** Behaviour of each server; those not listed never answer. */
type Manner = "accepts" | "refuses" | "forbids"

let clock: ManualClock
let dialled: string[]
let manners: Record<string, Manner>
let epochs: number[]
let closed: string[]
let epoch: number
const ends = new Map<string, (error?: OvlError) => void>()

beforeEach(() => {
  clock = new ManualClock()
  dialled = []
  manners = {}
  epochs = []
  closed = []
  epoch = 0
})

function connect({ address }: ConnectOptions): Promise<PeerConnection> {
  dialled.push(address)
  const manner = manners[address]
  if (manner === "refuses") return Promise.reject(new OvlError("peer_refused", "refused", { kind: "unavailable" }))
  if (manner === "forbids") return Promise.reject(new OvlError("not_member", "no member", { kind: "forbidden" }))
  if (manner !== "accepts") return new Promise(() => {})
  const identity = { nodeId: address, name: address, role: "server" }
  return Promise.resolve({
    remote: { address, identity, cluster: { clusterId: "c", recoveryEpoch: epoch } },
    onClose: (callback: () => void) => ends.set(address, callback),
    close: () => closed.push(address),
  } as unknown as PeerConnection)
}

function link(servers: string[], start = 0): ServerConnector {
  return new ServerConnector({
    servers: () => servers,
    credentials: { cert: "", key: "", ca: "" },
    expect: () => ({ clusterId: "c", recoveryEpoch: epochs.at(-1) ?? 0 }),
    onEpoch: (epoch) => epochs.push(epoch),
    start,
    clock,
    log: silentLog,
    connect,
  })
}

const address = async (connection: Promise<PeerConnection>) => (await connection).remote.address

test("tries a candidate address and switches to a server that answers there", async () => {
  manners = { "a:1": "accepts", "b:1": "forbids", "c:1": "accepts" }
  const one = link(["a:1"])
  await one.connection()
  one.tryAddresses(["b:1"])
  await settle()
  expect([(await one.connection()).remote.address, closed]).toEqual(["a:1", []])
  // Neither a failed candidate nor the connected server is tried again at once.
  one.tryAddresses(["b:1"])
  one.tryAddresses(["c:1", "c:2"])
  await settle()
  expect([(await one.connection()).remote.address, closed]).toEqual(["c:1", ["a:1"]])
  one.tryAddresses(["c:1"])
  await settle()
  expect(dialled).toEqual(["a:1", "b:1", "c:1"])
  one.close()
  one.tryAddresses(["a:1"])
  await settle()
  expect(dialled).toHaveLength(3)
})

test("a candidate that answers after close is disconnected", async () => {
  manners = { "b:1": "accepts" }
  const one = link(["a:1"])
  one.tryAddresses(["b:1"])
  one.close()
  await settle()
  expect([dialled, closed]).toEqual([["b:1"], ["b:1"]])
})

test("each client starts at its own server and continues with the next after a refusal", async () => {
  manners = { a: "refuses", b: "refuses", c: "accepts" }
  expect(await address(link(["a", "b", "c"], 4).connection())).toBe("c")
  expect(dialled).toEqual(["b", "c"])
})

test("the clients of a lost server move to all other servers", async () => {
  manners = { a: "refuses", b: "accepts", c: "accepts" }
  const moved: string[] = []
  for (let start = 0; start < 192; start += 3) moved.push(await address(link(["a", "b", "c"], start).connection()))
  expect(moved.filter((server) => server === "b").length).toBe(moved.length / 2)
})

test("a slow server is not waited for alone, and is closed if it answers late", async () => {
  manners = { b: "accepts" }
  const connector = link(["a", "b"]).connection()
  await turn(249)
  expect(dialled).toEqual(["a"])
  await turn(1)
  expect(await address(connector)).toBe("b")
})

test("without an answer every caller is refused in time, and at once for a moment afterwards", async () => {
  const connector = link(["a", "b"])
  const first = connector.connection().catch((error: OvlError) => error.code)
  await turn(2_000)
  expect(await first).toBe("no_server")
  expect(await connector.connection().catch((error: OvlError) => error.code)).toBe("no_server")
  expect(dialled).toEqual(["a", "b"])
  await turn(200)
  manners = { a: "accepts" }
  expect(await address(connector.connection())).toBe("a")
})

test("a refusal is reported only if no other server accepts the client", async () => {
  manners = { a: "forbids", b: "refuses" }
  const connector = link(["a", "b"])
  expect(await connector.connection().catch((error: OvlError) => error.code)).toBe("not_member")
  await turn(200)
  manners = { a: "forbids", b: "accepts" }
  expect(await address(connector.connection())).toBe("b")
})

test("a broken connection is replaced, by another server if needed", async () => {
  manners = { a: "accepts", b: "accepts" }
  const connector = link(["a", "b"])
  expect(await address(connector.connection())).toBe("a")
  manners.a = "refuses"
  ends.get("a")?.()
  expect(connector.connected).toBe(false)
  expect(await address(connector.connection())).toBe("b")
})

test("a server without a leader is replaced if another one answers, but not repeatedly", async () => {
  manners = { a: "accepts", b: "refuses" }
  const connector = link(["a", "b"])
  const first = await connector.connection()
  connector.switchServer(first)
  await settle()
  expect([await address(connector.connection()), closed]).toEqual(["a", []])
  manners.b = "accepts"
  connector.switchServer(first)
  await settle()
  expect(await address(connector.connection())).toBe("a")
  await turn(2_000)
  connector.switchServer(first)
  await settle()
  expect([await address(connector.connection()), closed]).toEqual(["b", ["a"]])
})

test("reports a later recovery epoch", async () => {
  manners = { a: "accepts" }
  epoch = 3
  await link(["a"]).connection()
  expect(epochs).toEqual([3])
})
