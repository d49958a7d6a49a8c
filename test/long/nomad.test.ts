/** The configuration and the job of docs/integrations/nomad.md with a real Nomad, which Debian does not have. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { EndpointView } from "../../src/model/endpoint.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import type { Background } from "../support/host.ts"
import { until } from "../support/wait.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"

const PAGE = readFileSync(join(import.meta.dir, "../../docs/integrations/nomad.md"), "utf8")
const [CLIENT, JOB] = [...PAGE.matchAll(/```hcl\n(.*?)```/gs)].map(([, text]) => text!)
const TIMEOUT_MS = 180_000
const CGROUP = `ovl-test-${crypto.randomUUID()}`
/** Control groups outlive the machine, so Nomad sees one of this test as the root of each hierarchy. */
const OWN_CGROUPS = `set -e
for root in $(findmnt -nlo TARGET -t cgroup,cgroup2); do
  mkdir $root/${CGROUP}
  for file in cpuset.cpus cpuset.mems; do [ ! -e $root/$file ] || cat $root/$file >$root/${CGROUP}/$file; done
  mount --bind $root/${CGROUP} $root
done`
/** The agent contacts nothing outside of its machine. */
const AGENT = `data_dir = "/srv/nomad"
disable_update_check = true
server {
  enabled = true
  bootstrap_expect = 1
}
client {
  enabled = true
  cpu_total_compute = 1000
  options {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist" = "raw_exec"
  }
}
consul {
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}
plugin "raw_exec" {
  config { enabled = true }
}`

describeUnless(NOT_ROOT, notInstalled("nomad"))("a job of Nomad", () => {
  let cluster: TestCluster
  let one: TestNode
  let agent: Background
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    one = cluster.node("n1")
    one.ovl("network create red")
    cluster.node("n2").ovl("run -d --network red --name peer")
    one.machine.sh(OWN_CGROUPS)
    one.machine.sh("for dir in /etc/cni /opt /srv; do mount -t tmpfs private $dir; done")
    for (const [name, text] of Object.entries({ "agent.hcl": AGENT, "cni.hcl": CLIENT!, "index.html": "page" }))
      writeFileSync(one.machine.file(`/srv/${name}`), text)
    one.ovl("install cni")
    await startAgent()
  }, TIMEOUT_MS)
  afterAll(async () => {
    await cluster.close()
    Bun.spawnSync(["find", "/sys/fs/cgroup", "-depth", "-type", "d", "-path", `*/${CGROUP}*`, "-delete"])
  })

  const owned = () => one.get<EndpointView[]>("endpoints").filter(({ owner }) => owner)
  const answers = () => cluster.outside.try(`curl -s ${one.address}:8080`).stdout === "page"

  async function startAgent(): Promise<void> {
    agent = one.machine.start("nomad agent -config /srv/agent.hcl -config /srv/cni.hcl")
    await agent.waitForOutput("node registration complete", TIMEOUT_MS)
  }

  test(
    "has its names and its port, keeps its endpoint over restarts, and leaves nothing",
    async () => {
      one.machine.run("nomad job run -detach -", { input: JOB })
      await until(answers, () => `the job answers: ${agent.stdout.slice(-3_000)}`, TIMEOUT_MS / 3)
      expect(cluster.node("n2").exec("peer", "curl -sS api.shop")).toBe("page")
      await until(() => one.machine.run("nomad job allocs shop").includes("running"), "Nomad has recorded the task")
      const before = owned()
      agent.signal("SIGINT")
      await agent.ended
      await one.resume()
      expect(answers()).toBe(true)
      await startAgent()
      expect([owned(), answers()]).toEqual([before, true])
      one.machine.run("nomad job stop -detach shop")
      await until(() => owned().length === 0, "no endpoint is left", TIMEOUT_MS / 3)
    },
    TIMEOUT_MS,
  )
})
