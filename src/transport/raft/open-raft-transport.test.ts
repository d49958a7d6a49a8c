import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { systemClock, systemRandom } from "../../linux/system-clock.ts"
import { message } from "../../raft/message.ts"
import { openRaftTransport } from "./open-raft-transport.ts"

test("a snapshot for a non-member is reported as lost asynchronously, other messages are not", async () => {
  const reported: number[] = []
  const transport = openRaftTransport({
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
  const confState = { voters: [1], votersOutgoing: [], learners: [2], learnersNext: [], autoLeave: false }
  const snapshot = { index: 5, term: 1, confState, data: new Uint8Array() }
  transport.send([
    { ...message("MsgApp", 3), from: 1 },
    { ...message("MsgSnap", 2, { snapshot }), from: 1 },
  ])
  expect(reported).toEqual([])
  await Promise.resolve()
  expect(reported).toEqual([2])
  transport.close()
})
