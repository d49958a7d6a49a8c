/** Containers with a copied MAC, which 0.5.0 has refused, after an upgrade. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { TestCluster } from "../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../support/docker-lab.ts"
import { createFrom, inspect, recreate, setAside } from "../support/docker-recreate.ts"
import { describeUnless } from "../support/needs.ts"
import { until } from "../support/wait.ts"
import { releasedProgram } from "./released.ts"
import { upgradeAllAtOnce } from "./replace-program.ts"

setDefaultTimeout(DOCKER_TEST_MS)
const NO_DOCKER = whyNoDocker()
const released = NO_DOCKER === null ? releasedProgram("0.5.0") : { missing: NO_DOCKER }
const NAMES = ["web", "db", "cache", "queue"]

describeUnless("missing" in released ? released.missing : null)("containers with a copied MAC and 0.5.0", () => {
  let cluster: TestCluster
  let host: DockerHost
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "client"], start: false })
    for (const each of cluster.nodes) each.program = "path" in released ? [released.path] : []
    host = new DockerHost(cluster.node("client"), "current")
    await host.start()
    host.importImage()
    await cluster.node("server").serve()
    await host.node.join(cluster.node("server"))
    cluster.node("server").ovl("network create red --subnet 10.65.10.0/24")
    cluster.node("server").ovl("run -d --network red --name peer")
    await host.hasNetwork("red")
  })
  afterAll(async () => {
    await host?.close()
    await cluster.close()
  })

  async function expectAllConnected(): Promise<void> {
    const stopped = () => NAMES.filter((name) => host.pidOf(name) === 0)
    await until(
      () => stopped().length === 0,
      () => `all run, but not ${stopped()}: ${host.node.try("status").stdout}`,
    )
    expect(NAMES.filter((name) => !host.pings(name, "10.65.10.2"))).toEqual([])
  }

  test("start after the upgrade, and after the next restart of Docker", async () => {
    for (const name of NAMES) {
      host.run(name, "--network red --restart always")
      await host.endpoint(name)
      recreate(host, name, "watchtower")
      await host.endpoint(name)
    }
    const former = setAside(host, "web")
    // A rename makes the daemon compare its records with Docker's containers.
    host.docker("rename web-old aside")
    await until(() => host.node.ovl("reservation ls -q") === "", "the release has forgotten the address")
    createFrom(host, "web", former)
    expect(host.refusal("start web")).toContain("belongs to the address")
    await host.stop()
    await host.start()
    await upgradeAllAtOnce(cluster.nodes)
    await until(() => host.node.try("status").stdout.includes("docker start web"), "status names the new container")
    host.docker("start web")
    await expectAllConnected()
    expect(inspect(host, "web").NetworkSettings.Networks.red!.IPAddress).toBe(
      former.NetworkSettings.Networks.red!.IPAddress,
    )
    await host.stop()
    await host.start()
    await expectAllConnected()
  })
})
