/**
 * The data of a killed cluster with the records that came with 0.6.0: `--proxy-labels` with a listed container, the
 * settings of a network that Docker has removed, the address ranges of a host, and a rule that two files share.
 */
import { mkdirSync } from "node:fs"
import { join } from "node:path"
import type { HealthJson } from "../../src/api/consul/catalog/formats.ts"
import type { NetworkView } from "../../src/model/networks/network.ts"
import { type TestNode, withCluster } from "../support/cluster.ts"
import { DockerHost } from "../support/docker-host.ts"
import { addRoutes } from "../support/host-routes.ts"
import { ofCompose, routed, startSite } from "../support/proxy-labels.ts"
import { until } from "../support/wait.ts"
import { readStored } from "./cluster-data.ts"
import { archiveCluster, saveBackup } from "./cluster-fixture.ts"
import { fixturesOf } from "./fixtures.ts"
import { type Release, releasesSince } from "./released.ts"

export const RELEASES_WITH_SETTINGS = releasesSince("0.6.0")

export const NODES = ["s1", "c1"]
/** The address of the container that the catalog lists. */
export const BLOG = "10.65.10.80"
/** The network that Docker has created and removed, after `network update --consul read`. */
export const UPDATED = "updated"
/** The files `first` and `second` both have this entry. */
const SHARED_NETWORK = { rules: [{ from: "web", to: "db", port: 5432 }] }

export interface SettingsFixture {
  records: Record<string, unknown>
}

export function settingsFixtureOf(release: Release): string {
  return join(fixturesOf(release), "settings")
}

export async function readSettings(node: TestNode): Promise<SettingsFixture["records"]> {
  const read = (target: string) => readStored(node, `/api/v1/${target}`, { ignored: ["mtu"] })
  return { networks: await read("networks"), endpoints: await read("endpoints"), rules: await read("rules") }
}

/** Returns the addresses that the catalog lists for the Compose service of the container, whatever their health. */
export function listedAddresses({ machine }: TestNode): string[] {
  const instances = machine.json<HealthJson[]>("curl -s http://127.0.0.1:8500/v1/health/service/web-shop")
  return instances.map(({ Service }) => Service.Address)
}

function findUpdated(node: TestNode): NetworkView | undefined {
  return node.json<NetworkView[]>("network ls").find(({ name }) => name === UPDATED)
}

/** Creates the network `UPDATED` with the node's Docker, and returns it as the cluster has it. */
export async function createWithDocker(node: TestNode): Promise<NetworkView> {
  node.machine.run(`docker network create -d ovl --ipam-driver ovl --subnet 10.65.94.0/24 ${UPDATED}`)
  await until(() => findUpdated(node) !== undefined, "the cluster has Docker's network")
  return findUpdated(node)!
}

export function writeSettingsFixture(release: Release, program: string): Promise<void> {
  const folder = settingsFixtureOf(release)
  mkdirSync(folder, { recursive: true })
  return withCluster({ nodes: NODES, start: false }, async (cluster) => {
    const [server, client] = cluster.nodes as [TestNode, TestNode]
    for (const node of cluster.nodes) node.program = [program]
    await server.serve()
    await client.join(server)

    addRoutes(client, "10.0.0.0/10")
    // A dry run makes the client report its routes, and does not advance the cluster's choice of subnets.
    client.ovl("apply - --dry-run", { input: "networks: {unused: {}}" })

    server.ovl("network create listed --subnet 10.65.10.0/24 --proxy-labels")
    server.ovl("network create unlisted --subnet 10.65.11.0/24 --no-proxy-labels")
    // A node lists the containers of the networks that its host is attached to.
    server.ovl("attach --network listed --host")
    for (const name of ["first", "second"])
      server.ovl("apply -", { input: JSON.stringify({ name, networks: { unlisted: SHARED_NETWORK } }) })

    const host = new DockerHost(client)
    try {
      await host.start()
      host.importImage()
      await host.hasNetwork("listed")
      const labels = { ...ofCompose("shop"), ...routed("blog") }
      startSite(host, "blog", labels, "--network=listed", `--ip=${BLOG}`, "--expose=80")
      await until(() => listedAddresses(server).includes(BLOG), "the catalog lists the container")

      await createWithDocker(client)
      client.ovl(`network update ${UPDATED} --consul read`)
      host.docker(`network rm ${UPDATED}`)
      await until(() => findUpdated(server) === undefined, "the cluster has removed Docker's network")

      await saveBackup(server, folder)
      const fixture: SettingsFixture = { records: await readSettings(server) }
      for (const node of cluster.nodes) await node.stop("SIGKILL")
      archiveCluster(cluster, fixture, folder)
    } finally {
      await host.close()
    }
  })
}
