import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { OvlError } from "../../base/errors.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import type { Identity } from "../host/identity.ts"
import { NodeAnnouncement, requireOnlyInstance } from "./node-announcement.ts"

const OWN = "a".repeat(64)
const NO_REQUESTS = { probes: [], pings: [], captures: [], queries: [] }
const runningElsewhere = new OvlError("node_running_elsewhere", "node n2: runs at 10.0.0.2")

const announcement = () =>
  new NodeAnnouncement({ nodeId: OWN, address: "10.0.0.3", bootId: "boot", random: systemRandom })

/** A connection to the node `nodeId` that answers every call with `answer`. */
function connection(nodeId: string, answer: () => unknown, calls: string[] = []): PeerConnection {
  return {
    remote: { identity: { nodeId } },
    call: async (method: string) => {
      calls.push(method)
      return answer()
    },
    close: () => {},
  } as unknown as PeerConnection
}

const fail = (error: OvlError) => () => {
  throw error
}

test("an accepted instance is not announced again; a refusal is final", async () => {
  const one = announcement()
  const calls: string[] = []
  const good = connection("s", () => NO_REQUESTS, calls)
  await Promise.all([one.announceOver(good), one.announceOver(good)])
  expect(calls.length).toBe(1)
  await one.announceOver(connection("s", fail(runningElsewhere)))
  const two = announcement()
  await expect(two.announceOver(connection("s", fail(runningElsewhere)))).rejects.toThrow("runs at 10.0.0.2")
  await expect(two.refused).rejects.toThrow("runs at 10.0.0.2")
})

const identity = {
  nodeId: OWN,
  name: "n1",
  address: "10.0.0.1",
  servers: ["10.0.0.1:8300", "10.0.0.2:8300"],
} as Identity

function start(address: string, peers: Record<string, PeerConnection>) {
  const dialled: string[] = []
  const done = requireOnlyInstance({
    identity,
    address,
    announcement: announcement(),
    kernel: { hostFacts: () => ({ addresses: [{ device: "eth0", address: `${address}/24` }] }) as never },
    clock: new ManualClock(),
    connect: async ({ address: to }) => {
      dialled.push(to)
      const peer = peers[to]
      if (!peer) throw new OvlError("peer_refused", "connection refused")
      return peer
    },
  })
  return { done, dialled }
}

test("a copied server finds the original at its address, or through another server", async () => {
  const original = { "10.0.0.1:8300": connection(OWN, () => NO_REQUESTS) }
  await expect(start("10.0.0.3", original).done).rejects.toThrow("runs at 10.0.0.1; the machine at 10.0.0.3 has a copy")
  const other = { "10.0.0.2:8300": connection("b".repeat(64), fail(runningElsewhere)) }
  await expect(start("10.0.0.3", other).done).rejects.toThrow("runs at 10.0.0.2")
})

test("a server starts if no other instance answers, and sends no request if its address is unchanged", async () => {
  await start("10.0.0.3", {}).done
  const { done, dialled } = start("10.0.0.1", {})
  await done
  expect(dialled).toEqual([])
})

test.each([
  [["peer_timeout"], "answered", 2],
  [["peer_timeout", "peer_timeout"], "peer_timeout", 2],
  [["no_server"], "answered", 2],
  [["no_leader"], "no_leader", 1],
] as const)("a heartbeat that meets %j ends as %s after %d calls", async (codes, outcome, count) => {
  let calls = 0
  const announceNode = async () => {
    const code = codes[calls++]
    if (code) throw new OvlError(code, "call")
    return NO_REQUESTS
  }
  const sent = announcement().heartbeat({ announceNode })
  const ended = await sent.then(
    () => "answered",
    ({ code }) => code,
  )
  expect([ended, calls]).toEqual([outcome, count])
})
