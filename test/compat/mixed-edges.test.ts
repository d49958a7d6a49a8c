/**
 * Routes, WireGuard clients and rotations of the authority in a cluster of a release and this build: each build leads,
 * forwards for the other one, and is replaced by it in place, while packets pass.
 */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import type { RotationView } from "../../src/model/authority.ts"
import { authorityOf, identityOf } from "../support/authority.ts"
import { OUTSIDE, ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { healthy, keepTalking } from "../support/etcd-servers.ts"
import { describeUnless, isRoot, NOT_ROOT } from "../support/needs.ts"
import { allVote, joinServer, leaderOf } from "../support/servers.ts"
import { ask } from "../support/service-ports.ts"
import { becomesTrue, until, WAIT_TIMEOUT_MS } from "../support/wait.ts"
import { NO_WG_QUICK, WireguardDevice } from "../support/wireguard-device.ts"
import { addressesOf, type EdgeSite, expectEdgesWork, readEdges, serveOutside, webOf, writeEdges } from "./edge-data.ts"
import { RELEASES_WITH_EDGES } from "./edge-fixture.ts"
import { expectRotated, killInRotation, stepOf } from "./interrupted-rotation.ts"
import { lostFrom } from "./json-fields.ts"
import { type Release, releasedProgram } from "./released.ts"

setDefaultTimeout(180_000)

for (const release of RELEASES_WITH_EDGES) {
  const released = isRoot ? releasedProgram(release) : { missing: NOT_ROOT }
  describeUnless("missing" in released ? released.missing : null, NO_WG_QUICK)(
    `routes, clients and rotations on ${release} and this build`,
    () => mixedEdges(release, "path" in released ? [released.path] : []),
  )
}

function mixedEdges(release: Release, before: readonly string[]): void {
  const now = ovlCommand()
  let cluster: TestCluster
  let nodes: TestNode[]
  /** The servers, named for their first build. */
  let old: TestNode
  let current: TestNode
  /** A client node, which only takes part in the rotations. */
  let client: TestNode
  let sites: EdgeSite[]
  /** By tenant: what its network's writer reported first. */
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
      phone.up(writeEdges(site), site.tenant)
      records.set(site.tenant, await readEdges(site.gateway, site.tenant, release))
    }
  })
  afterAll(() => cluster.close())

  const lead = async (server: TestNode) => {
    server.ovl(`raft transfer ${server.name}`)
    await until(() => server.status().cluster.leader === server.name, `${server.name} leads`)
  }

  const expectSitesWork = async () => {
    for (const site of sites) {
      await expectEdgesWork(site)
      for (const node of nodes) {
        const lost = async () => lostFrom(records.get(site.tenant), await readEdges(node, site.tenant, release))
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
    const [authority, follower] = [authorityOf(leader), leader === old ? current : old]
    expect(follower.json<RotationView>("authority rotate").nodes).toEqual(["client", "new", "old"])
    await expectRotated(nodes, authority)
  }

  const replace = async (node: TestNode, program: readonly string[]) => {
    await node.stop()
    node.program = program
    await node.resume()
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

  test("every node is taken back, the client after a rotation by the release, and no packet is lost", async () => {
    await withoutLoss(async () => {
      for (const server of [old, current]) await replace(server, before)
      await rotateUnder(old)
      await replace(client, before)
    })
    await expectSitesWork()
  })

  test("the release ends a rotation in which this build was killed", async () => {
    await replace(current, now)
    await lead(current)
    const authority = authorityOf(current)
    await killInRotation(current, nodes, "trust")
    expect(stepOf(identityOf(current))).not.toBeNull()
    current.program = before
    await Promise.all(nodes.map((node) => node.resume()))
    await expectRotated(nodes, authority)
  })

  test("each build removes the routes and the client that the other one made", async () => {
    await replace(old, now)
    for (const site of sites) {
      const { tenant, gateway, inner, phone } = site
      const { web, far } = addressesOf(site)
      expect([phone.ask(web), ask(webOf(site), far, 80)]).toEqual([
        expect.stringMatching(/^web /),
        expect.stringMatching(/^router /),
      ])
      gateway.ovl(`detach phone --tenant ${tenant}`)
      expect(phone.ask(web, { waitSeconds: 0.2 })).toBe("timeout")
      const ids = gateway.ovl(`route ls -q --tenant ${tenant}`).split("\n")
      gateway.ovl(["route", "rm", ...ids, "--tenant", tenant])
      expect(inner.get(`routes?tenant=${tenant}`)).toEqual([])
      expect(inner.ovl(`exec --tenant ${tenant} web ip route get ${far}`)).not.toContain("table 4790")
      const left = () => gateway.machine.run("ip netns ls").match(/ovl_(route|wireguard)-\S+/g) ?? []
      await until(
        () => left().length === 0,
        () => `the relays of ${gateway.name} are gone: ${left()}`,
      )
    }
  })
}
