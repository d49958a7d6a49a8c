/** Tenants, services, rules and Consul's registry in a cluster of the last release and this build, on both sides. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { TenantView } from "../../src/model/tenants/tenant.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { allVote, http, joinServer, leaderOf } from "../support/servers.ts"
import { becomesTrue, until, WAIT_TIMEOUT_MS } from "../support/wait.ts"
import { lostFrom } from "./json-fields.ts"
import { callService, expectTenantWorks, put, readTenant, type TenantSite, writeTenant } from "./tenant-data.ts"
import { describeWithRelease } from "./describe-release.ts"
import { LAST_RELEASE } from "./released.ts"

describeWithRelease(LAST_RELEASE)(`tenants on ${LAST_RELEASE} and this build`, (path) => mixedTenants([path]))

const CURL_REFUSED = 7

interface Written {
  site: TenantSite
  token: string
}

function mixedTenants(before: readonly string[]): void {
  const now = ovlCommand()
  const tenants: Written[] = []
  let cluster: TestCluster
  let old: TestNode
  let current: TestNode

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["old", "new", "old-limited", "new-limited"], start: false })
    for (const node of cluster.nodes) node.program = node.name.startsWith("old") ? before : now
    old = cluster.node("old")
    current = cluster.node("new")
    await old.serve()
    await joinServer(current, old)
    await allVote([old, current])
  }, 180_000)
  afterAll(() => cluster.close())

  const lead = async (server: TestNode) => {
    server.ovl(`raft transfer ${server.name}`)
    await until(() => server.status().cluster.leader === server.name, `${server.name} leads`)
  }

  const expectRecords = async (node: TestNode, tenant: string, records: Record<string, unknown>) => {
    const lost = async () => lostFrom(records, await readTenant(node, tenant, LAST_RELEASE))
    // Changes made on one node reach the others a moment later.
    await becomesTrue(async () => (await lost()).length === 0, WAIT_TIMEOUT_MS)
    expect(await lost(), node.name).toEqual([])
  }

  test("each build decides what the other one writes, and serves its limited node", async () => {
    for (const writer of [old, current]) {
      const other = writer === old ? current : old
      await lead(other)
      const site = { tenant: `by-${writer.name}`, writer, other, limited: cluster.node(`${other.name}-limited`) }
      const token = await writeTenant(site)
      tenants.push({ site, token })
      await expectTenantWorks(site, token)
      await expectRecords(writer, site.tenant, await readTenant(other, site.tenant, LAST_RELEASE))
    }
  }, 180_000)

  test("every node is killed, and goes on with the other build", async () => {
    const records = await Promise.all(tenants.map(({ site }) => readTenant(current, site.tenant, LAST_RELEASE)))
    for (const node of cluster.nodes) {
      await node.stop("SIGKILL")
      node.program = node.program === before ? now : before
    }
    await Promise.all(cluster.nodes.map((node) => node.resume()))
    await leaderOf([old, current])
    expect(tenants).toHaveLength(2)
    for (const [at, { site, token }] of tenants.entries()) {
      for (const server of [old, current]) {
        expect(server.daemon?.stderr).toContain("write-ahead file recovered")
        await expectRecords(server, site.tenant, records[at]!)
      }
      await expectTenantWorks(site, token)
    }
  }, 180_000)

  test("this build lists and removes tenants under either leader", async () => {
    const [older, newer] = old.program === before ? [old, current] : [current, old]
    for (const leader of [older, newer]) {
      await lead(leader)
      newer.ovl("tenant create brief --max-networks 1")
      for (const node of cluster.nodes) expect(node.try("tenant ls").status, node.name).toBe(0)
      newer.ovl("tenant update brief --max-kv-bytes 1m")
      const quota = () => older.get<TenantView>("tenants/brief").maxKvBytes
      await until(() => quota() === 1 << 20, "the older node has the quota")
      newer.ovl("tenant rm brief --force")
    }
  }, 180_000)

  test("each build changes and removes what the other one wrote", async () => {
    expect(tenants).toHaveLength(2)
    for (const { site } of tenants) {
      // By now the writer runs the other build.
      const { tenant, writer, other } = site
      await lead(writer)
      writer.ovl(`rule add shop --from stranger --to orders --tenant ${tenant}`)
      expect(callService(other, tenant, "stranger")).toBe(0)
      writer.ovl(`service drain orders db --tenant ${tenant}`)
      await until(() => callService(other, tenant, "web") === CURL_REFUSED, "the service has no member")
      await put(writer, `/v1/agent/service/deregister/billing-${tenant}`)
      expect(await http(other, "GET", `/v1/catalog/service/billing-${tenant}`)).toBe("[]")
    }
  }, 180_000)
}
