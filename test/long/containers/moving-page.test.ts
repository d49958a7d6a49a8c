/** `make test SUITE=containers`: the manual's page on moving a running stack. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { addPrograms, followPage, PAGE_HOSTS } from "../../support/cluster-page.ts"
import { CONDA_COMPOSE, useCompose } from "../../support/compose.ts"
import { whyNoDockerIptables } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, rebootDockerHost, startDockerLab } from "../../support/docker-lab.ts"
import { allowSwarm, createAppImage, problemsOf } from "../../support/moving.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { importPublicImages } from "../../support/public-images.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(4 * DOCKER_TEST_MS)

const NGINX =
  "resolver 127.0.0.11 valid=1s; server { listen 80; location / { set $$app app; proxy_pass http://$$app; } }"
const PROXY_PROJECT = {
  name: "proxy",
  services: {
    nginx: {
      image: "nginx",
      restart: "unless-stopped",
      ports: ["8080:80"],
      networks: ["proxy"],
      configs: [{ source: "site", target: "/etc/nginx/conf.d/default.conf" }],
    },
  },
  networks: { proxy: { external: true } },
  configs: { site: { content: NGINX } },
}
const AWAIT_PRICE = 'until [ "$(curl -s -m 5 "$1")" = "price 42" ]; do sleep 0.2; done'

// The page has a section on a swarm.
describeUnless(
  NOT_ROOT,
  notInstalled("curl"),
  whyNoDockerIptables(),
)("the page on moving a stack", () => {
  let lab: DockerLab
  beforeAll(async () => {
    lab = await startDockerLab([], undefined, PAGE_HOSTS)
    const { cluster, one, two } = lab
    useCompose(lab, CONDA_COMPOSE)
    importPublicImages("docker", cluster.nodes)
    const PROXY_FILE = join(cluster.scratch, "proxy.yaml")
    writeFileSync(PROXY_FILE, JSON.stringify(PROXY_PROJECT))
    for (const host of [one, two]) {
      allowSwarm(host)
      createAppImage(host)
      addPrograms(cluster, host.node, { "await-price": AWAIT_PRICE })
      const TOKEN_FILE = join(cluster.scratch, "swarm-token")
      Object.assign(host.node.machine.env, { PROXY_FILE, TOKEN_FILE, MANAGER: one.node.address })
    }
  })
  afterAll(() => lab?.close())

  test("each command prints what the page shows, and what it leaves running survives a reboot of both hosts", async () => {
    const { cluster, one, two } = lab
    await followPage("docs/tasks/move.md", cluster, (node) => rebootDockerHost(cluster, node === one.node ? one : two))
    for (const host of [one, two]) await rebootDockerHost(cluster, host)
    await until(() => one.node.machine.try("curl -s -m 5 localhost:8080").stdout === "price 42\n", "the shop answers")
    await until(() => two.pings("worker", "queue"), "the worker reaches the queue")
    expect([one, two].flatMap(problemsOf)).toEqual([])
  })
})
