/** Features of the memory transport beyond the contract: simulated network failures. */
import { expect, mock, test } from "bun:test"
import { type MemoryCredentials, MemoryNetwork } from "./memory-network.ts"
import type { PeerHandler } from "../peer.ts"
import { staysPending, until } from "../../../test/support/wait.ts"

const CLUSTER = { clusterId: "cluster-a", recoveryEpoch: 0 }
const of = (nodeId: string, role: "server" | "client"): MemoryCredentials => ({
  identity: { nodeId, name: `swarm-${nodeId}`, role },
  signedBy: "ours",
  trusts: "ours",
})

async function pair(network: MemoryNetwork, seen: string[]) {
  const handler: PeerHandler = {
    call: async (_method, params) => params,
    subscribe: (_method, params, _context, publisher) => {
      for (let i = 0; i < (params as number); i++) publisher.send(i)
      publisher.end()
    },
    disconnected: (peer) => seen.push(`${peer.name} disconnected`),
  }
  await network.listen({ host: "10.0.0.1", port: 8300, cluster: CLUSTER, handler, credentials: of("1", "server") })
  return network.connect({ address: "10.0.0.1:8300", expect: CLUSTER, credentials: of("2", "client") })
}

test("both sides notice a broken connection", async () => {
  const network = new MemoryNetwork()
  const seen: string[] = []
  const connection = await pair(network, seen)
  const gone = new Promise((resolve) => connection.onClose((error) => resolve(error?.code)))
  network.cut("2")
  expect(await gone).toBe("peer_closed")
  await until(() => seen.length > 0)
  expect(seen).toEqual(["swarm-2 disconnected"])
})

test("frozen data are delivered in order after the thaw", async () => {
  const network = new MemoryNetwork()
  const connection = await pair(network, [])
  network.freeze("2")
  const answers = Promise.all([1, 2, 3].map((n) => connection.call("echo", n)))
  await staysPending(answers, 5)
  network.thaw("2")
  expect(await answers).toEqual([1, 2, 3])
})

test("shuffled deliveries keep the order of each connection", async () => {
  let waiting: (() => void)[] = []
  // This schedule runs the waiting deliveries in reverse order, which is the worst reordering possible.
  const network = new MemoryNetwork({
    schedule: (callback) => {
      if (waiting.length === 0) {
        setImmediate(() => {
          const now = waiting.reverse()
          waiting = []
          for (const run of now) run()
        })
      }
      waiting.push(callback)
    },
  })
  const connection = await pair(network, [])
  const got: unknown[] = []
  await new Promise((resolve) => connection.subscribe("count", 500, (message) => got.push(message), resolve))
  expect(got).toEqual(Array.from({ length: 500 }, (_, i) => i))
})

test("a server whose store closes while it dials gets that error from the attempt", async () => {
  const network = new MemoryNetwork()
  await pair(network, [])
  const recoveries = mock((): [] => {
    throw new Error("store is closed")
  }).mockReturnValueOnce([])
  const cluster = { ...CLUSTER, witness: { recoveries, hasLeader: () => false, met: () => {} } }
  const dialling = network.connect({ address: "10.0.0.1:8300", expect: cluster, credentials: of("3", "server") })
  await expect(dialling).rejects.toThrow("store is closed")
  expect(recoveries).toHaveBeenCalledTimes(2)
})
