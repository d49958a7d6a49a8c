import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { ClusterState, type Change, type ChangeBatch } from "../../model/cluster-state.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { parsePortMapping } from "../../model/ports/port-mapping.ts"
import { serviceRecord } from "../../model/services/fixture.ts"
import { networkRecord } from "../../overlay/fixture.ts"
import { StateFiles } from "../host/state-file.ts"
import { LOSS_RETRY_MS, LossReporter } from "./loss-reporter.ts"

const OPEN = networkRecord("a".repeat(64), 256, { name: "red", created: "2026-01-01T00:00:00.000Z" })
const CLOSED: NetworkRecord = { ...OPEN, closed: true, updated: "2026-01-02T00:00:00.000Z" }
const SERVICE = serviceRecord(1, OPEN.id)

let clock: ManualClock
let dataDir: string
let reported: string[]
let closings: number
let lastUpdate: object
/** The answers to a report and to the closing of a network; null for success. */
let errors: { report: OvlError | null; close: OvlError | null }
beforeEach(() => {
  clock = new ManualClock()
  dataDir = mkdtempSync(join(tmpdir(), "ovl-loss-"))
  reported = []
  closings = 0
  errors = { report: null, close: null }
})
afterEach(() => rmSync(dataDir, { recursive: true }))

function start(log = silentLog): LossReporter {
  return new LossReporter({
    nodeId: "c1",
    nodeName: "c1",
    clusterId: "c",
    clock,
    log,
    stateFiles: new StateFiles(dataDir, clock, silentLog),
    isRestoring: () => false,
    reload: () => {},
    cluster: {
      reportLoss: async ({ differences }) => {
        if (errors.report) throw errors.report
        reported = differences
      },
      updateNetwork: async (update) => {
        if (errors.close) throw errors.close
        lastUpdate = update
        closings++
        return { network: CLOSED, revision: 1 }
      },
      updateService: async (update) => {
        lastUpdate = update
        return { service: SERVICE, revision: 1 }
      },
      addRule: () => Promise.reject(new Error("the network has no rules")),
    },
  })
}

const snapshotOf = (value: NetworkRecord): ChangeBatch => ({
  revision: 1,
  snapshot: true,
  changes: [{ type: "network", id: value.id, value }],
})

/** Simulates a rollback: this node has seen the network closed, and the cluster's snapshot has it as `present`. */
function revert(reporter: LossReporter, present: NetworkRecord, isAfterRecovery = false): ChangeBatch {
  const seen = new ClusterState()
  seen.apply(snapshotOf(CLOSED))
  return reporter.begin(seen, Date.parse(CLOSED.updated!), snapshotOf(present), isAfterRecovery)
}

async function pass(ms: number): Promise<void> {
  clock.advance(ms)
  await new Promise((resolve) => setImmediate(resolve))
}

test("the network does not open while no server answers, and a restarted daemon closes it", async () => {
  errors.report = new OvlError("no_server", "no server answers")
  const first = start()
  expect(revert(first, OPEN)).toEqual(snapshotOf(CLOSED))
  await pass(LOSS_RETRY_MS)
  first.close()
  errors.report = null
  const second = start()
  expect(second.problems().map(({ code }) => code)).toEqual(["changes_lost"])
  second.clusterStateSynced()
  await pass(0)
  expect({ closings, problems: second.problems() }).toEqual({ closings: 1, problems: [] })
})

test("a node that may not close the network says that it is open", async () => {
  errors.close = new OvlError("node_limited", "limited")
  revert(start(), OPEN)
  await pass(0)
  expect(reported).toContain("network red is open and could not be closed again (node_limited)")
})

test("a network that somebody has changed since the revert is named, and not closed", async () => {
  revert(start(), { ...OPEN, updated: "2026-01-03T00:00:00.000Z" })
  await pass(0)
  expect({ closings, reported }).toEqual({ closings: 0, reported: ["network red lost the setting --closed"] })
})

test("a recovery that opens no network is not reported", async () => {
  const reporter = start()
  revert(reporter, { ...OPEN, updated: "2026-01-03T00:00:00.000Z" }, true)
  expect(reporter.problems()).toEqual([])
  await pass(0)
  expect({ closings, reported }).toEqual({ closings: 0, reported: [] })
})

function withClosedEgress(): ClusterState {
  const seen = new ClusterState()
  seen.apply(snapshotOf({ ...OPEN, closedEgress: true, updated: CLOSED.updated }))
  return seen
}

test("egress that a revert has opened is closed again, and the network itself stays open", async () => {
  const { changes } = start().begin(withClosedEgress(), Date.parse(CLOSED.updated!), snapshotOf(OPEN))
  await pass(0)
  expect(changes).toMatchObject([{ value: { closedEgress: true } }])
  expect(lastUpdate).toEqual({ id: OPEN.id, closedEgress: true })
  expect(reported).toContain("network red lost the setting --closed-egress")
})

test("a restore is reported with all the access that it opens, but not with rules that were added after it", async () => {
  const seen = withClosedEgress()
  const rule = (id: string, created: string): Change => ({
    type: "rule",
    id,
    value: { id, networkId: OPEN.id, from: id, to: "net:outside", ports: [], created },
  })
  const restored = snapshotOf({ ...OPEN, consul: "write" })
  const service = { ...SERVICE, created: OPEN.created, publish: [parsePortMapping("81:80")] }
  const changes: Change[] = [
    ...restored.changes,
    rule("removed", OPEN.created),
    rule("later", "2026-01-03T00:00:00.000Z"),
    { type: "route", id: "r", value: { id: "r", networkId: OPEN.id, from: "any", to: "10.9.0.0/16", created: "" } },
    { type: "service", id: service.id, value: service },
  ]
  start().warnOfOpened(seen, Date.parse(CLOSED.updated!), { ...restored, changes })
  await pass(0)
  expect(reported).toEqual([
    "network red lost the setting --closed-egress",
    "network red allows write access to Consul's keys, removed to net:outside, the route to 10.9.0.0/16 again",
    "service s1 allows the port 0.0.0.0:81->80/tcp again",
  ])
})

test("a recovery that offers Consul's API again is reported", async () => {
  revert(start(), { ...OPEN, closed: true, consul: "read" }, true)
  await pass(0)
  expect(reported).toEqual(["network red allows read access to Consul's keys again"])
})

test("a service keeps the --publish-from that a revert has lifted", async () => {
  const { id } = SERVICE
  const publishFrom = ["192.0.2.0/24"]
  const withService = (value: typeof SERVICE): ChangeBatch => ({
    ...snapshotOf(OPEN),
    changes: [{ type: "service", id, value }],
  })
  const seen = new ClusterState()
  seen.apply(withService({ ...SERVICE, publishFrom, updated: "2026-02-01T00:00:00.000Z" }))
  expect(start().begin(seen, clock.now(), withService(SERVICE))).toEqual(withService({ ...SERVICE, publishFrom }))
  await pass(0)
  expect(lastUpdate).toEqual({ id, publishFrom })
  expect(reported).toContain("service s1 has its --publish-from again")
})

test("a lost rule from labels is not added again as a lasting one", async () => {
  const seen = withClosedEgress()
  const rule = { id: "r", networkId: OPEN.id, from: "any", to: "net:outside", ports: [], created: "" }
  seen.applyUnversioned([{ type: "rule", id: rule.id, value: { ...rule, fromLabels: true } }])
  start().begin(seen, Date.parse(CLOSED.updated!), snapshotOf(OPEN))
  await pass(0)
  expect(reported).toContain("the egress of network red is closed again with its rules")
})
