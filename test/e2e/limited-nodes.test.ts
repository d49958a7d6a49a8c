/** Limited nodes as daemons. Every name of the second tenant has the word `zebra`, which is searched for on their disks. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { availableImplementation } from "../../src/kernel/tunnel/wireguard.ts"
import type { TraceView } from "../../src/model/diagnostics/trace.ts"
import type { NetworkView } from "../../src/model/networks/network.ts"
import type { NodeUpdated, NodeView } from "../../src/model/nodes/node.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { whyNoDocker } from "../support/docker-host.ts"
import { startDockerLab } from "../support/docker-lab.ts"
import { describeAsRoot, testUnless } from "../support/needs.ts"
import { succeeds } from "../support/servers.ts"
import { hideWireguard } from "../support/tunnel.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(180_000)

/** A damaged firewall stays so until it was traced. */
const NO_REPAIRS = { env: { OVL_REPAIRS: "off" } }
const API = "http://127.0.0.1:8500"

/** Lists of Consul's API, which a client forwards to a server. */
const READS = ["kv/?recurse", "kv/?keys", "session/list", "catalog/services", "catalog/nodes", "health/state/any"].map(
  (path) => `/v1/${path}`,
)

/** A request on the node's socket, which allows everything that the node may do. */
function http({ machine }: TestNode, method: string, path: string, body?: string) {
  const options = ["-s", "--unix-socket", "/run/ovl/ovl.sock", "-w", "%{http_code}", "-X", method]
  const output = machine.run(["curl", ...options, ...(body === undefined ? [] : ["-d", body]), API + path])
  return { status: Number(output.slice(-3)), body: output.slice(0, -3) }
}

function joinLimited(node: TestNode, server: TestNode, tenant: string): Promise<void> {
  const token = server.ovl(`token create --limited --tenant ${tenant}`)
  return node.launch(["join", server.address, "--token", token, "--name", node.name, "--advertise", node.address])
}

describeAsRoot("a node that is limited to one of two tenants", () => {
  let cluster: TestCluster
  let server: TestNode
  let laptop: TestNode
  let client: TestNode
  /** The word, and the id and subnet of the second tenant's network. */
  let markers: string[]

  /** The files of the node's data and run directories that have a marker in their path or their content. */
  const markedFiles = ({ machine, dataDir }: TestNode) => {
    const patterns = markers.map((each) => `-e ${each}`).join(" ")
    const places = `${dataDir} /run/ovl /run/netns`
    return machine.sh(`grep -rlsF -D skip ${patterns} ${places}; find ${places} | grep -F ${patterns}; true`).trim()
  }
  const marked = (text: string) => markers.filter((each) => text.includes(each))
  const shown = (node: TestNode) =>
    ["status", "node ls", "tenant ls", "network ls --all-tenants", "endpoint ls --all-tenants", "ps --all-tenants"]
      .concat("service ls --all-tenants", "node inspect server", "raft ls")
      .map((line) => node.try(`${line} --json`).stdout)
      .concat(node.ovl("events --since 1h"), node.ovl("metrics"))
      .concat(READS.flatMap((path) => http(node, "GET", path).body))
      .join()
  const reaches = (node: TestNode, from: string, to: string) =>
    until(() => node.try(`ping --tenant acme ${from} ${to} --count 1`).status === 0, `${from} reaches ${to}`)

  /** A daemon saves its flows when it stops. */
  async function recordFlow(): Promise<void> {
    client.ovl("exec --tenant zebra zebra-job ping -c1 zebra-db")
    await until(() => client.ovl("flows zebra-net --tenant zebra").includes("zebra-job"), "the flow is recorded")
    await client.stop()
    await client.resume()
    await succeeds(client, "flows zebra-net --tenant zebra")
    for (const file of ["catalog.json", "flows/", "ovl-zebra-job"]) expect(markedFiles(client)).toContain(file)
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "laptop", "client"], start: false })
    ;[server, laptop, client] = cluster.nodes as [TestNode, TestNode, TestNode]
    await server.serve(NO_REPAIRS)
    await client.join(server)
    for (const tenant of ["acme", "zebra"]) server.ovl(`tenant create ${tenant}`)
    server.ovl("network create red --tenant acme --subnet 10.1.0.0/24 --flows")
    server.ovl("network create zebra-net --tenant zebra --subnet 10.77.0.0/24 --flows")
    markers = [
      "zebra",
      "10.77.0.",
      server.json<NetworkView[]>("network inspect zebra-net --tenant zebra")[0]!.id.slice(0, 10),
    ]
    await joinLimited(laptop, server, "acme")
    server.ovl("run -d --tenant acme --network red --name db")
    server.ovl("run -d --tenant zebra --network zebra-net --name zebra-db")
    for (const key of ["tenants/acme/color", "tenants/zebra/color", "zebra-of-default"]) server.ovl(`kv put ${key} red`)
    http(server, "PUT", "/v1/session/create?tenant=zebra", '{"Name": "zebra-session"}')
  })
  afterAll(() => cluster?.close())

  test("runs its tenant's workloads, with ping, trace and flows, and receives nothing of the other", async () => {
    laptop.ovl("run -d --network red --name web --restart always")
    await reaches(laptop, "db", "web")
    expect(laptop.ovl("trace web db")).toContain("server")
    expect(laptop.get<{ complete: boolean }>("networks/red/flows").complete).toBe(true)
    expect(laptop.ovl("status")).toMatch(/^access +limited: acme$/m)
    expect(server.ovl("node ls")).toMatch(/^laptop .* limited: acme/m)
    expect(server.try("node rm laptop --dry-run").stderr).toContain("endpoint web@acme on laptop")

    server.ovl("run -d --tenant zebra --network zebra-net --name zebra-web")
    server.ovl("service create zebra-front --tenant zebra --network zebra-net --port 80 --check none -p 8080:80")
    server.ovl("rule add zebra-net --tenant zebra --from zebra-web --to zebra-db")
    server.ovl("ping --tenant zebra zebra-web zebra-db --count 1")
    expect(server.get<{ problems: unknown[] }>("networks/zebra-net/flows?tenant=zebra").problems).toEqual([])
    expect([marked(shown(server)), marked(shown(laptop)), markedFiles(laptop)]).toEqual([markers, [], ""])
    server.ovl("service rm zebra-front --tenant zebra")
    server.ovl("rm --force --tenant zebra zebra-web")
    expect(marked(shown(laptop))).toEqual([])
    const { stderr } = (await laptop.stop())!
    expect([marked(stderr), markedFiles(laptop)]).toEqual([[], ""])
    await laptop.resume()
    await reaches(laptop, "web", "db")
  })

  test("administers nothing", () => {
    const passphrase = join(cluster.scratch, "passphrase")
    writeFileSync(passphrase, "correct horse battery staple\n", { mode: 0o600 })
    for (const line of [
      "token create",
      "token create --access read --tenant acme",
      "token create --access read --tenant zebra",
      "token create --limited --tenant zebra",
      "token ls",
      "tenant create mine",
      "node update laptop --access admin",
      "node update laptop --access limited --tenant zebra",
      "node update client --access limited",
      "node rm client",
      "node rotate-key client",
      "raft transfer",
      "tenant update acme --max-networks 9",
      "tenant update zebra --max-networks 9",
      "tenant rm zebra",
      "tenant rm zebra --force",
      "tenant rm zebra --dry-run",
      "service create front --network red --port 80",
      "network create blue",
      "network rm red --force",
      "capture db --count 1",
      `backup save ${cluster.scratch}/stolen --passphrase-file ${passphrase}`,
      `snapshot save ${cluster.scratch}/stolen`,
    ])
      expect([line, laptop.try(line).status]).toEqual([line, 5])
    expect(laptop.try("run -d --network zebra-net.zebra --name spy").status).toBe(3)
    for (const { status, stderr } of [laptop.try("network ls --tenant zebra"), laptop.try("tenant inspect zebra")])
      expect([status, stderr]).toEqual([3, expect.stringContaining("this node is limited to acme")])
  })

  test("reaches only its tenant's keys and sessions by Consul's API, also with an administrator's token", () => {
    const keysOn = (node: TestNode) =>
      (JSON.parse(http(node, "GET", "/v1/kv/?keys").body) as string[]).filter((key) => !key.startsWith("ovl/docker/"))
    expect(keysOn(laptop)).toEqual(["tenants/acme/color"])
    expect(http(laptop, "PUT", "/v1/kv/tenants/acme/size", "1").status).toBe(200)
    const [session] = JSON.parse(http(server, "GET", "/v1/session/list").body) as { ID: string }[]
    const token = server.ovl("token create --access write")
    const requests = [
      ["GET", "kv/tenants/zebra/color", 404],
      ["PUT", "kv/tenants/zebra/color", 403, "blue"],
      ["DELETE", "kv/zebra-of-default", 403],
      ["PUT", "txn", 403, '[{"KV": {"Verb": "get", "Key": "tenants/zebra/color"}}]'],
      ["GET", "snapshot", 403],
      ["PUT", "snapshot", 403, "none"],
      ["POST", "operator/raft/transfer-leader", 403],
      ["PUT", "catalog/register", 403, '{"Node": "outside", "Address": "192.0.2.1"}'],
      ["PUT", "agent/service/register", 403, '{"Name": "web"}'],
    ] as const
    for (const [method, path, status, body] of requests) {
      const options = ["-s", "-o", "/dev/null", "-w", "%{http_code}", "-X", method, ...(body ? ["-d", body] : [])]
      const byToken = laptop.machine.run(["curl", ...options, `${API}/v1/${path}?token=${token}`])
      const onSocket = http(laptop, method, `/v1/${path}`, body).status
      expect([method, path, onSocket, Number(byToken)]).toEqual([method, path, status, status])
    }
    http(laptop, "PUT", `/v1/session/destroy/${session!.ID}`)
    http(laptop, "DELETE", "/v1/kv/?recurse")
    expect(keysOn(server)).toEqual(["tenants/zebra/color", "zebra-of-default"])
    expect(http(server, "GET", "/v1/session/list").body).toContain("zebra-session")
    expect(laptop.try(`--api-url ${API} --api-token ${token} token create`).status).toBe(5)
  })

  test("the address at which it reaches a server is not passed on, unlike an administrator's", async () => {
    const joinVia = async (name: string, address: string, options: string) => {
      const node = await cluster.addNode(name)
      node.machine.run(`iptables -t nat -A OUTPUT -d ${address} -j DNAT --to-destination ${server.address}`)
      // Only the address of an open connection is recorded, and after its join the node knows the server's own.
      node.machine.run("iptables -A OUTPUT -p tcp --dport 8300 -m conntrack ! --ctstate DNAT -j REJECT")
      const token = server.ovl(`token create ${options}`)
      await node.launch(["join", address, "--token", token, "--name", name, "--advertise", node.address])
      return node
    }
    const nodes = [
      await joinVia("guest", "192.168.1.201", "--limited"),
      await joinVia("staff", "192.168.1.202", "--uses 1"),
    ]
    const records = () => client.machine.run(`cat ${client.dataDir}/catalog.json`)
    await until(() => records().includes("192.168.1.202"), "the address is recorded")
    expect(records()).not.toContain("192.168.1.201")
    for (const node of nodes) node.ovl("leave")
  })

  test("a tenant's token does not see the other tenant among those of a node", () => {
    server.ovl("node update client --access limited --tenant acme --tenant zebra")
    const asTenant = `--api-url ${API} --api-token ${server.ovl("token create --access read --tenant acme")}`
    const tenantsOfClient = (node: TestNode, options: string) =>
      node.json<NodeView[]>(`${options}node ls`).find(({ name }) => name === "client")!.tenants
    expect(tenantsOfClient(server, "")).toEqual(["acme", "zebra"])
    expect([tenantsOfClient(server, `${asTenant} `), tenantsOfClient(laptop, "")]).toEqual([["acme"], ["acme"]])
    server.ovl("node update client --access admin")
    expect(client.try("node update client --access limited").stderr).toContain("another node")
  })

  test("a server is not limited, and none joins with a limited token", async () => {
    const { status, stderr } = client.try("node update server --access limited --tenant acme")
    expect([status, stderr]).toEqual([4, expect.stringContaining("cannot be limited")])
    expect(server.try("token create --limited --role server").status).toBe(2)
    const late = await cluster.addNode("late")
    const token = server.ovl("token create --limited --tenant acme")
    expect(late.try(`join ${server.address} --server --token ${token} --advertise ${late.address}`).status).toBe(5)
  })

  testUnless(availableImplementation() === "kernel" ? "the kernel's WireGuard cannot be hidden" : null)(
    "narrowing a node without WireGuard warns that it is cut off, and leaves its networks whole and filtered",
    async () => {
      const node = await cluster.addNode("bare")
      hideWireguard(node)
      await node.join(server)
      const vniFilter = () => server.machine.run("nft list chain inet ovl from-nodes")
      const before = vniFilter()
      server.ovl("network create island --subnet 10.65.90.0/24")
      for (const name of ["one", "two"]) node.ovl(`run -d --network island --name ${name}`)
      expect(server.try("node update bare --access limited").stderr).toContain("bare has no WireGuard")
      const pings = () => node.try("exec one ping -c1 -W1 two").status === 0
      expect(pings()).toBe(true)
      expect(node.machine.run("nft list chain inet ovl from-nodes")).toContain("drop")
      server.ovl("network update island --closed")
      expect(pings()).toBe(false)
      node.ovl("leave")
      expect(vniFilter()).not.toBe(before)
      server.ovl("network rm island")
      // The delayed write of the filter would also restore the rule that the next test deletes.
      await until(() => vniFilter() === before, "the server's filter lacks the network's VNI")
    },
  )

  test("the trace of a tenant's token or of a limited node lacks the details of another host's firewall", async () => {
    server.machine.run("iptables -D FORWARD 1")
    const token = server.ovl("token create --access write --tenant acme")
    const warnings = (node: TestNode, options: string) =>
      node.json<TraceView>(`${options} trace web db`).warnings.map(({ detail }) => detail)
    expect(warnings(server, "--tenant acme")).toEqual([expect.stringContaining("FORWARD")])
    expect(warnings(server, `--api-url ${API} --api-token ${token}`)).toEqual(["a fault in the host's firewall"])
    expect(warnings(laptop, "--tenant acme")).toEqual(["a fault in the host's firewall"])
    await server.stop()
    await server.serve()
    for (const node of [laptop, client]) await succeeds(node, "kv put tenants/acme/color red")
  })

  test("narrowing erases the other tenant from a running node before it returns, and widening brings it back", async () => {
    client.ovl("run -d --tenant acme --network red --name kept")
    client.ovl("run -d --tenant zebra --network zebra-net --name zebra-job --restart always -- sleep 1000")
    await recordFlow()
    expect(marked(shown(client))).toEqual(markers)
    const { repairs } = client.status().kernel
    const updated = server.json<NodeUpdated>("node update client --access limited --tenant acme")
    expect([updated.tenants, updated.removedEndpoints, updated.problems]).toEqual([["acme"], 1, undefined])
    expect([markedFiles(client), marked(shown(client))]).toEqual(["", []])
    await reaches(client, "kept", "db")

    server.ovl("node update client --access admin")
    await reaches(client, "kept", "db")
    expect(client.status().kernel.repairs).toBe(repairs)
    client.ovl("run -d --tenant zebra --network zebra-net --name zebra-job --restart always -- sleep 1000")
    client.ovl("token create")
  })

  test("a node that cannot erase says so, and erases when it can", async () => {
    const { machine, dataDir } = client
    const narrow = () => server.try("node update client --access limited --tenant acme", { timeoutMs: 60_000 })
    const warns = () => client.status().problems.some(({ code }) => code === "records_not_erased")
    await recordFlow()
    client.ovl("run -d --tenant zebra --network zebra-net --name zebra-once")
    machine.sh(`mount --bind ${dataDir} ${dataDir}; mount -o remount,ro,bind ${dataDir}`)
    for (const { status, stderr } of [narrow(), narrow()])
      expect([status, stderr]).toEqual([6, expect.stringMatching(/has not erased .*read-only/)])
    expect([warns(), machine.run("ip netns").includes("zebra-once")]).toEqual([true, false])
    machine.run(`umount -l ${dataDir}`)
    await until(() => !warns(), "the node has tried again", 30_000)
    expect([markedFiles(client), narrow().status]).toEqual(["", 0])

    server.ovl("node update client --access admin")
    client.ovl("run -d --tenant zebra --network zebra-net --name zebra-job --restart always -- sleep 1000")
  })

  test("a node that is down keeps the records until it returns, and the command says so", async () => {
    await recordFlow()
    await client.stop()
    const { status, stderr } = server.try("node update client --access limited --tenant acme")
    expect([status, stderr]).toEqual([0, expect.stringContaining("client is down: it still has the records")])
    expect(markedFiles(client)).toContain("catalog.json")
    await client.resume()
    await until(() => markedFiles(client) === "", "the records are erased")
    expect(server.ovl("endpoint ls --tenant zebra")).not.toContain("zebra-job")
  })

  test("it is still limited in a restored cluster, and reports its later workload again", async () => {
    const options = `${cluster.scratch}/backup --passphrase-file ${cluster.scratch}/passphrase`
    server.ovl(`backup save ${options}`, { timeoutMs: 60_000 })
    laptop.ovl("run -d --network red --name late")
    await server.stop()
    server.ovl("down --all")
    await server.serve({ extra: `--restore ${options}`.split(" ") })
    await succeeds(server, "endpoint inspect late --tenant acme")
    await reaches(laptop, "late", "kept")
    expect(laptop.try("token create").status).toBe(5)
    expect([markedFiles(laptop), markedFiles(client)]).toEqual(["", ""])
  })
})

testUnless(whyNoDocker())("narrowing cuts off another tenant's containers, and leaves them to Docker", async () => {
  const { one, two, close } = await startDockerLab()
  try {
    one.node.ovl("tenant create zebra")
    one.node.ovl("network create zebra-net --tenant zebra --subnet 10.77.0.0/24 --secure")
    await two.hasNetwork("zebra-net.zebra")
    one.node.ovl("run -d --tenant zebra --network zebra-net --name zebra-db --ip 10.77.0.9")
    for (const name of ["zebra-web", "zebra-stopped"]) two.run(name, "--network zebra-net.zebra")
    await until(() => two.pings("zebra-web", "10.77.0.9"), "the container reaches its network")
    two.docker("stop -t0 zebra-stopped")
    await until(() => one.node.get<unknown[]>("reservations?tenant=zebra").length > 0, "its address is reserved")

    one.node.ovl("node update n2 --access limited")
    expect(two.pings("zebra-web", "10.77.0.9")).toBe(false)
    expect(one.node.get<unknown[]>("reservations?tenant=zebra")).toEqual([])
    expect(two.succeeds("start zebra-stopped")).toBe(false)
    await until(() => two.networks().length === 0, "Docker's networks are removed")
    const { machine, dataDir } = two.node
    const files = () => machine.sh(`cd ${dataDir}; grep -rlsF -e zebra -e 10.77. .; true`).trim()
    // Without its mark, a container could join a plain network of the same name.
    await until(() => files() === "./secure-containers.json", "only the marks of secure containers remain")
    two.docker("rm -f zebra-web zebra-stopped")
    await until(() => files() === "", "the marks end with their containers")
  } finally {
    await close()
  }
})
