/**
 * `make test SUITE=limits`: the most members of a published port, and the most probes under way. The members would need 17
 * hosts, so their records are written into the stopped server's store. Nothing answers for them, and all are tried.
 */
// Runs alone: it prints how long names take
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { PROBES_RUNNING_MAX, REGISTRY_PROBES_RUNNING_MAX } from "../../../src/agent/checks/checker.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../../src/base/limits.ts"
import { silentLog } from "../../../src/base/log.ts"
import { randomHex } from "../../../src/base/random.ts"
import { createClient } from "../../../src/client/client.ts"
import { openCluster } from "../../../src/cluster/local-cluster.ts"
import { writeRecord } from "../../../src/cluster/records.ts"
import { systemClock, systemRandom } from "../../../src/linux/runtime/system-clock.ts"
import { SERVICE_PORT_TARGETS_MAX } from "../../../src/model/services/ports.ts"
import type { ServiceView } from "../../../src/model/services/service.ts"
import { openEmbeddedStore } from "../../../src/store/open.ts"
import { endpointSpec } from "../../contract/cluster-harness.ts"
import { Bystanders } from "../../support/bystanders.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { HttpConnection } from "../../support/http-connection.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { ServicePeer } from "../../support/service-peer.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(900_000)
const PATIENCE_MS = 300_000
const LONG = { timeoutMs: PATIENCE_MS }
const MEMBERS = SERVICE_PORT_TARGETS_MAX + 1
const MEMBERS_PER_NODE = 3 * ENDPOINTS_PER_CALL_MAX

/** Adds nodes that have never run, with MEMBERS endpoints of the alias `web`. */
async function addAbsentMembers(dir: string, self: string, networkId: string): Promise<void> {
  const common = { clock: systemClock, random: systemRandom, log: silentLog, self }
  const { store, replication } = await openEmbeddedStore({ ...common, dir, joined: false })
  const local = openCluster({ ...common, store, replication })
  const model = local.storedClusterState().nodes.get(self)!
  let node = model
  for (let first = 0; first < MEMBERS; first += ENDPOINTS_PER_CALL_MAX) {
    if (first % MEMBERS_PER_NODE === 0) {
      const own = {
        id: randomHex(systemRandom, 64),
        name: `absent${first}`,
        address: `192.168.1.${100 + first / MEMBERS_PER_NODE}`,
      }
      node = { ...model, ...own, addresses: [], role: "client", voter: false, peerAddress: null, tunnel: undefined }
      await store.transact({ operations: writeRecord("nodes", node) })
    }
    const names = Array.from({ length: Math.min(ENDPOINTS_PER_CALL_MAX, MEMBERS - first) }, (_, at) => `m${first + at}`)
    const specOf = (name: string) =>
      endpointSpec(networkId, node.id, name, { netns: `/run/netns/${name}`, aliases: ["web"] })
    await local.createEndpoints(names.map(specOf))
  }
  local.close()
  await store.close()
}

describeAsRoot("the most members and probes", () => {
  let cluster: TestCluster
  let server: TestNode
  let bystanders: Bystanders
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server"] })
    server = cluster.nodes[0]!
    bystanders = Bystanders.start(cluster.nodes)
  })
  afterAll(() => cluster.close())

  const metric = (name: string) =>
    Number(server.machine.run("curl -sSf 127.0.0.1:8500/metrics").match(new RegExp(`^${name} (\\d+)`, "m"))![1])

  test("probes beyond the limit wait, and run when others end", async () => {
    server.ovl("network create blue --subnet 10.66.0.0/16")
    await ServicePeer.run(server, "silent", "--network blue")
    const rules = "add table ip t; add chain ip t in { type filter hook input priority 0; policy drop; }"
    server.ovl(["exec", "silent", "nft", rules])
    const api = createClient({ socket: server.machine.file("/run/ovl/ovl.sock") })
    const agent = new HttpConnection({ namespace: server.machine.netns, port: 8500 })
    cluster.outside.run(["nft", rules])
    await bystanders.during("probes without an answer", async () => {
      for (const first of [1, 1 + PROBES_RUNNING_MAX * 0.75]) {
        const ports = Array.from({ length: PROBES_RUNNING_MAX * 0.75 }, (_, at) => first + at)
        const services = ports.map((port) => [`s${port}`, { port, select: "silent", interval: "10s" }])
        await api.applyFile({ networks: { blue: { services: Object.fromEntries(services) } } })
      }
      for (let port = 1; port <= 2 * REGISTRY_PROBES_RUNNING_MAX; port++) {
        const check = { Name: `c${port}`, TCP: `192.168.1.1:${port}`, Interval: "1s", Timeout: "30s" }
        await agent.ask("PUT", "/v1/agent/check/register", JSON.stringify(check))
      }
      const most = PROBES_RUNNING_MAX + REGISTRY_PROBES_RUNNING_MAX
      await until(() => metric("ovl_health_probes_running") === most, "the most probes run", PATIENCE_MS)
      expect(metric("ovl_health_probes_waiting")).toBeGreaterThan(0)
    })
    await bystanders.during("the probes are answered", async () => {
      server.ovl(["exec", "silent", "nft", "flush ruleset"])
      const isRefused = ({ members }: ServiceView) => members[0]!.output.includes("refused")
      await until(() => server.get<ServiceView[]>("services").every(isRefused), "all are probed", PATIENCE_MS)
    })
    await bystanders.during("removal of the probes", async () => {
      server.ovl("network rm --force blue", LONG)
      for (let port = 1; port <= 2 * REGISTRY_PROBES_RUNNING_MAX; port++)
        await agent.ask("PUT", `/v1/agent/check/deregister/c${port}`)
    })
    agent.close()
    cluster.outside.run("nft flush ruleset")
    expect(metric("ovl_health_probes_running")).toBe(0)
  })

  test("a published port has the most members, and warns of one more", async () => {
    server.ovl("network create red --subnet 10.65.0.0/16")
    const self = server.nodes()[0]!.id
    const networkId = server.network("red").id
    await bystanders.restart(server, async () => {
      await addAbsentMembers(server.dataDir, self, networkId)
      await server.serve()
    })
    const hasTargets = () =>
      server.machine
        .try("nft list chain inet ovl-ingress nodes4-tcp-8000")
        .stdout.includes(`mod ${SERVICE_PORT_TARGETS_MAX} `)
    await bystanders.during("publishing", async () => {
      server.ovl("service create web --network red --port 80:8080 --check none -p 8000:80", LONG)
      await until(hasTargets, "the port has its members", PATIENCE_MS)
      const isAboutLimit = ({ message }: { message: string }) =>
        message.includes(`only ${SERVICE_PORT_TARGETS_MAX} of its members`)
      await until(() => server.status().problems.some(isAboutLimit), "the status warns", PATIENCE_MS)
      expect(server.get<ServiceView>("services/web").members).toHaveLength(MEMBERS)
    })
    await bystanders.during("repair of the port", async () => {
      server.machine.run("nft delete table inet ovl-ingress")
      await until(hasTargets, "the port has its members again", PATIENCE_MS)
    })
    await bystanders.during("restart with the members", () => bystanders.restart(server, () => server.serve()))
    await bystanders.during("first attach beside the members", async () => {
      server.ovl("run -d --name near --network red --alias web", LONG)
      await until(() => !hasTargets(), "the member that answers replaces the others", PATIENCE_MS)
    })
    await ServicePeer.start(server, "ovl-near", "near")
    const outside = await ServicePeer.clientOn(cluster.outside)
    expect(await outside.ask([server.address, 8000, "tcp"])).toEqual(["near 192.168.1.1"])
    await bystanders.during("removal of the members", () => server.ovl("network rm --force red", LONG))
  })
})
