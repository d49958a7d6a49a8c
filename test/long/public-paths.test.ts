/** Nodes with public addresses, while firewalls block their tunnel, and over IPv6. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import type { DoctorView } from "../../src/model/diagnostics/doctor.ts"
import type { StatusView } from "../../src/model/nodes/node.ts"
import { done, LabCommands } from "../netns/lab-commands.ts"
import { type TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { TestHost } from "../support/host.ts"
import { describeAsRoot, testUnless } from "../support/needs.ts"
import { problemCodes } from "../support/private-network.ts"
import { shareNetwork, untilDegraded, usePublicAddresses } from "../support/public-hosts.ts"
import { allVote, joinServer } from "../support/servers.ts"
import {
  carriesTcp,
  dropInput,
  hideWireguard,
  PingStream,
  pings,
  SECRET,
  UnderlayTap,
  untilPair,
} from "../support/tunnel.ts"
import { until } from "../support/wait.ts"
import { availableImplementation } from "../../src/kernel/tunnel/wireguard.ts"

setDefaultTimeout(240_000)

const LAB = `name: public
sites: { house: { subnet: 192.168.7.0/24 } }
nodes: { a: { role: server, address: 198.51.100.10 }, b: { address: 198.51.100.11 }, pi: { site: house } }
networks: { red: {} }
workloads: { one: { node: a, network: red }, two: { node: b, network: red } }
`

function withPublicPair(prefix: string, use: (a: TestNode, b: TestNode, cluster: TestCluster) => Promise<void>) {
  return withCluster({ nodes: ["a", "b"], start: false }, (cluster) => {
    usePublicAddresses(cluster, prefix)
    return use(cluster.node("a"), cluster.node("b"), cluster)
  })
}

async function form(a: TestNode, b: TestNode): Promise<void> {
  await a.serve()
  await b.join(a)
  await shareNetwork([a, b])
}

async function expectEncrypted(a: TestNode, b: TestNode, cluster: TestCluster, path: string): Promise<void> {
  await untilPair(a, b, path)
  const tap = await UnderlayTap.start(cluster)
  await until(() => pings(a, "a", "b", { mtu: a.network("red").mtu, waitSeconds: 1 }), "a full-size ping passes")
  expect(await tap.contains(SECRET)).toBe(false)
}

/** Expects that no ping passes or shows on the underlay, and that both nodes report an error with this text. */
async function expectCutOff(a: TestNode, b: TestNode, cluster: TestCluster, text: string): Promise<void> {
  const tap = await UnderlayTap.start(cluster)
  for (const node of [a, b]) await untilDegraded(node, text)
  const passes = [pings(a, "a", "b", { waitSeconds: 1 }), pings(b, "b", "a", { waitSeconds: 1 })]
  expect({ passes, isClear: await tap.contains(SECRET) }).toEqual({ passes: [false, false], isClear: false })
}

describeAsRoot("nodes with public addresses", () => {
  test("send nothing in clear text while the first of three servers loses power and returns", () =>
    withCluster({ nodes: ["a", "b", "c"], start: false }, async (cluster) => {
      const [a, b, c] = cluster.nodes as [TestNode, TestNode, TestNode]
      const privateAddress = a.address
      usePublicAddresses(cluster)
      const publicAddress = a.address
      const tap = await UnderlayTap.start(cluster)
      await a.serve()
      for (const node of [b, c]) await joinServer(node, a)
      await allVote(cluster.nodes)
      await shareNetwork([a, b, c])
      const streams = [new PingStream(b, "b", "a"), new PingStream(c, "c", "b")]
      for (const stream of streams) await stream.flows()
      await cluster.powerOff(a)
      await until(() => b.status().tunnel?.peers.find(({ node }) => node === "a")?.path === "down", "a is down", 80_000)
      a.address = privateAddress
      await cluster.powerOn(a)
      a.address = publicAddress
      a.machine.run(`ip addr add ${publicAddress}/24 dev eth0`)
      await a.serve()
      a.ovl("run -d --network red --name later")
      await until(() => pings(b, "b", "later", { waitSeconds: 1 }), "the returned node answers", 60_000)
      await untilPair(a, b, "wireguard")
      expect({ lost: await streams[1]!.stop(), isClear: await tap.contains(SECRET) }).toEqual({
        lost: [],
        isClear: false,
      })
    }))

  test("take TLS links to a server while the tunnel's ports are closed, and lose nothing when they open", () =>
    withCluster({ nodes: ["a", "b", "hub"], start: false }, async (cluster) => {
      const [a, b, hub] = cluster.nodes as [TestNode, TestNode, TestNode]
      usePublicAddresses(cluster)
      const tap = await UnderlayTap.start(cluster)
      const rules = cluster.nodes.map((node) => dropInput(node, "-p udp --dport 4794:4795"))
      await hub.serve()
      for (const node of [a, b]) await node.join(hub)
      await shareNetwork([a, b])
      await untilPair(a, b, "tls hub")
      await until(() => pings(a, "a", "b", { waitSeconds: 1 }), "a first ping passes")
      const stream = new PingStream(a, "a", "b", { perSecond: 20 })
      await stream.flows()
      for (const open of rules) open()
      await untilPair(a, b, "wireguard")
      expect({ lost: await stream.stop(), isClear: await tap.contains(SECRET) }).toEqual({ lost: [], isClear: false })
    }))

  test("need only TCP 8300 and UDP 4794 in a stateful firewall, also for the change of a key", () =>
    withPublicPair("198.51.100.", async (a, b, cluster) => {
      for (const node of [a, b]) {
        for (const match of ["-p udp --dport 4794", "-p tcp --dport 8300", "-m conntrack --ctstate ESTABLISHED"])
          node.machine.run(`iptables -A INPUT ${match} -j ACCEPT`)
        node.machine.run("iptables -A INPUT -i eth0 -j DROP")
      }
      await form(a, b)
      await expectEncrypted(a, b, cluster, "wireguard")
      const stream = new PingStream(a, "a", "b")
      await stream.flows()
      a.ovl("node rotate-key a")
      expect(await stream.stop()).toEqual([])
      expect([a, b].flatMap(problemCodes).filter((code) => /^(path|tunnel|handshake)_/.test(code))).toEqual([])
    }))

  test("keep IPv6 on a network whose uplinks are too small for it in the tunnel", () =>
    withPublicPair("198.51.100.", async (a, b, cluster) => {
      for (const { machine } of [a, b]) machine.run("ip link set eth0 mtu 1340")
      await a.serve()
      await b.join(a)
      a.ovl("network create red --subnet 10.65.1.0/24 --subnet fd00:65:1::/64")
      await b.untilHasNetwork("red")
      for (const node of [a, b]) node.ovl(`run -d --network red --name ${node.name}`)
      await untilPair(a, b, "wireguard")
      const tap = await UnderlayTap.start(cluster)
      const target = b.endpoint("b").ip6!.split("/")[0]!
      const ping = `ip netns exec ovl-a ping -n -c1 -W1 -M do -s 1232 -p ${Buffer.from(SECRET).toString("hex")} ${target}`
      await until(() => a.machine.try(ping).status === 0, "an IPv6 packet of 1280 bytes passes")
      expect({
        mtu: a.network("red").mtu,
        carriesTcp: await carriesTcp(a, "a", b, "b"),
        isClear: await tap.contains(SECRET),
        problems: problemCodes(a).filter((code) => code.startsWith("network_")),
      }).toEqual({ mtu: 1280, carriesTcp: true, isClear: false, problems: [] })
    }))

  test("stop their traffic while a firewall drops VXLAN inside the tunnel", () =>
    withPublicPair("198.51.100.", async (a, b, cluster) => {
      const chain = 'type filter hook input priority 0; iifname "ovl-wg" udp dport 4789 drop;'
      b.machine.run(`nft add table inet inner { chain c { ${chain} }; }`)
      await form(a, b)
      await expectCutOff(a, b, cluster, "4789")
      b.machine.run("nft delete table inet inner")
      await expectEncrypted(a, b, cluster, "wireguard")
    }))

  for (const [family, prefix, firewall] of [
    ["IPv4", "198.51.100.", "iptables"],
    ["IPv6", "2001:db8::", "ip6tables"],
  ] as const)
    test(`stop their traffic over ${family} while the tunnel has no path`, () =>
      withPublicPair(prefix, async (a, b, cluster) => {
        // Without the fallback, the nodes open no TLS link.
        await a.serve({ extra: ["--no-fallback"] })
        await b.join(a, { extra: ["--no-fallback"] })
        await shareNetwork([a, b])
        await expectEncrypted(a, b, cluster, "wireguard")
        const programs = new Set(["iptables", firewall])
        const rules = [...programs].flatMap((each) =>
          [a, b].map((node) => dropInput(node, "-p udp --dport 4794", each)),
        )
        await expectCutOff(a, b, cluster, "4794")
        const { checks } = JSON.parse(a.try("doctor --json").stdout) as DoctorView
        expect(checks.filter(({ detail }) => detail.includes("4794) is blocked"))).toMatchObject([{ level: "failed" }])
        for (const open of rules) open()
        await expectEncrypted(a, b, cluster, "wireguard")
      }))

  testUnless(availableImplementation() === "kernel" ? "the kernel's WireGuard cannot be hidden" : null)(
    "cut off a third node without WireGuard alone, over IPv6",
    () =>
      withCluster({ nodes: ["a", "b", "c"], start: false }, async (cluster) => {
        const [a, b, c] = cluster.nodes as [TestNode, TestNode, TestNode]
        usePublicAddresses(cluster, "2001:db8::")
        const tap = await UnderlayTap.start(cluster)
        await form(a, b)
        const stream = new PingStream(a, "a", "b", { perSecond: 20 })
        hideWireguard(c)
        await c.join(a)
        c.ovl("run -d --network red --name c")
        await untilDegraded(b, "install the package wireguard-go on c")
        const passes = [pings(c, "c", "a", { waitSeconds: 1 }), pings(a, "a", "c", { waitSeconds: 1 })]
        expect({ passes, lost: await stream.stop(), isClear: await tap.contains(SECRET) }).toEqual({
          passes: [false, false],
          lost: [],
          isClear: false,
        })
      }),
  )

  test("keep VXLAN in a lab with sites", async () => {
    const lab = new LabCommands(await TestHost.start("machine"))
    try {
      writeFileSync(lab.host.file("/run/lab.yaml"), LAB)
      expect(done(await lab.ovl("lab", "up", "-q", "/run/lab.yaml"))).toBe("done")
      const { paths } = JSON.parse((await lab.on("a", "ovl status --json")).stdout) as StatusView
      expect(paths).toMatchObject([{ node: "b", kind: "vxlan" }])
    } finally {
      await lab.host.close()
    }
  })
})
