/** Nodes that prefer the tunnel, while firewalls block it, over IPv6, and beside a node of 0.5.0. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import type { DoctorView } from "../../src/model/diagnostics/doctor.ts"
import type { StatusView } from "../../src/model/nodes/node.ts"
import { releasedProgram } from "../compat/released.ts"
import { done, LabCommands } from "../netns/lab-commands.ts"
import { type TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { TestHost } from "../support/host.ts"
import { describeAsRoot, isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { problemCodes } from "../support/private-network.ts"
import { clearTextWarnings, shareNetwork, untilWarned, usePublicAddresses } from "../support/public-hosts.ts"
import { allVote, joinServer } from "../support/servers.ts"
import { carriesTcp, dropInput, PingStream, pings, SECRET, UnderlayTap, untilPair } from "../support/tunnel.ts"
import { until } from "../support/wait.ts"
import { upgradeAllAtOnce } from "../compat/replace-program.ts"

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
  const warnings = [a, b].flatMap(clearTextWarnings)
  expect({ isClear: await tap.contains(SECRET), warnings }).toEqual({ isClear: false, warnings: [] })
}

async function expectFallback(a: TestNode, b: TestNode, hint: string): Promise<void> {
  await untilPair(a, b, "vxlan")
  for (const node of [a, b]) await untilWarned(node, hint)
  await until(() => pings(a, "a", "b", { waitSeconds: 1 }), "plain VXLAN carries a ping")
  await until(() => [a, b].every((node) => node.status().health === "ok"), "both nodes are healthy")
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

  test("use VXLAN and warn where the tunnel's ports are closed, lose nothing on the way, and need no server then", () =>
    withCluster({ nodes: ["a", "b", "hub"], start: false }, async (cluster) => {
      const [a, b, hub] = cluster.nodes as [TestNode, TestNode, TestNode]
      usePublicAddresses(cluster)
      const rules = cluster.nodes.map((node) => dropInput(node, "-p udp --dport 4794:4795"))
      await hub.serve()
      for (const node of [a, b]) await node.join(hub)
      await shareNetwork([a, b])
      await until(() => pings(a, "a", "b", { waitSeconds: 1 }), "a first ping passes")
      const stream = new PingStream(a, "a", "b", { perSecond: 20 })
      await expectFallback(a, b, "allow UDP ports 4794 and 4795")
      await hub.stop("SIGKILL")
      await stream.flows(60)
      await hub.serve()
      for (const open of rules) open()
      await untilPair(a, b, "wireguard")
      expect(await stream.stop()).toEqual([])
      await expectEncrypted(a, b, cluster, "wireguard")
    }))

  test("encrypt over a TLS link where VXLAN is closed too, also if that begins later", () =>
    withPublicPair("198.51.100.", async (a, b, cluster) => {
      const tap = await UnderlayTap.start(cluster)
      for (const node of [a, b]) dropInput(node, "-p udp --dport 4794:4795")
      const closeVxlan = () =>
        [a, b].map(({ machine }) => {
          const rule = "INPUT -i eth0 -p udp --dport 4789 -j DROP"
          machine.run(`iptables -I ${rule}`)
          return () => machine.run(`iptables -D ${rule}`)
        })
      const rules = closeVxlan()
      await form(a, b)
      await untilPair(a, b, "tls a")
      await until(() => pings(a, "a", "b", { waitSeconds: 1 }), "a ping passes")
      expect(await tap.contains(SECRET)).toBe(false)
      for (const open of rules) open()
      await expectFallback(a, b, "allow UDP ports 4794 and 4795")
      closeVxlan()
      await untilPair(a, b, "tls a")
      await until(() => pings(a, "a", "b", { waitSeconds: 1 }), "a ping passes again")
      expect([a, b].flatMap(clearTextWarnings)).toEqual([])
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

  test("use VXLAN and warn while a firewall drops VXLAN inside the tunnel, and then return to it", () =>
    withPublicPair("198.51.100.", async (a, b, cluster) => {
      const chain = 'type filter hook input priority 0; iifname "ovl-wg" udp dport 4789 drop;'
      b.machine.run(`nft add table inet inner { chain c { ${chain} }; }`)
      await form(a, b)
      await expectFallback(a, b, "allow UDP port 4789 on ovl-wg")
      b.machine.run("nft delete table inet inner")
      await expectEncrypted(a, b, cluster, "wireguard")
    }))

  for (const [family, prefix, firewall] of [
    ["IPv4", "198.51.100.", "iptables"],
    ["IPv6", "2001:db8::", "ip6tables"],
  ] as const)
    test(`use VXLAN over ${family} and warn while the tunnel has no path, and then return to it`, () =>
      withPublicPair(prefix, async (a, b, cluster) => {
        // Without the fallback, the nodes open no TLS link.
        await a.serve({ extra: ["--no-fallback"] })
        await b.join(a, { extra: ["--no-fallback", "--prefer-tunnel"] })
        await shareNetwork([a, b])
        await expectEncrypted(a, b, cluster, "wireguard")
        const programs = new Set(["iptables", firewall])
        const rules = [...programs].flatMap((each) =>
          [a, b].map((node) => dropInput(node, "-p udp --dport 4794", each)),
        )
        await expectFallback(a, b, "allow UDP ports 4794 and 4795")
        await until(() => problemCodes(a).includes("handshake_failed"), "the tunnel counts as down")
        const { checks } = JSON.parse(a.try("doctor --json").stdout) as DoctorView
        expect(checks.filter(({ detail }) => detail.includes("is down"))).toMatchObject([{ level: "warning" }])
        for (const open of rules) open()
        await expectEncrypted(a, b, cluster, "wireguard")
      }))

  test("go on warning of clear text to a node whose daemon is down", () =>
    withPublicPair("198.51.100.", async (a, b) => {
      dropInput(b, "-p udp --dport 4794:4795")
      await form(a, b)
      await expectFallback(a, b, "allow UDP ports 4794 and 4795")
      await b.stop("SIGKILL")
      await until(() => problemCodes(a).includes("node_failed"), "b counts as failed", 80_000)
      expect({ passes: pings(a, "a", "b"), warnings: clearTextWarnings(a) }).toEqual({
        passes: true,
        warnings: [expect.stringMatching(/traffic to b .* not encrypted: .* start the daemon of b/)],
      })
    }))

  test("name the third node whose closed ports end the encryption of two others over IPv6", () =>
    withCluster({ nodes: ["a", "b", "c"], start: false }, async (cluster) => {
      const [a, b, c] = cluster.nodes as [TestNode, TestNode, TestNode]
      usePublicAddresses(cluster, "2001:db8::")
      await form(a, b)
      // Without the fallback, c opens no TLS link.
      for (const program of ["iptables", "ip6tables"]) dropInput(c, "-p udp --dport 4794:4795", program)
      await c.join(a, { extra: ["--no-fallback"] })
      c.ovl("run -d --network red --name c")
      const toA = () => clearTextWarnings(b).find((text) => text.includes("traffic to a ")) ?? ""
      await until(
        () => /fails between (c and .|. and c),/.test(toA()),
        () => `b names c: ${clearTextWarnings(b)}`,
        80_000,
      )
      await c.stop("SIGKILL")
      await untilWarned(b, "start the daemon of c, or remove that node")
      a.ovl("node rm c")
      await expectEncrypted(a, b, cluster, "wireguard")
    }))

  test("keep VXLAN in a lab with sites, without a warning", async () => {
    const lab = new LabCommands(await TestHost.start("machine"))
    try {
      writeFileSync(lab.host.file("/run/lab.yaml"), LAB)
      expect(done(await lab.ovl("lab", "up", "-q", "/run/lab.yaml"))).toBe("done")
      const { paths, problems } = JSON.parse((await lab.on("a", "ovl status --json")).stdout) as StatusView
      expect(paths).toMatchObject([{ node: "b", kind: "vxlan" }])
      expect(problems.map(({ code }) => code)).not.toContain("path_unencrypted")
    } finally {
      await lab.host.close()
    }
  })

  const released = isRoot ? releasedProgram("0.5.0") : { missing: NOT_ROOT }
  const before = "path" in released ? [released.path] : []
  const testWithRelease = testUnless("missing" in released ? released.missing : null)

  testWithRelease("keep VXLAN in a cluster that 0.5.0 founded, and warn until one prefers the tunnel", () =>
    withPublicPair("198.51.100.", async (a, b, cluster) => {
      for (const node of [a, b]) node.program = before
      await form(a, b)
      await upgradeAllAtOnce([a, b])
      await untilWarned(b, "restart the daemon of b with --prefer-tunnel")
      expect(b.network("red").mtu).toBe(1450)
      await b.resume({ extra: ["--prefer-tunnel"] })
      await expectEncrypted(a, b, cluster, "wireguard")
    }),
  )
})
