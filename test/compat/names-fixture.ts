/** The data of a killed cluster with the records of `names-data.ts`, made by a given build. */
import { expect } from "bun:test"
import { mkdirSync } from "node:fs"
import { join } from "node:path"
import { type TestCluster, withCluster } from "../support/cluster.ts"
import { answering } from "../support/outside.ts"
import { WireguardDevice } from "../support/wireguard-device.ts"
import { archiveCluster, saveBackup } from "./cluster-fixture.ts"
import { fixturesOf } from "./fixtures.ts"
import {
  expectSiteWorks,
  layoutOf,
  type NameSite,
  type Removal,
  readNames,
  startOutside,
  writeNames,
} from "./names-data.ts"
import { type Release, releasesSince } from "./released.ts"

export const RELEASES_WITH_NAMES = releasesSince("0.5.0")

export const NODES = ["s1", "c1"]

export interface NameFixture {
  records: Record<string, unknown>
  removal: Removal
  joinOnlyToken: string
  /** The file of a WireGuard client of the server, with `--ttl` and `--mtu`. The backup has the server's key for it. */
  phoneFile: string
}

export function nameFixtureOf(release: Release): string {
  return join(fixturesOf(release), "names")
}

export function siteOf(cluster: TestCluster): NameSite {
  return { network: "home", number: 1, writer: cluster.node("c1"), other: cluster.node("s1"), outside: cluster.outside }
}

export function expectPhoneConnects({ machine }: WireguardDevice, address: string): void {
  expect(answering({ machine }, [`${address}:80`])).toEqual([`${address}:80`])
}

export function writeNameFixture(release: Release, program: string): Promise<void> {
  const folder = nameFixtureOf(release)
  mkdirSync(folder, { recursive: true })
  return withCluster({ nodes: NODES, start: false }, async (cluster) => {
    for (const node of cluster.nodes) node.program = [program]
    await startOutside(cluster)
    const site = siteOf(cluster)
    const server = site.other
    await server.serve()
    await site.writer.join(server)
    const removal = writeNames(site)
    expectSiteWorks(site, removal)
    const joinOnlyToken = server.ovl("token create --join-only --ttl 87600h")
    const phoneFile = server.ovl(`attach --network ${site.network} --wireguard phone --ttl 87600h --mtu 1300`)
    const phone = await WireguardDevice.start(cluster, "phone")
    phone.up(phoneFile, site.network)
    expectPhoneConnects(phone, layoutOf(site).webAddress)
    await saveBackup(server, folder)
    const fixture: NameFixture = { records: await readNames(server, site), removal, joinOnlyToken, phoneFile }
    for (const node of cluster.nodes) await node.stop("SIGKILL")
    archiveCluster(cluster, fixture, folder)
  })
}
