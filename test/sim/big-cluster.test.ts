/** The short form of `make big-cluster`. Tasks take no processor time in it, so a busy machine changes nothing. */
import { expect, test } from "bun:test"
import { runSimulation } from "../big-cluster/run.ts"
import { PACER_TURN_MS } from "../../src/cluster/stream/stream-pacer.ts"

const SIZE = { nodes: 300, agents: 2, networks: 30, networksPerNode: 2, endpoints: 900, attachesPerSecond: 10 }

test("a cluster of 300 nodes converges after attaches, waves of reboots and the loss of its leader", async () => {
  const { faults, attaches, newNetworkMs, waves, failover } = await runSimulation({ ...SIZE, isTimed: false })
  expect(faults).toEqual({ elections: 0, falseFailures: 0, failedAttaches: 0, snapshots: 0, wrongKernels: 0 })
  for (const ms of [attaches.worstMs, newNetworkMs, waves.worstAttachMs, waves.settledMs, failover.settledMs])
    expect(ms).toBeFinite()
  // In simulated time: an endpoint does not wait for a turn of the pacer, nor for the real event loop.
  expect(attaches.medianMs).toBeLessThan(PACER_TURN_MS)
  // Without pacing, the leader writes twice to each of its third of the nodes for every attach.
  expect(attaches.load.writes).toBeLessThan((2 * SIZE.attachesPerSecond * SIZE.nodes) / 3)
}, 600_000)
