/** The data of killed clusters, made by a given build: one with routes and a WireGuard client, and three in a rotation. */
import { expect } from "bun:test"
import { mkdirSync } from "node:fs"
import { join } from "node:path"
import { authorityOf, identityOf } from "../support/authority.ts"
import { type TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { untilSync } from "../support/wait.ts"
import { WireguardDevice } from "../support/wireguard-device.ts"
import { readStored } from "./cluster-data.ts"
import { archiveCluster, saveBackup } from "./cluster-fixture.ts"
import { type RoutingSite, expectRoutingWorks, readRouting, serveOutside, writeRouting } from "./routing-data.ts"
import { expectRotated, type RotationStep, stepOf } from "./interrupted-rotation.ts"
import { fixturesOf } from "./fixtures.ts"
import { type Release, releasesSince } from "./released.ts"

export const RELEASES_WITH_ROUTING = releasesSince("0.4.0")

export const NODES = ["s1", "c1"]

export interface RoutingFixture {
  records: Record<string, unknown>
  phoneFile: string
  /** The fingerprint of the authority, which has replaced the cluster's first one. */
  authority: string
  /** Tokens for a join, from before and after that replacement. */
  tokens: Record<"ended" | "valid", string>
}

export interface RotationFixture {
  /** The fingerprint of the authority that is being replaced. */
  authority: string
}

export function routingFixtureOf(release: Release): string {
  return join(fixturesOf(release), "routing")
}

export function rotationFixtureOf(release: Release, step: RotationStep): string {
  return join(fixturesOf(release), `rotation-${step}`)
}

/** Adds the phone to a cluster of `NODES`, and starts what answers outside. */
export async function startRoutingSite(cluster: TestCluster): Promise<RoutingSite> {
  const [inner, gateway] = cluster.nodes as [TestNode, TestNode]
  await serveOutside(cluster, [gateway])
  return { tenant: "home", number: 1, gateway, inner, phone: await WireguardDevice.start(cluster, "phone") }
}

/** The records of the site, and those of the cluster that have fields of 0.4.0. */
export async function readRoutingCluster(node: TestNode, { tenant }: RoutingSite): Promise<Record<string, unknown>> {
  return {
    ...(await readRouting(node, tenant)),
    phone: await readStored(node, `/api/v1/endpoints/phone?tenant=${tenant}`, { ignored: ["netns", "lastHandshake"] }),
    host: await readStored(node, `/api/v1/endpoints/host?tenant=${tenant}`, { ignored: ["netns"] }),
    gateway: await readStored(node, "/api/v1/nodes/c1", {}),
    tokens: await readStored(node, "/api/v1/tokens", {}),
  }
}

async function startNodes(cluster: TestCluster, program: string): Promise<[server: TestNode, client: TestNode]> {
  const [server, client] = cluster.nodes as [TestNode, TestNode]
  for (const node of [server, client]) node.program = [program]
  await server.serve()
  await client.join(server)
  return [server, client]
}

export function writeRoutingFixture(release: Release, program: string): Promise<void> {
  const folder = routingFixtureOf(release)
  mkdirSync(folder, { recursive: true })
  return withCluster({ nodes: NODES, start: false }, async (cluster) => {
    const nodes = await startNodes(cluster, program)
    const [server, client] = nodes
    const site = await startRoutingSite(cluster)
    const phoneFile = writeRouting(site)
    const createToken = () => server.ovl(["token", "create", "--ttl", "87600h", "--name", "Café hosts"])
    const first = authorityOf(server)
    const ended = createToken()
    server.ovl("authority rotate")
    await expectRotated(nodes, first)
    const tokens = { ended, valid: createToken() }
    server.ovl(`node drain ${client.name}`)
    site.phone.up(phoneFile, site.tenant)
    await expectRoutingWorks(site)
    await saveBackup(server, folder)
    const records = await readRoutingCluster(server, site)
    const fixture: RoutingFixture = { records, phoneFile, authority: authorityOf(server), tokens }
    for (const node of nodes) await node.stop("SIGKILL")
    archiveCluster(cluster, fixture, folder)
  })
}

/** Starts a rotation, and kills all daemons as soon as the leader has saved the step. A busy host may miss that moment. */
async function killInRotation(leader: TestNode, nodes: readonly TestNode[], step: RotationStep): Promise<void> {
  const command = leader.machine.start([...leader.program, "authority", "rotate"])
  // A step lasts little more than the 50 ms for which the leader gathers confirmations.
  const what = () => `${leader.name} saves the step ${step}: ${command.stderr}`
  untilSync(() => stepOf(identityOf(leader)) === step, what, { pauseMs: 1 })
  await Promise.all([leader, ...nodes].map((node) => node.stop("SIGKILL")))
  command.signal("SIGKILL")
  await command.ended
}

export function writeRotationFixture(release: Release, program: string, step: RotationStep): Promise<void> {
  const folder = rotationFixtureOf(release, step)
  mkdirSync(folder, { recursive: true })
  return withCluster({ nodes: NODES, start: false }, async (cluster) => {
    const nodes = await startNodes(cluster, program)
    const [server] = nodes
    const fixture: RotationFixture = { authority: authorityOf(server) }
    await killInRotation(server, nodes, step)
    expect(stepOf(identityOf(server))).toBe(step)
    archiveCluster(cluster, fixture, folder)
  })
}
