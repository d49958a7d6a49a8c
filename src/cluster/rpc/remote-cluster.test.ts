import { expect, test } from "bun:test"
import { SERVER_CALL_BUDGET_MS } from "../../base/limits.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import { remoteCluster } from "./remote-cluster.ts"

test("a call that is sent late, because this process was blocked, still has time for its answer", async () => {
  let now = 0
  const clock = { now: () => now, monotonic: () => now, after: () => () => {} }
  const timeouts: (number | undefined)[] = []
  const call: PeerConnection["call"] = async (_method, _params, options) => {
    timeouts.push(options?.timeoutMs)
    return { revision: 1 }
  }
  const cluster = remoteCluster({ clock, connection: () => ({ call }) as PeerConnection })
  await cluster.removeEndpoints([])
  const late = cluster.removeEndpoints([])
  now += 2 * SERVER_CALL_BUDGET_MS
  await late
  expect(timeouts).toEqual([SERVER_CALL_BUDGET_MS, 500])
})
