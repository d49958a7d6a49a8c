/**
 * Routes, WireGuard clients and rotations of the authority in a cluster of the last release and this build: each build
 * leads, forwards for the other one, and is replaced by it in place, while packets pass.
 */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import type { RotationView } from "../../src/model/nodes/authority.ts"
import { authorityOf } from "../support/authority.ts"
import { OUTSIDE, ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { healthy, keepTalking } from "../support/etcd-servers.ts"
import { allVote, joinServer, leaderOf } from "../support/servers.ts"
import { becomesTrue, until, WAIT_TIMEOUT_MS } from "../support/wait.ts"
import { NO_WG_QUICK, WireguardDevice } from "../support/wireguard-device.ts"
import {
  addressesOf,
  answerOf,
  type RoutingSite,
  expectRoutingWorks,
  NO_ANSWER,
  readRouting,
  serveOutside,
  writeRouting,
} from "./routing-data.ts"
import { expectRotated, killInStepTrust } from "./interrupted-rotation.ts"
import { lostFrom } from "./json-fields.ts"
import { restartAs } from "./replace-program.ts"
import { describeWithRelease } from "./describe-release.ts"
import { LAST_RELEASE } from "./released.ts"

setDefaultTimeout(180_000)

const ROUTE_TABLE = "table 4790"

describeWithRelease(LAST_RELEASE, NO_WG_QUICK)(
  `routes, clients and rotations on ${LAST_RELEASE} and this build`,
  (path) => mixedRouting([path]),
)

function mixedRouting(before: readonly string[]): void {
  const now = ovlCommand()
  let cluster: TestCluster
  let nodes: TestNode[]
  /** The servers, named for their first build. */
  let old: TestNode
  let current: TestNode
  /** A client node, which only takes part in the rotations. */
  let client: TestNode
  let sites: RoutingSite[]
  /** The records of each site, by tenant, as its gateway reported them first. */
  const records = new Map<string, unknown>()

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["old", "new", "client"], start: false })
    nodes = [...cluster.nodes]
    ;[old, current, client] = nodes as [TestNode, TestNode, TestNode]
    for (const node of [old, client]) node.program = before
    await old.serve()
    await joinServer(current, old)
    await allVote([old, current])
    await client.join(current)
    await serveOutside(cluster, [old, current])
    const phone = await WireguardDevice.start(cluster, "phone")
    sites = [
      { tenant: "by-old", number: 1, gateway: old, inner: current, phone },
      { tenant: "by-new", number: 2, gateway: current, inner: old, phone },
    ]
    // Each build decides what the other one writes.
    for (const site of sites) {
      await lead(site.inner)
      phone.up(writeRouting(site), site.tenant)
      records.set(site.tenant, await readRouting(site.gateway, site.tenant, LAST_RELEASE))
    }
  })
  afterAll(() => cluster.close())

  const lead = async (server: TestNode) => {
    server.ovl(`raft transfer ${server.name}`)
    await until(() => server.status().cluster.leader === server.name, `${server.name} leads`)
  }

  const expectSitesWork = async () => {
    for (const site of sites) {
      await expectRoutingWorks(site)
      for (const node of nodes) {
        const lost = async () => lostFrom(records.get(site.tenant), await readRouting(node, site.tenant, LAST_RELEASE))
        // Changes made on one node reach the others a moment later.
        await becomesTrue(async () => (await lost()).length === 0, WAIT_TIMEOUT_MS)
        expect(await lost(), node.name).toEqual([])
      }
    }
  }

  /** Each `web` pings by the route of a node, and the phone pings each `web`, while `change` runs. */
  const withoutLoss = async (change: () => Promise<void>) => {
    const pings = sites.flatMap((site) => [
      { path: `${site.tenant}: route`, ping: keepTalking(site.inner, `web@${site.tenant}`, OUTSIDE) },
      { path: `${site.tenant}: phone`, ping: keepTalking(site.phone, null, addressesOf(site).web) },
    ])
    await change()
    for (const { path, ping } of pings) expect({ path, lost: await ping.stop() }).toEqual({ path, lost: 0 })
  }

  /** The command is given on the server that does not lead. */
  const rotateUnder = async (leader: TestNode) => {
    await lead(leader)
    const authority = authorityOf(leader)
    const follower = leader === old ? current : old
    expect(follower.json<RotationView>("authority rotate").nodes).toEqual(["client", "new", "old"])
    await expectRotated(nodes, authority)
  }

  const replace = async (node: TestNode, program: readonly string[]) => {
    await restartAs(node, program)
    await leaderOf([old, current])
    await healthy(...nodes)
    expect(node.status().kernel, node.name).toMatchObject({ inSync: true })
  }

  test("each build forwards the routes and serves the WireGuard client of the other one's workload", expectSitesWork)

  test("each build leads a rotation, and no packet is lost", () =>
    withoutLoss(async () => {
      for (const leader of [old, current]) await rotateUnder(leader)
    }))

  test("every node is upgraded in place, and no packet is lost", async () => {
    await withoutLoss(async () => {
      for (const node of [old, client]) await replace(node, now)
    })
    await expectSitesWork()
  })

  test("a server is taken back and leads a rotation, then the client is taken back, and no packet is lost", async () => {
    await withoutLoss(async () => {
      await replace(current, before)
      await rotateUnder(current)
      await replace(client, before)
    })
    await expectSitesWork()
  })

  test("each build removes the routes and the client that the other one made", async () => {
    // By now each server runs the other build.
    expect([old.program, current.program]).toEqual([now, before])
    for (const site of sites) {
      const { tenant, gateway, inner, phone } = site
      const { web, far } = addressesOf(site)
      const routeToFar = () => inner.machine.run(`ip -n ovl-web@${tenant} route get ${far}`)
      const daemonNamespaces = () => gateway.machine.run("ip netns ls").match(/ovl_(route|wireguard)-\S+/g) ?? []
      expect(daemonNamespaces()).toHaveLength(2)
      expect(routeToFar()).toContain(ROUTE_TABLE)
      gateway.ovl(`detach phone --tenant ${tenant}`)
      expect(answerOf(phone, web)).toBe(NO_ANSWER)
      const ids = gateway.ovl(`route ls -q --tenant ${tenant}`).split("\n")
      gateway.ovl(["route", "rm", ...ids, "--tenant", tenant])
      expect(inner.get(`routes?tenant=${tenant}`)).toEqual([])
      expect(routeToFar()).not.toContain(ROUTE_TABLE)
      await until(
        () => daemonNamespaces().length === 0,
        () => `the namespaces of ${gateway.name} are gone: ${daemonNamespaces()}`,
      )
    }
  })

  test("the release ends a rotation that this build led when all nodes were killed", async () => {
    await lead(old)
    const authority = authorityOf(old)
    await killInStepTrust([old, current], client)
    old.program = before
    await Promise.all(nodes.map((node) => node.resume()))
    await expectRotated(nodes, authority)
  })
}
