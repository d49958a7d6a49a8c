/** The tests by which this build opens the tenants, services, rules and registry of a release whose nodes were killed. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { openFixture, restoreBackup } from "./cluster-fixture.ts"
import { lostFrom } from "./json-fields.ts"
import type { Release } from "./released.ts"
import { expectTenantWorks, readTenant, type TenantSite } from "./tenant-data.ts"
import { LAST_KEY, NODES, siteOf, type TenantFixture, tenantFixtureOf } from "./tenant-fixture.ts"

export function describeStoredTenant(release: Release): void {
  describeAsRoot(`a tenant of ${release}`, () => tenantOf(release))
}

function tenantOf(release: Release): void {
  const folder = tenantFixtureOf(release)
  let cluster: TestCluster
  let fixture: TenantFixture
  let site: TenantSite
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: NODES, start: false })
    fixture = openFixture<TenantFixture>(folder, cluster)
    site = siteOf(cluster)
    for (const node of cluster.nodes) await node.resume()
  }, 180_000)
  afterAll(() => cluster.close())

  test("the store is in data format 2, and has the last acknowledged write", () => {
    const server = cluster.node("s1")
    expect(server.daemon?.stderr).toMatch(/write-ahead file recovered.* entries=[1-9]/)
    expect(server.ovl(`kv get ${LAST_KEY}`)).toBe("acknowledged")
  })

  test("server and client have every record", async () => {
    for (const node of [site.other, site.writer])
      expect(lostFrom(fixture.records, await readTenant(node, site.tenant)), node.name).toEqual([])
  })

  test("service, rules, token, limited node and registry work", () => expectTenantWorks(site, fixture.token))

  test("the release's backup is restored whole on a new machine", async () => {
    for (const node of cluster.nodes) await node.stop("SIGKILL")
    const fresh = await restoreBackup(cluster, folder)
    expect(lostFrom(fixture.records, await readTenant(fresh, site.tenant))).toEqual([])
  })
}
