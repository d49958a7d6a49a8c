import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { systemClock, systemRandom } from "../../linux/runtime/system-clock.ts"
import { RaftTransport } from "./open-raft-transport.ts"

test("a snapshot for a non-member is reported as lost asynchronously, other messages are not", async () => {
  const reported: number[] = []
  const transport = new RaftTransport({
    self: { raftId: 1, nodeId: "one" },
    cluster: { clusterId: "c", recoveryEpoch: 0 },
    connect: () => Promise.reject(new Error("nobody is dialled")),
    onMessage: () => {},
    onUnreachable: (raftId) => void reported.push(raftId),
    onLost: () => {},
    servePiece: () => ({ rows: new Uint8Array(), next: null }),
    clock: systemClock,
    random: systemRandom,
    log: silentLog,
  })
  const configuration = { voters: [1], learners: [2] }
  const snapshot = { index: 5, term: 1, configuration, data: new Uint8Array() }
  transport.send([
    { type: "timeoutNow", from: 1, to: 3, term: 1 },
    { type: "installSnapshot", from: 1, to: 2, term: 1, snapshot },
  ])
  expect(reported).toEqual([])
  await Promise.resolve()
  expect(reported).toEqual([2])
  transport.close()
})
