/** `make test SUITE=containers`: cases in which Docker waits 15 s for its driver, and those that need an idle machine. */
// Runs alone: a network is replaced between two commands that follow each other at once.
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import { ROOT } from "../../support/environment.ts"
import { composeOnTwoHosts } from "../../support/compose.ts"
import { whyNoDockerIptables } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { until } from "../../support/wait.ts"
import { describeAsRoot, testUnless } from "../../support/needs.ts"
import { reboot } from "../../support/reboot.ts"

setDefaultTimeout(DOCKER_TEST_MS)
const CURRENT_COMPOSE = join(ROOT, ".cache/conda-containers/bin/docker-compose")
const testWithSwarm = testUnless(whyNoDockerIptables())

describeAsRoot("Docker", () => {
  let lab: DockerLab
  beforeAll(async () => {
    lab = await startDockerLab()
  })
  afterAll(() => lab?.close())

  test("create is followed at once by a create of the same subnet, and by run with the name or the printed id", () => {
    const create = "docker network create -d ovl --subnet 10.65.10.0/24"
    const show = "busybox ip -o -4 addr show eth0"
    const shown = lab.two.node.machine.sh(
      `set -e; ${create} red; ${create} green
      docker run --rm --network green ${show}; docker run --rm --network $(${create} blue) ${show}
      docker network rm green blue`,
      { timeoutMs: DOCKER_TEST_MS },
    )
    expect(shown.match(/inet \S+/g)).toEqual(["inet 10.65.10.2/24", "inet 10.65.10.2/24"])
  })

  test.each([
    ["1", '{driver: ovl, driver_opts: {mtu: "1400"}}', "/usr/bin/docker-compose"],
    ["of today", "{driver: ovl}", CURRENT_COMPOSE],
    ["of today", "{driver: ovl, ipam: {driver: ovl}}", CURRENT_COMPOSE],
    ["of today", "{external: true, name: red}", CURRENT_COMPOSE],
  ])("Compose %s with the network %s", (_, network, program) => composeOnTwoHosts(lab, program, network))

  test.each([
    ["ovl", ["web"]],
    ["Docker", ["web", "db"]],
  ])("after a boot with %s first, containers have their names and addresses", async (first, names) => {
    const { two } = lab
    const addresses = async () => (await Promise.all(names.map((name) => two.endpoint(name)))).map(({ ip }) => ip)
    two.run(names.at(-1)!, "--network red --restart always")
    const before = await addresses()
    await until(() => two.networks().join() === "red", "only red is left", DOCKER_TEST_MS)
    await two.stop()
    await reboot(two.node)
    two.node.machine.run("rm -r /run/docker/plugins /run/docker/ovl.sock")
    if (first === "ovl") await two.node.resume()
    await two.start()
    if (first === "Docker") await two.node.resume()
    expect(await addresses()).toEqual(before)
    expect(two.node.network("red").endpoints).toHaveLength(names.length)
  })

  testWithSwarm("an encrypted network works on a host that is in a swarm, and ovl doctor finds Docker", async () => {
    const { one, two } = lab
    two.docker(`swarm init --advertise-addr ${two.node.address}`)
    two.docker("network create -d ovl --ipam-driver ovl -o encrypted safe")
    await one.hasNetwork("safe")
    for (const host of [one, two]) host.run(`on-${host.node.name}`, "--network safe")
    expect([one.node.network("safe").secure, two.pings("on-n2", "on-n1")]).toEqual([true, true])
    expect(one.node.try("doctor -v").stdout).toContain("networks with ovl's driver")
  })

  test("--docker off takes the networks out of Docker, and out of its running containers", async () => {
    const { one } = lab
    one.docker("network create -d ovl --ipam-driver ovl last")
    one.run("stays", "--network last")
    await one.node.resume({ extra: ["--docker", "off"] })
    await until(() => one.networks().length === 0, "Docker has no network of ovl")
    await until(() => one.node.network("last").endpoints.length === 0, "the container's endpoint is freed")
    expect(one.docker("exec stays busybox ls /sys/class/net")).not.toContain("eth")
  })
})
