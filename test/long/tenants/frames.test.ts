/** What other nodes accept from a limited one, with real WireGuard. Two tenants have a network `red` with the same subnet. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { availableImplementation } from "../../../src/kernel/tunnel/wireguard.ts"
import { PacketSocket } from "../../../src/linux/net/packet-socket.ts"
import type { NetworkView } from "../../../src/model/networks/network.ts"
import { relayedAddress } from "../../../src/model/tunnel/addresses.ts"
import { OUTSIDE, TestCluster, type TestNode, withCluster } from "../../support/cluster.ts"
import { ethernet } from "../../support/frames.ts"
import { describeUnless, NOT_ROOT, notInstalled, testUnless } from "../../support/needs.ts"
import { ask, serveIn } from "../../support/service-ports.ts"
import { dropInput, hideWireguard, SECRET, UnderlayTap, untilPair } from "../../support/tunnel.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(180_000)

const ETH_P_ALL = 3
/** For experiments (IEEE 802). */
const ETHER_TYPE = 0x88b5
const MACS = { from: "06:00:00:00:00:01", to: "06:00:00:00:00:02" }
const LARGE = { message: "get 100000" }

const redOf = (node: TestNode, tenant: string) => node.get<NetworkView>(`networks/red?tenant=${tenant}`)
const tunnelOf = (node: TestNode) => node.status().tunnel!.address
const limitedToken = (server: TestNode) => server.ovl("token create --limited --tenant acme")

function createTenants(server: TestNode): void {
  for (const tenant of ["acme", "beta"]) {
    server.ovl(`tenant create ${tenant}`)
    server.ovl(`network create red --subnet 10.65.1.0/24 --tenant ${tenant}`)
  }
}

/** A namespace with the address 10.65.1.`host` that answers on port 80. */
async function attach(node: TestNode, tenant: string, host: number) {
  const name = `${tenant}-${node.name}`
  node.machine.run(`ip netns add ${name}`)
  node.ovl(`attach --tenant ${tenant} --network red --netns ${name} --name ${name} --ip 10.65.1.${host}`)
  await serveIn(node, `/run/netns/${name}`, name)
  return { machine: node.machine, netns: `/run/netns/${name}` }
}

describeUnless(NOT_ROOT, notInstalled("python3", "tcpdump"))("a limited node", () => {
  let cluster: TestCluster
  let tap: UnderlayTap
  let hub: TestNode
  let peer: TestNode
  let laptop: TestNode
  let onLaptop: Awaited<ReturnType<typeof attach>>

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["hub", "peer"] })
    ;[hub, peer] = cluster.nodes as [TestNode, TestNode]
    tap = await UnderlayTap.start(cluster)
    createTenants(hub)
    laptop = await cluster.addNode("laptop")
    laptop.machine.run("ip link set eth0 mtu 1400")
    await laptop.launch(["join", hub.address, "--token", limitedToken(hub)])
    await Promise.all([attach(peer, "acme", 2), attach(peer, "beta", 2), attach(hub, "beta", 3)])
    onLaptop = await attach(laptop, "acme", 3)
  })
  afterAll(() => cluster.close())

  async function send(from: TestNode, vni: number, text: string, [source, to]: readonly string[]): Promise<void> {
    const header = Buffer.from([8, 0, 0, 0, vni >> 16, (vni >> 8) & 255, vni & 255, 0])
    const socket = await from.machine.enter(() => Bun.udpSocket({ hostname: source }))
    socket.send(Buffer.concat([header, ethernet(MACS, ETHER_TYPE, Buffer.from(text))]), 4789, to!)
    socket.close()
  }

  /**
   * Whether the laptop's frame reaches the tenant's VXLAN device on `peer`. One of acme's follows it, and must arrive.
   * `beforeSending` runs after the last call of the daemon of `peer`.
   */
  async function arrives(tenant: string, ends?: string[], beforeSending = () => {}): Promise<boolean> {
    const inTunnel = [tunnelOf(laptop), tunnelOf(peer)]
    const open = (name: string) => {
      const namespace = peer.machine.file(redOf(peer, name).local!.netns)
      return PacketSocket.open({ namespace, device: "vxlan1", protocol: ETH_P_ALL })
    }
    const has = (socket: PacketSocket, text: string) => {
      for (let frame = socket.receive(); frame !== null; frame = socket.receive())
        if (Buffer.from(frame.bytes).includes(text)) return true
      return false
    }
    using target = open(tenant)
    using own = open("acme")
    beforeSending()
    await send(laptop, redOf(hub, tenant).vni, "first frame", ends ?? inTunnel)
    await send(laptop, redOf(hub, "acme").vni, "last frame", inTunnel)
    await until(() => has(own, "last frame"), "the frame of its own tenant arrives")
    return has(target, "first frame")
  }

  test("reaches its tenant's workloads in WireGuard, and lowers only that tenant's MTU", async () => {
    expect(ask(onLaptop, "10.65.1.2", 80, { message: SECRET })).toBe(`acme-peer 10.65.1.3 ${SECRET.length}`)
    expect(ask(onLaptop, "10.65.1.2", 80, LARGE)).toBe("acme-peer 10.65.1.3 10")
    expect(await tap.contains(SECRET)).toBe(false)
    expect(["acme", "beta"].map((tenant) => redOf(peer, tenant).mtu)).toEqual([1_290, 1_450])
    await untilPair(hub, peer, "vxlan")
  })

  test("is the reason that `status`, `node ls`, `doctor` and `trace` give for the path", async () => {
    await untilPair(laptop, peer, "wireguard")
    for (const node of [laptop, peer]) {
      expect(node.status().health).toBe("ok")
      expect(node.status().paths!.map(({ why }) => why)).toContain("laptop is limited")
      expect(node.try("node ls").stderr).toContain(": laptop is limited")
      expect(node.try("doctor -v").stdout).toContain("WireGuard; laptop is limited")
    }
    expect(peer.ovl("trace --tenant acme acme-peer acme-laptop")).toMatch(/ovl-wg .*laptop is limited/)
  })

  test("lists no tenant whose networks it cannot count", () => {
    expect(laptop.ovl("tenant ls -q")).toBe("acme")
  })

  test("gets its own tenant's frames through the tunnel, and no others", async () => {
    expect([await arrives("acme"), await arrives("beta")]).toEqual([true, false])
    expect(peer.machine.run("nft list table inet ovl-limited")).toContain(`${tunnelOf(laptop)} : jump`)
    expect(laptop.machine.try(`ping -n -c1 -W1 ${tunnelOf(peer)}`).status).toBe(1)
    expect(hub.machine.try(`ping -n -c1 -W10 ${tunnelOf(laptop)}`).status).toBe(0)
  })

  test("gets no plain frame through", async () => {
    expect(peer.machine.run("nft list set inet ovl nodes4")).not.toContain(laptop.address)
    for (const tenant of ["acme", "beta"]) expect(await arrives(tenant, [laptop.address, peer.address])).toBe(false)
  })

  test("is filtered between a flush of the firewall and its repair", async () => {
    const flush = () => {
      peer.daemon!.signal("SIGSTOP")
      peer.machine.run("nft flush ruleset")
    }
    const passes = await arrives("beta", undefined, flush).finally(() => peer.daemon!.signal("SIGCONT"))
    expect(passes).toBe(false)
  })

  test("is filtered again after a flushed firewall, and after a restart", async () => {
    peer.machine.run("nft flush ruleset")
    await until(() => peer.machine.run("nft list tables").includes("ovl-limited"), "the table is back")
    expect(await arrives("beta")).toBe(false)
    await peer.stop("SIGKILL")
    await peer.resume()
    expect(await arrives("beta")).toBe(false)
  })

  test("is widened and narrowed when `node update` returns", async () => {
    hub.ovl("node update laptop --access limited --tenant acme --tenant beta")
    expect(await arrives("beta")).toBe(true)
    hub.ovl("node update laptop --access limited --tenant acme")
    expect(await arrives("beta")).toBe(false)
    hub.ovl("node update laptop --access admin")
    expect(peer.machine.run("nft list set inet ovl nodes4")).toContain(laptop.address)
    expect(ask(onLaptop, "10.65.1.2", 80, LARGE)).toBe("acme-peer 10.65.1.3 10")
    await untilPair(laptop, peer, "vxlan")
    hub.ovl("node update laptop --access limited --tenant acme")
    expect(peer.machine.run("nft list set inet ovl nodes4")).not.toContain(laptop.address)
    await untilPair(laptop, peer, "wireguard")
    expect([await arrives("beta"), await arrives("acme", [laptop.address, peer.address])]).toEqual([false, false])
  })

  test("has only its tenant's published ports, in both directions", async () => {
    const client = { machine: cluster.outside, source: OUTSIDE }
    const publish = (tenant: string, member: string, port: number) =>
      hub.ovl(`service create ${member} --tenant ${tenant} --network red --check none --port 80 -p ${port}:80`)
    publish("acme", "acme-laptop", 8080)
    publish("acme", "acme-peer", 8081)
    publish("beta", "beta-peer", 8082)
    for (const node of [hub, peer, laptop]) {
      expect(ask(client, node.address, 8080, { message: "x".repeat(50_000) })).toBe(`acme-laptop ${OUTSIDE} 50000`)
      expect(ask(client, node.address, 8080, LARGE)).toBe(`acme-laptop ${OUTSIDE} 10`)
      expect(ask(client, node.address, 8081, LARGE)).toBe(`acme-peer ${OUTSIDE} 10`)
    }
    expect(ask({ machine: laptop.machine }, hub.address, 8080)).toStartWith("acme-laptop ")
    expect([hub, laptop].map(({ address }) => ask(client, address, 8082))).toEqual([
      `beta-peer ${OUTSIDE} 1`,
      "ECONNREFUSED",
    ])
    expect(hub.machine.run("ip link show ovl_ingress_wg")).toContain("mtu 1390")
    expect(laptop.try("doctor -v").stdout).toMatch(/published ports .*no rule found that closes one/)
  })

  test("reaches no other tenant's port by the transit that they share", async () => {
    hub.ovl("network create vault --secure --tenant beta")
    peer.machine.run("ip netns add vault")
    peer.ovl("attach --tenant beta --network vault --netns vault --name vault")
    await serveIn(peer, "/run/netns/vault", "vault")
    hub.ovl("service create vault --tenant beta --network vault --check none --port 80 -p 8083:80")
    const [pair] = /247\.112\.\d+\.\d+/.exec(peer.machine.run("nft list set inet ovl-ingress limited4"))!
    const request = (transitPort: number) => {
      laptop.machine.run(`iptables -t nat -A OUTPUT -p tcp -d ${OUTSIDE} --dport ${transitPort} -j DNAT --to ${pair}`)
      return ask({ machine: laptop.machine }, OUTSIDE, transitPort, { waitSeconds: 2 }).split(" ")[0]
    }
    expect([request(8081), request(8083)]).toEqual(["acme-peer", "timeout"])
    expect(ask({ machine: cluster.outside }, hub.address, 8083)).toStartWith("vault ")
  })

  test("is not waited for when another tenant's port changes", async () => {
    await laptop.stop()
    expect(hub.try("service update beta-peer --tenant beta -p 8084:80")).toMatchObject({ status: 0, stderr: "" })
    expect(hub.try("service update acme-peer --tenant acme -p 8085:80").stderr).toContain("laptop")
    await laptop.resume()
  })

  test("is filtered through a relay, which forwards only WireGuard, and over a TLS link", async () => {
    dropInput(peer, `-s ${laptop.address} -p udp`)
    dropInput(laptop, `-s ${peer.address} -p udp`)
    await untilPair(laptop, peer, "relay hub")
    const relayed = [laptop, peer].map((node) => relayedAddress(tunnelOf(node)))
    expect([await arrives("acme"), await arrives("beta"), await arrives("beta", relayed)]).toEqual([true, false, false])
    dropInput(laptop, `-s ${hub.address} -p udp`)
    await untilPair(laptop, peer, "tls hub")
    expect([await arrives("acme"), await arrives("beta"), await arrives("beta", relayed)]).toEqual([true, false, false])
  })

  test("leaves no table behind", async () => {
    laptop.ovl("leave")
    for (const { machine } of [hub, peer])
      await until(() => !machine.run("nft list ruleset").includes("limited"), "the rules are gone")
    expect(ask({ machine: cluster.outside }, hub.address, 8085)).toStartWith("acme-peer ")
  })
})

describeUnless(NOT_ROOT, notInstalled("python3"))("a limited node", () => {
  const inKernel = availableImplementation() === "kernel" ? "the kernel's WireGuard cannot be hidden" : null

  testUnless(inKernel)("without WireGuard says so, and gets no endpoint", () =>
    withCluster({ nodes: ["hub"] }, async (cluster) => {
      const hub = cluster.node("hub")
      const laptop = await cluster.addNode("laptop")
      hideWireguard(laptop)
      createTenants(hub)
      await laptop.launch(["join", hub.address, "--token", limitedToken(hub)])
      await until(() => laptop.status().problems[0]?.code === "wireguard_missing", "its status says so")
      expect(laptop.status().health).toBe("degraded")
      await expect(attach(laptop, "acme", 2)).rejects.toThrow("from a limited node: this host has no WireGuard")
      expect(hub.status().health).toBe("ok")
    }),
  )

  test("leaves a dead host out of a published port while no server answers, but not one without a daemon", () =>
    withCluster({ nodes: ["hub", "peer"] }, async (cluster) => {
      const hub = cluster.node("hub")
      const peer = cluster.node("peer")
      const laptop = await cluster.addNode("laptop")
      createTenants(hub)
      await laptop.launch(["join", hub.address, "--token", limitedToken(hub)])
      await Promise.all([attach(hub, "acme", 2), attach(peer, "acme", 3)])
      hub.ovl("service create web --tenant acme --network red --select any --check none --port 80 -p 8080:80")
      await Promise.all([untilPair(laptop, hub, "wireguard"), untilPair(laptop, peer, "wireguard")])
      const member = () => ask({ machine: cluster.outside }, laptop.address, 8080).split(" ")[0]
      await hub.stop()
      const silence = () => laptop.status().problems.find(({ code }) => code === "service_host_silent")?.message
      await cluster.powerOff(peer)
      await until(() => !!silence()?.includes("peer"), "the laptop notices")
      expect(silence()).toEndWith("do not answer this node: peer")
      expect(new Set(Array.from({ length: 10 }, member))).toEqual(new Set(["acme-hub"]))
    }))

  test("on an IPv6 underlay moves only its own tenant into the tunnel", () =>
    withCluster({ nodes: ["hub", "peer", "laptop"], start: false }, async (cluster) => {
      const [hub, peer, laptop] = cluster.nodes as [TestNode, TestNode, TestNode]
      for (const [at, { machine }] of cluster.nodes.entries())
        machine.sh(`ip -4 addr flush dev eth0; ip addr add fd00:1::${at + 1}/64 dev eth0 nodad`)
      await hub.launch(["serve"])
      await peer.launch(["join", "fd00:1::1", "--token", hub.ovl("token create")])
      createTenants(hub)
      const [acme, beta] = await Promise.all([attach(hub, "acme", 2), attach(hub, "beta", 2)])
      await Promise.all([attach(peer, "acme", 3), attach(peer, "beta", 3)])
      await laptop.launch(["join", "fd00:1::1", "--token", limitedToken(hub)])
      await attach(laptop, "acme", 4)
      expect(ask(acme, "10.65.1.4", 80, LARGE)).toBe("acme-laptop 10.65.1.2 10")
      expect(ask(acme, "10.65.1.3", 80, LARGE)).toBe("acme-peer 10.65.1.2 10")
      expect(ask(beta, "10.65.1.3", 80, LARGE)).toBe("beta-peer 10.65.1.2 10")
      expect(["acme", "beta"].map((tenant) => redOf(hub, tenant).mtu)).toEqual([1_370, 1_430])
      laptop.ovl("leave")
      await until(() => redOf(hub, "acme").mtu === 1_430, "the network is plain again")
      expect(ask(acme, "10.65.1.3", 80, LARGE)).toBe("acme-peer 10.65.1.2 10")
    }))
})
