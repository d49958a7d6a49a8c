/** The short form of `make big-cluster`. Tasks take no processor time in it, so a busy machine changes nothing. */
import { expect, test } from "bun:test"
import { failuresOf } from "../big-cluster/results.ts"
import { runSimulation } from "../big-cluster/run.ts"
import { LEASE_GRACE_MS } from "../../src/cluster/nodes/lease-grace.ts"
import { PACER_TURN_MS } from "../../src/cluster/stream/stream-pacer.ts"
import { NODE_LEASE_TTL_MS } from "../../src/cluster/limits.ts"

const SIZE = { nodes: 300, agents: 2, networks: 30, networksPerNode: 2, endpoints: 900, attachesPerSecond: 10 }

test.each([
  ["as it is", undefined],
  ["working as a big one", 100],
])(
  "a cluster of 300 nodes, %s, converges after attaches, waves of reboots and the loss of its leader",
  async (_, bigAboveClients) => {
    const results = await runSimulation({ ...SIZE, isTimed: false, lost: "leader", bigAboveClients })
    const { attaches, failover } = results
    expect(failuresOf(results)).toEqual([])
    // In simulated time: an endpoint does not wait for a turn of the pacer, nor for the real event loop.
    expect(attaches.medianMs).toBeLessThan(PACER_TURN_MS)
    // Without pacing, the leader writes twice to each of its third of the nodes for every attach.
    expect(attaches.load.writes).toBeLessThan((2 * SIZE.attachesPerSecond * SIZE.nodes) / 3)
    expect(failover.failureNoticedMs > NODE_LEASE_TTL_MS + LEASE_GRACE_MS).toBe(bigAboveClients !== undefined)

    const overloaded = { ...results, newNetworkMs: Infinity, faults: { ...results.faults, falseFailures: 2 } }
    expect(failuresOf(overloaded)).toEqual([
      "a new network, until all nodes have it: failed or timed out",
      "running nodes taken for failed: 2",
    ])
  },
  600_000,
)
