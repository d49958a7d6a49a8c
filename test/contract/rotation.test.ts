/** A rotation of the authority in which an answer is lost, or the store goes back in time as in `ovl raft recover`. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import type { Identity } from "../../src/agent/host/identity.ts"
import { RotationFollower } from "../../src/agent/servers/rotation-follower.ts"
import { silentLog } from "../../src/base/log.ts"
import { nodeRecords } from "../../src/cluster/nodes/node-records.ts"
import { clusterAuthority } from "../../src/cluster/nodes/tokens.ts"
import { put, readRecord, remove } from "../../src/cluster/records.ts"
import { ROTATION_ID } from "../../src/model/nodes/authority.ts"
import { recordKey } from "../../src/model/resources.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { createKeyAndRequest } from "../../src/transport/tls/certificates.ts"
import { openFixture } from "./api-fixture.ts"
import { type Harness, joinRequest, localHarness, outcome, SERVER_ID, turn } from "./cluster-harness.ts"
import { becomesTrue, until, WAIT_TIMEOUT_MS } from "../support/wait.ts"
import { announcementOf } from "../support/heartbeat.ts"

const VERSION = "0.7.0"
const OLD_KEY = "1".repeat(64)
const NEW_KEY = "2".repeat(64)

let h: Harness

beforeEach(async () => {
  h = await localHarness(async (clock) => openMemoryStore({ clock }))
  const nodes = [...nodeRecords(h.store).values()]
  await h.store.transact({
    operations: nodes.map((node) => put(recordKey("nodes", node.id), { ...node, version: VERSION })),
  })
  for (const { id } of nodes) await h.local.reportKey({ nodeId: id, key: OLD_KEY, round: null })
})
afterEach(() => h.close())

const rotation = () => readRecord(h.store, "rotations", ROTATION_ID)

async function begin(without: string[]): Promise<void> {
  const begun = h.local.rotateAuthority({ without, dryRun: false })
  await turn()
  for (const nodeId of [SERVER_ID, h.otherNode]) await h.local.announceNode(announcementOf({ id: nodeId }))
  await begun
}

/** Returns when the step has ended. */
async function confirm(nodeIds: string[], key: string): Promise<void> {
  const { round } = rotation()!
  for (const nodeId of nodeIds) await h.local.reportKey({ nodeId, key, round })
  await until(() => {
    h.clock.advance(50)
    return rotation()?.round !== round
  })
}

test("a node that was left out can repeat its join until it has reported its new key", async () => {
  await begin([h.otherNode])
  for (const key of [OLD_KEY, OLD_KEY, NEW_KEY]) await confirm([SERVER_ID], key)
  const joinAgain = async () => h.local.join(await joinRequest(h.local, { nodeId: h.otherNode, version: VERSION }))
  await joinAgain()
  expect((await joinAgain()).node.id).toBe(h.otherNode)
  await h.local.reportKey({ nodeId: h.otherNode, key: NEW_KEY, round: null })
  expect(await outcome(joinAgain())).toContain("not_member")
})

test("a node that was left out cannot return with a token that allows less than it may do", async () => {
  await begin([h.otherNode])
  for (const key of [OLD_KEY, OLD_KEY, NEW_KEY]) await confirm([SERVER_ID], key)
  const { token } = await h.local.createToken({ tenants: ["default"] })
  const request = await joinRequest(h.local, { nodeId: h.otherNode, version: VERSION, token })
  expect(await outcome(h.local.join(request))).toMatch(/^forbidden token_role.*allows less than node swarm-02/)
})

test("a node that is a step ahead of the store confirms with its new key, but not in the first step", async () => {
  await begin([])
  const early = h.local.reportKey({ nodeId: h.otherNode, key: NEW_KEY, round: rotation()!.round })
  expect(await outcome(early)).toContain("node_key_differs")
  await confirm([SERVER_ID, h.otherNode], OLD_KEY)
  await confirm([SERVER_ID, h.otherNode], NEW_KEY)
  expect(rotation()?.step).toBe("use")
})

test("a node that has seen the end confirms the last step, and goes on trusting the new authority", async () => {
  const nodeId = h.otherNode
  await begin([])
  await confirm([SERVER_ID, nodeId], OLD_KEY)
  await confirm([SERVER_ID, nodeId], OLD_KEY)
  const { keyPem, csrPem } = await createKeyAndRequest({ nodeId, name: "swarm-02" })
  const identity = { nodeId, keyPem, ...(await h.local.renewCertificate({ nodeId, csrPem })) } as Identity
  expect(identity.caPem).not.toBe(clusterAuthority(h.store).certPem)
  const dataDir = mkdtempSync(join(tmpdir(), "ovl-rotation-"))
  const follower = new RotationFollower({
    identity,
    dataDir,
    clusterState: h.local.storedClusterState(),
    cluster: h.local,
    clock: h.clock,
    log: silentLog,
    useCredentials: async () => {},
    recheckConnections: () => {},
  })
  try {
    follower.start()
    await confirm([SERVER_ID], NEW_KEY)
    // With the new authority as the old one, it would accept only the servers' former keys.
    expect(identity.rotation).toBeUndefined()
  } finally {
    follower.close()
    rmSync(dataDir, { recursive: true })
  }
})

test("the request fails if the store loses the rotation", async () => {
  const { node, store, client, close } = await openFixture({ version: VERSION })
  await node.cluster.reportKey({ nodeId: node.id, key: OLD_KEY, round: null })
  const result = outcome(client.rotateAuthority())
  const hasBegun = async () => {
    await node.cluster.announceNode(announcementOf(node))
    return Boolean(readRecord(store, "rotations", ROTATION_ID))
  }
  expect(await becomesTrue(hasBegun, WAIT_TIMEOUT_MS, 10), "the rotation has begun").toBe(true)
  await store.transact({ operations: [remove(recordKey("rotations", ROTATION_ID))] })
  expect(await result.finally(close)).toContain("rotation_unfinished: the authority is not replaced")
})
