/** Servers behind NAT, in different address families, and behind a path that drops large packets. */
import { expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { loadIdentity } from "../../src/agent/host/identity.ts"
import { OUTSIDE_UNDERLAY, type TestNode, withCluster } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { allVote, dumpsEqual, raftOf, succeeds } from "../support/servers.ts"
import { HOME_ADDRESS, pings, putBehindNat, readdress } from "../support/tunnel.ts"
import { until } from "../support/wait.ts"

const SERVERS = { nodes: ["s1", "s2", "s3"], start: false }
const TIMEOUT_MS = 120_000

function joinAt(node: TestNode, server: TestNode, address: string, ...more: string[]): Promise<void> {
  const token = server.ovl("token create --role server")
  return node.launch(["join", address, "--server", "--token", token, "--name", node.name, ...more])
}

/** Each server leads in turn, and all write through it. */
async function expectAllCanLead(servers: TestNode[]): Promise<void> {
  await allVote(servers)
  for (const leader of servers) {
    if (raftOf(leader).leader !== leader.name) await succeeds(leader, `raft transfer ${leader.name}`)
    for (const node of servers) await succeeds(node, `kv put ${leader.name}/${node.name} ${"x".repeat(100_000)}`)
    await allVote(servers)
    expect(raftOf(leader).leader).toBe(leader.name)
  }
  await dumpsEqual(servers)
}

const unreachable = (node: TestNode) => node.status().problems.filter(({ code }) => code === "server_unreachable")

describeAsRoot("servers at several sites", () => {
  test(
    "with one private address behind forwarded ports, without options, also after a restart",
    () =>
      withCluster(SERVERS, async (cluster) => {
        const servers = [...cluster.nodes]
        const [s1, s2, s3] = servers as [TestNode, TestNode, TestNode]
        for (const node of servers) {
          const router = await putBehindNat(cluster, node)
          const port = node === s1 ? 9_300 : 8_300
          router.run(`iptables -t nat -A PREROUTING -i eth0 -p tcp --dport ${port} -j DNAT --to ${HOME_ADDRESS}:8300`)
        }
        const outside = servers.map(({ name }) => cluster.node(`${name}-router`).address)
        await s1.launch(["serve", "--name", "s1"])
        await joinAt(s2, s1, `${outside[0]}:9300`)
        await joinAt(s3, s2, outside[1]!)
        await expectAllCanLead(servers)
        expect(raftOf(s3).servers.map(({ address }) => address)).toEqual([
          `${outside[0]}:9300`,
          `${outside[1]}:8300`,
          `${HOME_ADDRESS}:8300`,
        ])
        await Promise.all(servers.map((node) => node.stop()))
        await Promise.all(servers.map((node) => node.launch(["join"])))
        await allVote(servers)
        expect(servers.flatMap(unreachable)).toEqual([])
        expect(s1.nodes().filter(({ nat }) => nat)).toEqual([])
      }),
    TIMEOUT_MS,
  )

  test(
    "behind forwarded ports that are given or learnt, of which clients know every one",
    () =>
      withCluster({ nodes: ["s1", "s2", "s3", "c1"], start: false }, async (cluster) => {
        const [s1, s2, s3, c1] = [...cluster.nodes] as [TestNode, TestNode, TestNode, TestNode]
        for (const node of [s1, s2, s3]) {
          const router = await putBehindNat(cluster, node)
          router.run(`iptables -t nat -A PREROUTING -i eth0 -p tcp --dport 9300 -j DNAT --to ${HOME_ADDRESS}:8300`)
        }
        const outside = ({ name }: TestNode) => `${cluster.node(`${name}-router`).address}:9300`
        await s1.launch(["serve", "--name", "s1"])
        for (const node of [s2, s3]) await joinAt(node, s1, outside(s1), "--public-address", outside(node))
        await c1.launch(["join", outside(s2), "--token", s1.ovl("token create"), "--name", "c1"])
        const known = () => loadIdentity(c1.dataDir)?.knownServers?.flatMap(({ addresses }) => addresses) ?? []
        await until(() => [s1, s2, s3].every((node) => known().includes(outside(node))), "the client has the ports")
        await allVote([s1, s2, s3])
        await s2.stop("SIGKILL")
        await succeeds(c1, "kv put fails over")
      }),
    TIMEOUT_MS,
  )

  test(
    "a client that moves to a network with only IPv6, and back",
    () =>
      withCluster({ nodes: ["s1", "c1"], start: false }, async (cluster) => {
        const [s1, c1] = cluster.nodes as [TestNode, TestNode]
        s1.machine.run("ip addr add 2001:db8::1/64 dev eth0 nodad")
        await s1.serve()
        await c1.launch(["join", s1.address, "--token", s1.ovl("token create"), "--name", "c1"])
        s1.ovl("network create red")
        for (const node of [s1, c1]) await succeeds(node, `run -d --network red --name ${node.name}`)
        const worksAt = async (address: string) => {
          await until(() => s1.nodes().some((node) => node.address === address), "the record follows", 60_000)
          await until(() => pings(c1, "c1", "s1"), "the workloads reach each other", 60_000)
        }
        c1.machine.sh("ip -4 addr flush dev eth0; ip addr add 2001:db8::2/64 dev eth0 nodad")
        await worksAt("2001:db8::2")
        readdress(c1.machine, "192.168.1.77", OUTSIDE_UNDERLAY)
        await worksAt("192.168.1.77")
      }),
    TIMEOUT_MS,
  )

  test(
    "two of which can only open connections",
    () =>
      withCluster(SERVERS, async (cluster) => {
        const servers = [...cluster.nodes]
        const [s1, s2, s3] = servers as [TestNode, TestNode, TestNode]
        await s1.serve()
        for (const node of [s2, s3]) {
          await putBehindNat(cluster, node)
          await joinAt(node, s1, s1.address)
        }
        await expectAllCanLead(servers)
        expect(s3.ovl("raft ls")).toMatch(/^s2 +10.0.0.2:8300 \(via s1\)/m)
        expect(unreachable(s3)).toMatchObject([
          {
            message: expect.stringContaining("s3 cannot connect to server s2, so s1 relays"),
            hint: expect.stringContaining("TCP port 8300"),
          },
        ])
        expect(unreachable(s1)).toHaveLength(2)
      }),
    TIMEOUT_MS,
  )

  test(
    "one with only IPv4 and one with only IPv6, beside one with both",
    () =>
      withCluster(SERVERS, async (cluster) => {
        const [s1, s2, s3] = cluster.nodes as [TestNode, TestNode, TestNode]
        s1.machine.run("ip addr add 2001:db8::1/64 dev eth0 nodad")
        s3.machine.sh("ip -4 addr flush dev eth0; ip addr add 2001:db8::3/64 dev eth0 nodad")
        await s1.serve()
        await joinAt(s2, s1, s1.address)
        await joinAt(s3, s1, "2001:db8::1")
        await expectAllCanLead(cluster.nodes)
        expect(s1.nodes().map(({ address }) => address)).toEqual([s1.address, s2.address, "2001:db8::3"])
      }),
    TIMEOUT_MS,
  )

  test(
    "behind a path that silently drops packets above 1,200 bytes",
    () =>
      withCluster({ nodes: ["s1", "s2", "c1"], start: false }, async (cluster) => {
        const [s1, s2, c1] = cluster.nodes as [TestNode, TestNode, TestNode]
        for (const { machine } of cluster.nodes) {
          // Otherwise the filter would see segments before they are cut.
          machine.run("ip link set eth0 gso_max_segs 1")
          machine.run("iptables -A INPUT -i eth0 -m length --length 1201:65535 -j DROP")
        }
        await s1.serve()
        await joinAt(s2, s1, s1.address)
        await c1.join(s1)
        await expectAllCanLead([s1, s2])
        c1.ovl(`kv put large ${"x".repeat(100_000)}`)
        await until(() => c1.ovl("kv get large").length === 100_000)
      }),
    TIMEOUT_MS,
  )

  test(
    "a name of both families that follows the server's router, given to join or as --public-address",
    () =>
      withCluster({ nodes: ["s1", "by-name", "by-address"], start: false }, async (cluster) => {
        const [s1, ...clients] = [...cluster.nodes] as [TestNode, TestNode, TestNode]
        const hosts = join(cluster.scratch, "hosts")
        const router = await putBehindNat(cluster, s1)
        const first = cluster.node("s1-router").address
        router.run(`iptables -t nat -A PREROUTING -i eth0 -p tcp --dport 8300 -j DNAT --to ${HOME_ADDRESS}`)
        // The clients have IPv6 too, but nothing answers there.
        const publish = (address: string) => writeFileSync(hosts, `::1 home.test\n${address} home.test public.test\n`)
        publish(first)
        for (const { machine } of [s1, ...clients]) machine.run(`mount --bind ${hosts} /etc/hosts`)
        for (const node of clients) await putBehindNat(cluster, node)
        await s1.launch(["serve", "--name", "s1", "--public-address", "public.test"])
        for (const [node, at] of [
          [clients[0], "home.test"],
          [clients[1], first],
        ] as const) {
          await node.launch(["join", at, "--token", s1.ovl("token create"), "--name", node.name])
          await until(() => JSON.stringify(loadIdentity(node.dataDir)?.knownServers).includes("public.test:8300"))
        }
        expect(s1.nodes().filter(({ nat }) => nat)).toHaveLength(2)
        readdress(router, "192.168.1.200", OUTSIDE_UNDERLAY)
        publish("192.168.1.200")
        for (const node of clients) await succeeds(node, "kv put follows yes")
        readdress(router, "192.168.1.201", OUTSIDE_UNDERLAY)
        await s1.launch(["serve"])
        writeFileSync(hosts, "192.168.1.201 home.test\n")
        await clients[0].launch(["join"])
        await succeeds(clients[0], "kv put remembers yes")
      }),
    TIMEOUT_MS,
  )
})
