/** `make test SUITE=containers`: the manual's page on Kamal, with the Docker commands of replay-kamal.sh. */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import { addPrograms, followPage, PAGE_HOSTS } from "../../support/cluster-page.ts"
import type { DockerHost } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { importPublicImages } from "../../support/public-images.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(2 * DOCKER_TEST_MS)
const REPLAY = join(import.meta.dir, "replay-kamal.sh")

describeUnless(NOT_ROOT, notInstalled("wireguard-go", "curl", "openssl"))("Kamal's Docker commands", () => {
  let lab: DockerLab
  let hosts: DockerHost[]
  beforeAll(async () => {
    lab = await startDockerLab([], "current", PAGE_HOSTS)
    hosts = [lab.one, lab.two]
    importPublicImages("docker", lab.cluster.nodes)
    for (const node of lab.cluster.nodes)
      addPrograms(lab.cluster, node, { "replay-kamal": `exec bash ${REPLAY} ${node.name} "$@"` })
    await kamal("images")
  })
  afterEach(async () => {
    for (const host of hosts) removeContainers(host)
    lab.one.node.try("network rm kamal")
    await untilDriver("")
  })
  afterAll(() => lab?.close())

  /** Works on all hosts at once, as Kamal does. Users often name hosts by address, which then is in the host name. */
  async function kamal(line: string): Promise<void> {
    const runs = hosts.map(({ node }) =>
      node.machine.start(["sh", "-c", `SSH_HOST=${node.address} replay-kamal ${line}`]),
    )
    const results = await Promise.all(runs.map(({ ended }) => ended))
    expect(results.filter(({ status }) => status !== 0)).toEqual([])
  }

  const removeContainers = ({ node }: DockerHost) => node.machine.sh("docker ps -aq | xargs -r docker rm -f")

  const untilDriver = (driver: string) =>
    until(() => hosts.every((host) => host.docker("network ls -f name=kamal --format {{.Driver}}") === driver))

  async function untilServing(version: string): Promise<void> {
    for (const { node } of hosts) {
      const answer = () => node.machine.try("curl -s -m 5 localhost").stdout
      await until(() => answer() === `${version} on ${node.name}: +PONG\n`, answer)
    }
  }

  async function setUp(): Promise<void> {
    lab.one.node.ovl("network create kamal --secure")
    await untilDriver("ovl")
    await kamal("setup v1")
    await untilServing("v1")
  }

  test("each command prints what the page shows", () => followPage("docs/tasks/kamal.md", lab.cluster))

  test("a new version, the same version again and a rollback lose no request and raise no problem", async () => {
    await setUp()
    const requests = "until [ -e /run/done ]; do curl -sS localhost 2>&1; sleep 0.1; done"
    const clients = hosts.map(({ node }) => node.machine.start(["sh", "-c", requests]))
    for (const version of ["v2", "v2", "v1"]) await kamal(`deploy ${version}`)
    for (const [at, { node }] of hosts.entries()) {
      node.machine.run("touch /run/done")
      const answers = new Set((await clients[at]!.ended).stdout.trimEnd().split("\n"))
      expect([...answers]).toEqual([`v1 on ${node.name}: +PONG`, `v2 on ${node.name}: +PONG`])
      expect(node.status().problems.filter(({ code }) => code !== "single_server")).toEqual([])
    }
  })

  test("kamal-proxy is the local proxy on each host, also after the proxies were replaced", async () => {
    await setUp()
    const answers = () => hosts.map((host) => host.docker("run --rm --network kamal busybox wget -qO- kamal-proxy"))
    const local = PAGE_HOSTS.map((name) => `v1 on ${name}: +PONG`)
    expect(answers()).toEqual(local)
    await kamal("reboot_proxy")
    await untilServing("v1")
    expect(answers()).toEqual(local)
  })

  test("hosts on which Kamal has created its bridge move to ovl by the reference's steps", async () => {
    await kamal("setup v1")
    lab.one.node.ovl("network create kamal --secure")
    for (const host of hosts) {
      await until(() => host.node.status().problems.some(({ message }) => message.includes("kamal")))
      removeContainers(host)
      host.docker("network rm kamal")
    }
    await untilDriver("ovl")
    await kamal("setup v2")
    await untilServing("v2")
  })
})
