import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { systemRandom } from "../../linux/system-clock.ts"
import { ClusterState, type Change } from "../../model/cluster-state.ts"
import { NODE_1, networkRecord, nodeRecord, RED } from "../../overlay/fixture.ts"
import { StateFiles } from "../host/state-file.ts"
import { LeaderContact } from "../servers/leader-contact.ts"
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
  const server = { isUp: true, refusal: null as OvlError | null }
  const reserveAddresses = async () => {
    if (server.refusal) throw server.refusal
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
  const pass = async () => {
    clock.advance(1_000)
    await new Promise(setImmediate)
  }
  const sync = async () => {
    const changes: Change[] = [
      { type: "node", id: NODE_1, value: nodeRecord(NODE_1, "192.0.2.1", { version: "0.4.0" }) },
      { type: "network", id: RED, value: networkRecord(RED, 256) },
    ]
    const batch = { revision: 1, snapshot: true, changes }
    clusterState.apply(batch)
    reservations.applyBatch(batch)
    reservations.clusterStateSynced()
    await pass()
  }
  return { server, former, reservations, pass, sync }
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
