import { expect, test } from "bun:test"
import type { Identity } from "../../agent/host/identity.ts"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import type { RaftServerView } from "../../model/store/raft.ts"
import type { LocalCluster } from "../../cluster/local-cluster.ts"
import { FakeReplication } from "../../cluster/servers/replication-fake.ts"
import type { RaftPeerState } from "../../transport/raft/raft-transport.ts"
import { openLocalServer } from "./local-server.ts"

const SELF = "a".repeat(64)
const NEAR = "b".repeat(64)
const FAR = "c".repeat(64)

function peer(nodeId: string, connected: boolean, lastError: OvlError | null = null): RaftPeerState {
  return { nodeId, connected, lastError, raftId: 1, address: "", queuedBytes: 0, droppedMessages: 0 }
}

function part(peers: RaftPeerState[], leader: string | null) {
  const replication = new FakeReplication(SELF)
  replication.leader = leader
  const servers = [SELF, NEAR, FAR].map((id) => ({ id, state: "unknown" }) as RaftServerView)
  const cluster = {
    localRaftView: () => ({ source: "s1", leader, term: 1, commit: 1, applied: 1, servers }),
    recoveryPreview: () => ({ recoveryEpoch: 0 }),
  } as LocalCluster
  const identity = { recoveryEpoch: 0 } as Identity
  const rest = { dataDir: "/nowhere", measures: () => [], onEpoch: () => {}, log: silentLog }
  return openLocalServer({ ...rest, identity, cluster, replication, peers: () => peers, replacedError: () => null })
}

test("without a leader, server states follow from the connections", () => {
  const states = (leader: string | null) =>
    part([peer(NEAR, true), peer(FAR, false)], leader)
      .view()
      .servers.map(({ state }) => state)
  expect(states(null)).toEqual(["unknown", "alive", "failed"])
  expect(states(SELF)).toEqual(["unknown", "unknown", "unknown"])
})

test("a server removed by the others does not recover alone", async () => {
  for (const code of ["not_member", "wrong_recovery_epoch"] as const) {
    const refusal = new OvlError(code, "node s1: no")
    const ghost = part([peer(NEAR, false, refusal), peer(FAR, false)], null)
    expect(ghost.refusal()).toBe(refusal)
    await expect(ghost.recover()).rejects.toMatchObject({ code: "superseded", kind: "conflict" })
  }
  const refused = new OvlError("peer_refused", "connecting: refused")
  expect(part([peer(NEAR, false, refused)], null).refusal()).toBe(null)
})
