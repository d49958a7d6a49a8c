/** `make test SUITE=current`: Docker and Compose of Debian unstable and ovl as services of systemd, on two hosts. */
import { afterAll, beforeAll, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { TestCluster } from "../../support/cluster.ts"
import { PAGE_HOSTS } from "../../support/cluster-page.ts"
import { composeOnTwoHosts } from "../../support/compose.ts"
import { DockerHost } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab } from "../../support/docker-lab.ts"
import { followDockerPages } from "../../support/docker-page.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { addSystemNode, rebootSystem, type SystemNode } from "../../support/system-host.ts"

setDefaultTimeout(3 * DOCKER_TEST_MS)

/** The image store of Docker 29. The other host has that of Docker 28. */
const CONTAINERD_STORE = { features: { "containerd-snapshotter": true } }

describeAsRoot("Docker of Debian unstable", () => {
  let cluster: TestCluster
  let lab: DockerLab
  const addHost = async (name: string) =>
    new DockerHost(await addSystemNode(cluster, name, { system: ".cache/debian-sid", init: "systemd" }), "installed")

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: [], start: false })
    const [one, two] = await Promise.all([addHost(PAGE_HOSTS[0]), addHost(PAGE_HOSTS[1])])
    lab = { cluster, one, two, close: () => cluster.close() }
    const options = { timeoutMs: DOCKER_TEST_MS }
    one.node.machine.run("mkdir -p /etc/docker")
    writeFileSync(one.node.machine.file("/etc/docker/daemon.json"), JSON.stringify(CONTAINERD_STORE))
    one.node.machine.run("systemctl restart docker", options)
    one.node.ovl("install serve", options)
    two.node.ovl(`install join ${one.node.address} --token ${one.node.ovl("token create")}`, options)
  })
  afterAll(() => cluster?.close())

  test("each command of the pages on Docker prints what it shows, through a reboot", () =>
    followDockerPages(lab, ({ node }) => rebootSystem(cluster, node as SystemNode)))

  test("Compose with an external network", async () => {
    lab.one.node.ovl("network create outer")
    await lab.one.hasNetwork("outer")
    await composeOnTwoHosts(lab, "docker compose", "{external: true, name: outer}")
  })

  test("Compose with Docker's own IPAM", () =>
    composeOnTwoHosts(lab, "docker compose", "{driver: ovl}", { waits: true }))
})
