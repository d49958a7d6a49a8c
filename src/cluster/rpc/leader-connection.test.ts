import { afterEach, beforeEach, expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import type { LeaderLink } from "../../store/forwarding/leader-route.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import { LeaderConnection } from "./leader-connection.ts"
import { FakeReplication } from "../servers/replication-fake.ts"

const [SELF, B, C] = ["a", "b", "c"].map((digit) => digit.repeat(64)) as [string, string, string]

let replication: FakeReplication
let link: LeaderLink
/** The addresses of all connection attempts. */
let dialled: string[]
let connections: (PeerConnection & { closed: boolean; end(): void })[]
/** How each server that accepts no connection responds, by address: "refuses" or "forbids". */
let answers: Record<string, string>

function connection(nodeId: string, address: string) {
  const onClose: (() => void)[] = []
  const made = {
    remote: { address, identity: { nodeId, name: address, role: "server" as const } },
    closed: false,
    call: async () => null,
    subscribe: () => ({ close: () => {} }),
    close: () => made.end(),
    onClose: (callback: () => void) => void onClose.push(callback),
    end: () => {
      made.closed = true
      for (const callback of onClose.splice(0)) callback()
    },
  }
  connections.push(made as never)
  return made as unknown as PeerConnection
}

function lead(nodeId: string | null): void {
  replication.leader = nodeId
  replication.notify()
}

async function gets(): Promise<string> {
  try {
    return (await link.connection()).remote.identity.nodeId[0]!
  } catch (error) {
    return (error as OvlError).code
  }
}

beforeEach(() => {
  dialled = []
  connections = []
  answers = {}
  replication = new FakeReplication(SELF)
  link = new LeaderConnection({
    replication,
    connect: async (nodeId) => {
      const address = `${nodeId[0]}:1`
      dialled.push(address)
      if (answers[address] === "refuses") throw new OvlError("peer_refused", "refused")
      if (answers[address] === "forbids") throw new OvlError("not_member", "no")
      return connection(nodeId, address)
    },
    clock: systemClock,
    log: silentLog,
  })
})
afterEach(() => link.close())

test("connects to the leader in advance, once, and again to the next leader", async () => {
  expect(await gets()).toBe("no_leader")
  lead(B)
  expect(await Promise.all([gets(), gets(), gets()])).toEqual(["b", "b", "b"])
  lead(null)
  expect(await gets()).toBe("no_leader")
  lead(B)
  expect(await gets()).toBe("b")
  lead(C)
  expect(await gets()).toBe("c")
  expect(dialled).toEqual(["b:1", "c:1"])
  expect(connections[1]!.closed).toBe(false)
})

test("a broken connection is replaced", async () => {
  lead(B)
  await gets()
  connections[0]!.end()
  expect(await gets()).toBe("b")
  expect(dialled).toEqual(["b:1", "b:1"])
})

test("a leader that does not answer is unreachable, and its refusal is passed on", async () => {
  answers["b:1"] = "refuses"
  lead(B)
  expect(await gets()).toBe("leader_unreachable")
  answers["b:1"] = "forbids"
  expect(await gets()).toBe("not_member")
})

test("close leaves no connection open", async () => {
  lead(B)
  await gets()
  link.close()
  expect(connections[0]!.closed).toBe(true)
  expect(await gets()).toBe("no_leader")
})
