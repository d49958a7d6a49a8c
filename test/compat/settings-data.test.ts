/**
 * This build opens the records of `settings-fixture.ts`, from a killed server's directory and from its backup. The client
 * stays down, so that it cannot report its container and its routes again.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { rmSync } from "node:fs"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../support/docker-host.ts"
import { describeAsRoot, testUnless } from "../support/needs.ts"
import { openFixture, restoreOptions } from "./cluster-fixture.ts"
import { lostFrom } from "./json-fields.ts"
import {
  BLOG,
  createWithDocker,
  listedAddresses,
  NODES,
  RELEASES_WITH_SETTINGS,
  readSettings,
  type SettingsFixture,
  settingsFixtureOf,
} from "./settings-fixture.ts"

for (const release of RELEASES_WITH_SETTINGS) {
  const folder = settingsFixtureOf(release)
  describeAsRoot(`the settings in a data directory of ${release}`, () => settingsOf(folder, "directory"))
  describeAsRoot(`the settings in a backup of ${release}`, () => settingsOf(folder, "backup"))
}

function settingsOf(folder: string, source: "directory" | "backup"): void {
  let cluster: TestCluster
  let server: TestNode
  let lost: string[]
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: NODES, start: false })
    const { records } = openFixture<SettingsFixture>(folder, cluster)
    server = cluster.node("s1")
    if (source === "backup") rmSync(server.dataDir, { recursive: true })
    await server.serve({ extra: source === "backup" ? restoreOptions(folder) : [] })
    lost = lostFrom(records, await readSettings(server))
  })
  afterAll(() => cluster.close())

  test("the server has every network, endpoint and rule", () => expect(lost).toEqual([]))

  test("the catalog lists the container with labels of Traefik", () => expect(listedAddresses(server)).toEqual([BLOG]))

  test("a new network avoids the route 10.0.0.0/10 of the absent host", () => {
    server.ovl("network create next")
    expect(server.network("next").subnets[0]!.subnet).toBe("10.64.0.0/24")
  })

  test("a rule of two files passes to the second file when the first one prunes it", () => {
    server.ovl("apply - --prune", { input: "{name: first, networks: {}}" })
    expect(server.json("rule ls")).toMatchObject([{ origin: "second" }])
  })

  testUnless(whyNoDocker())("Docker's next network inherits the settings of the removed one", async () => {
    const host = new DockerHost(server)
    try {
      await host.start()
      expect((await createWithDocker(server)).consul).toBe("read")
    } finally {
      await host.close()
    }
  })
}
