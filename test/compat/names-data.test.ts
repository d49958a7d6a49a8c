/** This build opens the names, closed egress, limited ports, Consul's API and history of a release whose nodes were killed. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { rejoinWords } from "../support/authority.ts"
import { TestCluster } from "../support/cluster.ts"
import { healthy } from "../support/etcd-servers.ts"
import { describeUnless, NOT_ROOT } from "../support/needs.ts"
import type { Outside } from "../support/outside.ts"
import { NO_WG_QUICK, WireguardDevice } from "../support/wireguard-device.ts"
import { openFixture, restoreBackup } from "./cluster-fixture.ts"
import { lostFrom } from "./json-fields.ts"
import {
  expectConsulWorks,
  expectNamesAndEgressWork,
  expectPortsLimited,
  expectSiteWorks,
  expectStateBefore,
  expectUndoWorks,
  layoutOf,
  type NameSite,
  readNames,
  runWorkloads,
  startOutside,
  waitForSite,
} from "./names-data.ts"
import {
  expectPhoneConnects,
  type NameFixture,
  NODES,
  nameFixtureOf,
  RELEASES_WITH_NAMES,
  siteOf,
} from "./names-fixture.ts"
import type { Release } from "./released.ts"

setDefaultTimeout(180_000)

for (const release of RELEASES_WITH_NAMES)
  describeUnless(NOT_ROOT, NO_WG_QUICK)(`names, closed egress and the history of ${release}`, () => namesOf(release))

function namesOf(release: Release): void {
  const folder = nameFixtureOf(release)
  let cluster: TestCluster
  let outside: Outside
  let fixture: NameFixture
  let site: NameSite
  let phone: WireguardDevice
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: NODES, start: false })
    outside = await startOutside(cluster)
    fixture = openFixture<NameFixture>(folder, cluster)
    site = siteOf(cluster)
    for (const node of cluster.nodes) await node.resume()
    await healthy(...cluster.nodes)
    waitForSite(site)
    phone = await WireguardDevice.start(cluster, "phone")
  })
  afterAll(() => cluster.close())

  test("server and client have every record and change", async () => {
    for (const node of [site.other, site.writer])
      expect(lostFrom(fixture.records, await readNames(node, site)), node.name).toEqual([])
  })

  test("records and the zone answer, and only the rules open egress", () => expectNamesAndEgressWork(site))

  test("published ports answer only their sources", () => expectPortsLimited(site))

  test("Consul's API keeps to its prefix and its rule", () => expectConsulWorks(site))

  test("the old file of a WireGuard client with settings connects", () => {
    phone.up(fixture.phoneFile, site.network)
    expectPhoneConnects(phone, layoutOf(site).webAddress)
  })

  test("the API refuses a join-only token", () => {
    const api = ["--api-url", "http://127.0.0.1:8500", "--api-token", fixture.joinOnlyToken]
    expect(site.other.try([...api, "node", "ls"]).status).toBe(5)
  })

  test("the history tells the state before a removal, and its command undoes the removal", () => {
    for (const node of [site.other, site.writer]) expectStateBefore(node, site, fixture.removal)
    expectUndoWorks(site, fixture.removal)
  })

  test("the release's backup is restored whole, and all of it works for a node that joins with the token", async () => {
    const formerAddress = site.other.address
    for (const node of [site.writer, site.other]) await cluster.powerOff(node)
    const fresh = await restoreBackup(cluster, folder, (node) => outside.connect(node))
    expect(lostFrom(fixture.records, await readNames(fresh, site))).toEqual([])
    const late = await cluster.addNode("late")
    outside.connect(late)
    await late.launch(rejoinWords(late, fresh, fixture.joinOnlyToken))
    fresh.ovl("node rm c1")
    const restored = { ...site, writer: late, other: fresh }
    runWorkloads(restored)
    expectSiteWorks(restored, fixture.removal)
    const later = await WireguardDevice.start(cluster, "later-phone")
    later.up(fixture.phoneFile.replace(formerAddress, fresh.address), site.network)
    expectPhoneConnects(later, layoutOf(site).webAddress)
  })
}
