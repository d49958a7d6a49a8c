/** A public server, and two nodes with the same private address behind two NATs. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import type { TestHost } from "../support/host.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"
import {
  carriesTcp,
  closePassthrough,
  fragmentsOf,
  HOME_ADDRESS,
  PingStream,
  pings,
  putBehindNat,
  readdress,
  SECRET,
  tunnelBytesOf,
  UnderlayTap,
  untilPath,
  untilRelayed,
  wgShow,
} from "../support/tunnel.ts"
import { loadIdentity } from "../../src/agent/host/identity.ts"

describeAsRoot("nodes behind NAT", () => {
  let cluster: TestCluster
  let tap: UnderlayTap
  let hub: TestNode
  let home: TestNode
  let laptop: TestNode
  let laptopRouter: TestHost
  let openPassthrough: () => void

  const RANDOM_PORTS = "POSTROUTING -o eth0 -j MASQUERADE --random-fully"
  const bothUse = (path: "direct" | "relay") =>
    Promise.all([untilPath(home, laptop, path), untilPath(laptop, home, path)])

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["hub", "home", "laptop"], start: false })
    ;[hub, home, laptop] = cluster.nodes as [TestNode, TestNode, TestNode]
    await putBehindNat(cluster, home)
    laptopRouter = await putBehindNat(cluster, laptop)
    laptopRouter.run(`iptables -t nat -I ${RANDOM_PORTS}`)
    // As on a host with Docker.
    hub.machine.run("iptables -P FORWARD DROP")
    tap = await UnderlayTap.start(cluster)
    await hub.serve()
    const token = hub.ovl("token create")
    await Promise.all([home, laptop].map((node) => node.launch(["join", hub.address, "--token", token])))
  })
  afterAll(() => cluster.close())

  test("join like any other, and their first packets arrive, on a network that is not secure too", () => {
    expect(hub.nodes().map(({ address, nat }) => [address, nat])).toEqual([
      [HOME_ADDRESS, true],
      [hub.address, undefined],
      [HOME_ADDRESS, true],
    ])
    hub.ovl("network create open")
    hub.ovl("network create vault --secure")
    for (const node of [hub, home, laptop]) node.ovl(`run -d --network open,vault --name ${node.name}`)
    expect(hub.network("open").mtu).toBe(1390)
    for (const [from, to] of [
      [hub, "laptop"],
      [home, "laptop"],
      [home, "hub"],
    ] as const)
      for (const target of [to, `${to}.vault`])
        expect(pings(from, from.name, target, { mtu: 1390 }), `${from.name} to ${target}`).toBe(true)
  })

  test("go through the server where a NAT changes ports, and status, node ls and doctor say so", async () => {
    await bothUse("relay")
    expect(home.ovl("status")).toMatch(/behind NAT\n +hub: direct to 192.168.1.51:4794\n +laptop: relay through hub/)
    expect(home.ovl("node ls")).toMatch(/^laptop +10.0.0.2 \(NAT\) .* relay through hub$/m)
    expect(home.try("doctor -v").stdout).toMatch(/tunnel home - laptop +relay through hub/)
    expect(home.ovl("metrics")).toContain('ovl_tunnel_peers{path="relay"} 1')
  })

  test("are not mistaken for each other by doctor, although they have one address", () => {
    const { stdout } = laptop.try("doctor -v")
    expect(stdout).toMatch(/ egress +a packet from laptop to 192.168.1.51 /)
    expect(stdout).toMatch(/^skipped +clock .*behind NAT/m)
  })

  test("trace a port that they publish themselves up to its workload", () => {
    laptop.ovl("run -d --network open --name shop -p 8080:80")
    const { stderr } = laptop.try(`trace laptop ${HOME_ADDRESS} --port 8080`)
    laptop.ovl("rm -f shop")
    expect(stderr).toContain("no program in shop listens on TCP port 80")
  })

  test("have their packets passed through as they are, also without the server's daemon", async () => {
    await untilRelayed(home, laptop, "passthrough")
    const atKill = new PingStream(home, "home", "laptop")
    const table = () =>
      hub.machine
        .run("nft --handle list table ip ovl-relay")
        .split(/[\s,{}]+/)
        .sort()
    const before = table()
    const carried = tunnelBytesOf(hub)
    await atKill.flows()
    await hub.stop("SIGKILL")
    const lostAtKill = await atKill.stop()
    // No pings run beside the transfer, because its burst can overflow the socket of wireguard-go.
    expect(await carriesTcp(home, "home", laptop, "laptop")).toBe(true)
    expect(tunnelBytesOf(hub) - carried).toBeLessThan(500_000)
    const atStart = new PingStream(home, "home", "laptop")
    await atStart.flows()
    await hub.resume()
    await untilPath(hub, home, "direct")
    const lostAtStart = await atStart.stop()
    expect({ lostAtKill, lostAtStart, table: table() }).toEqual({ lostAtKill: [], lostAtStart: [], table: before })
  })

  test("lose no packet of the passthrough while their keys and the relay's change", async () => {
    const stream = new PingStream(home, "home", "laptop.vault")
    const rotation = await hub.machine.start([...hub.program, "node", "rotate-key", "--all"]).ended
    expect([rotation.status, await stream.stop()]).toEqual([0, []])
  })

  test("are relayed nested where the server's further ports are closed, and their TCP needs no fragments", async () => {
    openPassthrough = closePassthrough(hub)
    await untilRelayed(home, laptop, "nested")
    const { why } = home.status().paths!.find(({ node }) => node === "laptop")!
    expect(why).toMatch(/the relay hub is faster once both nodes reach its UDP ports 2400\d and 2400\d/)
    const fragments = () => [home, laptop].map(fragmentsOf)
    const before = fragments()
    const carried = tunnelBytesOf(hub)
    expect(await carriesTcp(home, "home", laptop, "laptop")).toBe(true)
    expect(tunnelBytesOf(hub) - carried).toBeGreaterThan(1_000_000)
    // Each full-size hello between the daemons is fragmented too. The megabyte alone would make 1,500 fragments.
    for (const [at, count] of fragments().entries()) expect(count - before[at]!).toBeLessThan(100)
    expect(pings(home, "home", "laptop", { mtu: 1390 })).toBe(true)
  })

  test("are relayed sealed, and without the server's daemon", async () => {
    const stream = new PingStream(home, "home", "laptop")
    await hub.stop("SIGKILL")
    const { stdout } = await hub.machine.start("tcpdump -i ovl-wg -n -A -c 100 -Z root --immediate-mode").ended
    expect(stdout).toMatch(/IP 247\.111\.[\d.]+4794 > 247\.111\.[\d.]+4794/)
    expect(stdout).not.toContain(SECRET)
    await hub.resume()
    expect(await stream.stop()).toEqual([])
  })

  test("lose no relayed packet while their keys and the relay's change", async () => {
    const streams = [new PingStream(home, "home", "laptop.vault"), new PingStream(hub, "hub", "laptop")]
    const rotation = await hub.machine.start([...hub.program, "node", "rotate-key", "--all"]).ended
    expect(rotation).toMatchObject({ status: 0 })
    expect(await Promise.all(streams.map((stream) => stream.stop()))).toEqual([[], []])
  })

  test("return to the passthrough without loss when its ports open", async () => {
    const stream = new PingStream(home, "home", "laptop")
    await stream.flows()
    openPassthrough()
    await untilRelayed(home, laptop, "passthrough")
    expect(await stream.stop()).toEqual([])
  })

  test("change to the direct path without loss where both NATs keep ports", async () => {
    const onlyToHub = `FORWARD -i lan ! -d ${hub.address} -j DROP`
    laptopRouter.sh(`iptables -A ${onlyToHub}; iptables -t nat -D ${RANDOM_PORTS}`)
    // A new public address ends the router's mappings, without a sign on the laptop.
    readdress(laptopRouter, "192.168.1.70", "192.168.1.1")
    await until(() => pings(home, "home", "laptop", { waitSeconds: 0.5 }), "the relay follows")
    const stream = new PingStream(home, "home", "laptop")
    await stream.flows()
    laptopRouter.run(`iptables -D ${onlyToHub}`)
    await bothUse("direct")
    expect(await stream.stop()).toEqual([])
    hub.machine.run("nft add table ip cut { chain c { type filter hook forward priority 0; policy drop; }; }")
    const open = closePassthrough(hub)
    await until(() => pings(home, "home", "laptop", { mtu: 1390, waitSeconds: 1 }), "packets pass without the relay")
    hub.machine.run("nft delete table ip cut")
    open()
  })

  test("are followed to another network, and return to the relay if it has no direct path", async () => {
    const streams = [new PingStream(home, "home", "laptop"), new PingStream(hub, "hub", "laptop")]
    laptopRouter.sh(`ip addr add 10.9.0.1/24 dev lan; iptables -t nat -I ${RANDOM_PORTS}`)
    readdress(laptopRouter, "192.168.1.71", "192.168.1.1")
    readdress(laptop.machine, "10.9.0.7", "10.9.0.1")
    await bothUse("relay")
    await Promise.all(streams.map((stream) => stream.stop()))
    await until(() => hub.nodes().some(({ address, nat }) => address === "10.9.0.7" && nat), "the record follows")
  })

  test("call the server again when it has lost its device", async () => {
    const stream = new PingStream(hub, "hub", "laptop")
    hub.machine.run("ip link del ovl-wg")
    await stream.stop()
    await until(() => pings(home, "home", "laptop", { waitSeconds: 1 }), "the relay works again")
  })

  test("reach a server at its forwarded public address, while its packets still arrive from the former one", async () => {
    const address = "198.51.100.7"
    hub.machine.run(`iptables -t nat -A PREROUTING -d ${address} -j DNAT --to-destination ${hub.address}`)
    laptopRouter.run(`ip route add ${address} via ${hub.address}`)
    // Packets over a TLS link would keep the server's session.
    await laptop.launch(["join", "--no-fallback"])
    const noTunnel = "FORWARD -i lan -p udp -j DROP"
    laptopRouter.run(`iptables -A ${noTunnel}`)
    const stream = new PingStream(hub, "hub", "laptop")
    await hub.resume({ extra: ["--public-address", address] })
    await until(() => loadIdentity(laptop.dataDir)!.servers.includes(`${address}:8300`), "the node has the address")
    laptopRouter.run(`iptables -A FORWARD -d ${hub.address} -j DROP`)
    await laptop.launch(["join", "--no-fallback"])
    await until(() => laptop.status().cluster.leader === "hub", "the node is connected")
    const sessionLost = `${laptop.status().tunnel!.publicKey}\t0`
    await until(() => wgShow(hub, "latest-handshakes").includes(sessionLost), "the server begins handshakes")
    laptopRouter.run(`iptables -D ${noTunnel}`)
    await stream.stop()
  })

  test.each(["0.0.0.0", "127.0.0.1", "224.0.0.1"])("are never told the public address %s", (address) => {
    expect(hub.try(`serve --public-address ${address}`).stderr).toContain("that other hosts can reach")
  })

  test("have sent nothing in plain", async () => {
    expect(await tap.contains(SECRET)).toBe(false)
  })
})
