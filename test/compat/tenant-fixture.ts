/** The data of a cluster with a tenant, made by a given build. Its nodes are killed, so the store is in data format 2. */
import { mkdirSync } from "node:fs"
import { join } from "node:path"
import { type TestCluster, withCluster } from "../support/cluster.ts"
import { archiveCluster, saveBackup } from "./cluster-fixture.ts"
import { fixturesOf } from "./fixtures.ts"
import { type Release, releasesSince } from "./released.ts"
import { expectTenantWorks, readTenant, type TenantSite, writeTenant } from "./tenant-data.ts"

export const RELEASES_WITH_TENANTS = releasesSince("0.3.0")

export const NODES = ["s1", "c1", "laptop"]
/** Written just before the kill, so that only the write-ahead file has it. */
export const LAST_KEY = "last"

export interface TenantFixture {
  records: Record<string, unknown>
  token: string
}

export function tenantFixtureOf(release: Release): string {
  return join(fixturesOf(release), "tenant")
}

export function siteOf(cluster: TestCluster): TenantSite {
  return { tenant: "acme", writer: cluster.node("c1"), other: cluster.node("s1"), limited: cluster.node("laptop") }
}

export function writeTenantFixture(release: Release, program: string): Promise<void> {
  const folder = tenantFixtureOf(release)
  mkdirSync(folder, { recursive: true })
  return withCluster({ nodes: NODES, start: false }, async (cluster) => {
    for (const node of cluster.nodes) node.program = [program]
    const site = siteOf(cluster)
    const server = site.other
    await server.serve()
    await site.writer.join(server)
    for (const { id } of server.json<{ id: string }[]>("token ls")) server.ovl(`token rm ${id}`)
    const token = await writeTenant(site)
    await expectTenantWorks(site, token)
    await saveBackup(server, folder)
    const fixture: TenantFixture = { records: await readTenant(server, site.tenant), token }
    server.ovl(`kv put ${LAST_KEY} acknowledged`)
    for (const node of cluster.nodes) await node.stop("SIGKILL")
    archiveCluster(cluster, fixture, folder)
  })
}
