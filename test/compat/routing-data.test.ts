/** This build opens the routes, WireGuard clients and replaced authority of a release whose nodes were killed. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { authorityOf, identityOf, rejoinWords } from "../support/authority.ts"
import { TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { healthy, refusal } from "../support/etcd-servers.ts"
import { describeAsRoot, describeUnless, NOT_ROOT } from "../support/needs.ts"
import { NO_WG_QUICK } from "../support/wireguard-device.ts"
import { openFixture, restoreBackup } from "./cluster-fixture.ts"
import { type RoutingSite, expectRoutingWorks } from "./routing-data.ts"
import {
  type RoutingFixture,
  routingFixtureOf,
  NODES,
  RELEASES_WITH_ROUTING,
  type RotationFixture,
  readRoutingCluster,
  rotationFixtureOf,
  startRoutingSite,
} from "./routing-fixture.ts"
import { expectRotated, ROTATION_STEPS, stepOf } from "./interrupted-rotation.ts"
import { lostFrom } from "./json-fields.ts"
import type { Release } from "./released.ts"

for (const release of RELEASES_WITH_ROUTING) {
  describeUnless(NOT_ROOT, NO_WG_QUICK)(`routes, a client and a new authority of ${release}`, () => routingOf(release))
  describeAsRoot(`a rotation of ${release}`, () => rotationsOf(release))
}

function routingOf(release: Release): void {
  const folder = routingFixtureOf(release)
  let cluster: TestCluster
  let fixture: RoutingFixture
  let nodes: TestNode[]
  let site: RoutingSite
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: NODES, start: false })
    nodes = [...cluster.nodes]
    fixture = openFixture<RoutingFixture>(folder, cluster)
    site = await startRoutingSite(cluster)
    for (const node of nodes) await node.resume()
    await healthy(...nodes)
    site.phone.up(fixture.phoneFile, site.tenant)
  }, 180_000)
  afterAll(() => cluster.close())

  test("both routes, the host's range and the client's old file carry packets", () => expectRoutingWorks(site))

  test("server and client have every record, and the authority", async () => {
    for (const node of nodes) {
      expect(lostFrom(fixture.records, await readRoutingCluster(node, site)), node.name).toEqual([])
      expect(authorityOf(node), node.name).toBe(fixture.authority)
    }
  })

  test("this build replaces the authority again", async () => {
    site.gateway.ovl("authority rotate")
    await expectRotated(nodes, fixture.authority)
    await expectRoutingWorks(site)
  })

  test("the release's backup is restored whole, and admits a node only with a token of the new authority", async () => {
    for (const node of nodes) await node.stop("SIGKILL")
    const fresh = await restoreBackup(cluster, folder)
    expect(lostFrom(fixture.records, await readRoutingCluster(fresh, site))).toEqual([])
    const late = await cluster.addNode("late")
    expect(refusal(late.try([...rejoinWords(late, fresh, fixture.tokens.ended), "--json"]))).toStartWith("5 ")
    await late.launch(rejoinWords(late, fresh, fixture.tokens.valid))
    expect(authorityOf(late)).toBe(fixture.authority)
  })
}

function rotationsOf(release: Release): void {
  for (const step of ROTATION_STEPS)
    test(`that was killed in the step ${step} ends by itself`, () =>
      withCluster({ nodes: NODES, start: false }, async (cluster) => {
        const { authority } = openFixture<RotationFixture>(rotationFixtureOf(release, step), cluster)
        const [server, client] = cluster.nodes as [TestNode, TestNode]
        expect(stepOf(identityOf(server))).toBe(step)
        await Promise.all([server.resume(), client.resume()])
        await expectRotated(cluster.nodes, authority)
        // Only a new connection shows that the new certificates are accepted.
        await client.resume()
        await healthy(client)
      }))
}
