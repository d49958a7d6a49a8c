import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Params } from "../../cluster/rpc/methods.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { ClusterState, type Change } from "../../model/cluster-state.ts"
import { endpointRecord, NODE_1, networkRecord, nodeRecord, RED } from "../../overlay/fixture.ts"
import { StateFiles } from "../host/state-file.ts"
import { LeaderContact } from "../servers/leader-contact.ts"
import { EXPECTED_AWAITED_MS, STOPPED_AWAITED_MS } from "./awaited-members.ts"
import { FormerAddresses } from "./former-addresses.ts"
import { Reservations, type ReservationsOptions } from "./reservations.ts"

const STOPPED = { networkId: RED, addresses: ["10.65.10.2"] }

let dataDir: string
beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), "ovl-reservations-"))
})
afterEach(() => rmSync(dataDir, { recursive: true }))

/** A node with one stopped container, before it has the cluster state. */
function world() {
  const clock = new ManualClock()
  const clusterState = new ClusterState()
  const server = { isUp: true, refusal: null as OvlError | null, service: undefined as string | undefined }
  const reserveAddresses = async ({ add, remove }: Params<"reserveAddresses">) => {
    if (server.refusal) throw server.refusal
    if (add.length + remove.length > 0) server.service = add[0]?.service
    return { refused: [], stored: [] }
  }
  const common = { nodeId: NODE_1, clusterState, clock }
  const former = new FormerAddresses({
    ...common,
    clusterId: "c",
    stateFiles: new StateFiles(dataDir, clock, silentLog),
  })
  const reservations = new Reservations({
    ...common,
    former,
    log: silentLog,
    random: systemRandom,
    cluster: { reserveAddresses } as unknown as ReservationsOptions["cluster"],
    contact: new LeaderContact(clock, () => server.isUp),
  })
  former.remember({ ...STOPPED, containerId: "1", name: "web", manager: "docker", fixed: false, restarts: false })
  const pass = async (ms = 1_000) => {
    clock.advance(ms)
    await dataDisk.commit()
    await new Promise(setImmediate)
  }
  const sync = async () => {
    const changes: Change[] = [
      { type: "node", id: NODE_1, value: nodeRecord(NODE_1, "192.0.2.1") },
      { type: "network", id: RED, value: networkRecord(RED, 256) },
    ]
    const batch = { revision: 1, snapshot: true, changes }
    clusterState.apply(batch)
    reservations.applyBatch(batch)
    reservations.clusterStateSynced()
    await pass()
  }
  const change = async (one: Change) => {
    const batch = { revision: clusterState.revision + 1, snapshot: false, changes: [one] }
    clusterState.apply(batch)
    reservations.applyBatch(batch)
    await pass()
  }
  return { server, former, reservations, pass, sync, change }
}

test("a container keeps its addresses while the cluster state has not arrived", async () => {
  const { former, reservations, pass, sync } = world()
  await pass()
  await sync()
  expect(former.all.filter((each) => reservations.holds(each))).toMatchObject([STOPPED])
})

test("a release fails until a server has removed the reservation", async () => {
  const { server, former, reservations, sync } = world()
  await sync()
  const request = { ...STOPPED, id: former.all[0]!.reservation!.id }
  server.isUp = false
  await expect(reservations.release(request)).rejects.toMatchObject({ code: "no_server" })
  Object.assign(server, { isUp: true, refusal: new OvlError("not_member", "removed") })
  await expect(reservations.release(request)).rejects.toMatchObject({ code: "not_member" })
  server.refusal = null
  expect(await reservations.release(request)).toBe(true)
})

test.each([
  ["has stopped", {}, [true, false, false]],
  ["waits for its restart policy", { awaits: "restart" }, [true, true, false]],
  ["was removed", { manager: null, awaits: "restart" }, [false, false, false]],
  ["was removed for a successor", { manager: null, awaits: "successor" }, [true, true, false]],
] as const)("a reservation names the service of a container that %s for its time", async (_, fields, expected) => {
  const { server, former, pass, sync, change } = world()
  await sync()
  const owner = { program: "docker", id: "1", ifname: "eth0" }
  const value = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { owner, labels: { "ovl.service": "web" } })
  await change({ type: "endpoint", id: value.id, value })
  expect(server.service).toBe("web")
  former.update(former.all[0]!, fields)
  await change({ type: "endpoint", id: value.id, value: null })
  const named = []
  for (const ms of [0, STOPPED_AWAITED_MS, EXPECTED_AWAITED_MS]) {
    await pass(ms)
    await pass()
    named.push(server.service === "web")
  }
  expect(named).toEqual([...expected])
})
