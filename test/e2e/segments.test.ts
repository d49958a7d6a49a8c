/**
 * Networks without a subnet, networks without a gateway, point-to-point subnets, and addresses that ovl has not
 * assigned.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { PacketSocket } from "../../src/linux/net/packet-socket.ts"
import type { NetworkView } from "../../src/model/networks/network.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { ethernet, routerAdvertisement, tagged } from "../support/frames.ts"
import { describeAsRoot } from "../support/needs.ts"
import { becomesTrue, until } from "../support/wait.ts"

const EXPERIMENTAL = 0x88b5
const FOREIGN = "52:54:00:12:34:56"
const BROADCAST = "ff:ff:ff:ff:ff:ff"
const PAUSE = 1
const FRAMES_MAX = 1_000

let cluster: TestCluster
let one: TestNode
let two: TestNode

/** The workloads a, b and d are on the wire. Only d is on the second node. */
const nodeOf = (workload: string) => (workload === "d" ? two : one)
const inside = (workload: string, ...commands: string[]) =>
  nodeOf(workload).machine.run(["ip", "netns", "exec", `ovl-${workload}`, "sh", "-ec", commands.join("; ")])
const pings = (workload: string, address: string) =>
  nodeOf(workload).machine.try(`ip netns exec ovl-${workload} ping -c1 -W2 ${address}`).status === 0
const etc = (workload: string, file: string) => nodeOf(workload).exec(workload, `cat /etc/${file}`)

function socketOf(workload: string): PacketSocket {
  const namespace = nodeOf(workload).machine.file(`/run/netns/ovl-${workload}`)
  return PacketSocket.open({ namespace, device: "eth0", promiscuous: true })
}

/** Frames that a switch or a network with subnets would hold back, by a name that is also their payload. */
function unusualFrames(): Map<string, Buffer> {
  const frames = new Map<string, Buffer>()
  const add = (name: string, to: string, { from = FOREIGN, type = EXPERIMENTAL, build = ethernet, bytes = 0 } = {}) =>
    frames.set(name, build({ from, to }, type, Buffer.from(`rest of a tag <${name}>`.padEnd(bytes))))
  for (let last = 0; last < 16; last++) if (last !== PAUSE) add(`group ${last}`, `01:80:c2:00:00:0${last.toString(16)}`)
  for (const name of ["a", "b", "d"]) add(`to ${name}`, one.endpoint(name).mac)
  add("from d", BROADCAST, { from: one.endpoint("d").mac })
  add("unknown", "52:54:00:00:00:01")
  add("llc", "09:00:2b:00:00:05", { type: 46 })
  add("qinq", BROADCAST, { type: 0x88a8 })
  add("malformed ip", BROADCAST, { type: 0x0800 })
  add("full vlan", BROADCAST, { build: tagged, bytes: one.network("wire").mtu })
  return frames
}

/** Sends the frames from a, and returns those that b or d has not received. */
async function lostFrames(): Promise<string[]> {
  const frames = unusualFrames()
  const sender = socketOf("a")
  const receivers = ["b", "d"].map((name) => ({ name, socket: socketOf(name), text: "" }))
  const lost = () =>
    receivers.flatMap((each) => {
      for (const { bytes } of each.socket.drain(FRAMES_MAX)) each.text += Buffer.from(bytes).toString("latin1")
      return [...frames.keys()]
        .filter((name) => !each.text.includes(`<${name}>`))
        .map((name) => `${each.name}: ${name}`)
    })
  try {
    for (const frame of frames.values()) sender.send(frame)
    await becomesTrue(async () => lost().length === 0, 5_000)
    return lost()
  } finally {
    for (const socket of [sender, ...receivers.map((each) => each.socket)]) socket.close()
  }
}

describeAsRoot("plain segments", () => {
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    one = cluster.node("n1")
    two = cluster.node("n2")
    one.ovl("network create wire --subnet none")
    for (const name of ["a", "b", "d"]) nodeOf(name).ovl(`run -d --network wire --name ${name}`)
  })
  afterAll(() => cluster.close())
  wireTests()
  subnetTests()
  lifeTests()
})

function wireTests(): void {
  test("a network without a subnet has no addresses, egress or name server, and refuses what needs them", () => {
    const implied = { subnets: [], internal: true, multicast: true, allowSpoof: true, noDhcp: true }
    expect(two.network("wire")).toMatchObject(implied)
    expect(one.endpoint("d")).toMatchObject({ ip: null, ip6: null, egress: null })
    expect(inside("a", "ip -4 -o address show scope global", "ip -4 route show default")).toBe("")
    expect(etc("a", "resolv.conf")).not.toContain("nameserver")
    expect(etc("a", "hosts")).toContain("127.0.1.1\ta")
    expect(one.try("run -d --network wire --ip 10.0.0.1").stderr).toContain("10.0.0.1: network wire has no subnet")
    expect(one.try("run -d --network wire -p 80:80").stderr).toContain("wire has no gateway")
    expect(one.try("network rm wire").stderr).toContain("has endpoints")
    expect(one.ovl("graph") + one.ovl("endpoint ls") + one.ovl("events")).not.toMatch(/null|undefined/)
  })

  test("every frame reaches every endpoint of a network without a subnet, on both hosts", async () => {
    expect(await lostFrames()).toEqual([])
  })

  test("an interface on a network without a subnet has the kernel's link-local address and accepts a router, and br0 is silent", async () => {
    const linkLocal = (name: string) => /fe80[^/]+/.exec(inside(name, "ip -6 address show eth0 -tentative"))?.[0]
    await until(() => linkLocal("a") !== undefined && linkLocal("d") !== undefined, "both addresses are usable")
    expect(pings("a", `${linkLocal("d")}%eth0`)).toBe(true)
    const router = socketOf("a")
    const advertisement = routerAdvertisement("fe80::1", "ff02::1", 600)
    router.send(ethernet({ from: FOREIGN, to: "33:33:00:00:00:01" }, 0x86dd, advertisement))
    router.close()
    await until(() => inside("d", "ip -6 route show default").includes("fe80::1"), "d has a default route")
    const [bridge] = JSON.parse(one.machine.run(`ip -n ${one.hidden("wire")} -s -j link show br0`))
    expect(bridge.stats64.tx.packets).toBe(0)
  })

  test("workloads on a network without a subnet may exchange their MACs", () => {
    const [ofB, ofD] = ["b", "d"].map((name) => one.endpoint(name).mac)
    inside("b", `ip link set eth0 address ${ofD}`, "ip address add 10.9.0.0/31 dev eth0")
    inside("d", `ip link set eth0 address ${ofB}`, "ip address add 10.9.0.1/31 dev eth0")
    expect(pings("b", "10.9.0.1")).toBe(true)
    expect(one.ovl("ping -c 1 b d")).toContain("10.9.0.1")
    expect(one.try("ping -c 1 b 10.9.0.1").status).toBe(0)
  })
}

function subnetTests(): void {
  const connect = (network: string, ...workloads: string[]) =>
    workloads.map((name) => {
      nodeOf(name).ovl(`network connect ${network} ${name}`)
      const { ip, ip6 } = one.endpoint(`${name}.${network}`)
      return [ip, ip6]
    })

  test("a /31 with a /127 has two endpoints and no gateway", () => {
    one.ovl("network create link --subnet 10.1.0.0/31 --subnet fd00:1::/127")
    expect(connect("link", "a", "d")).toEqual([
      ["10.1.0.0/31", "fd00:1::/127"],
      ["10.1.0.1/31", "fd00:1::1/127"],
    ])
    expect([pings("d", "10.1.0.0"), pings("d", "fd00:1::")]).toEqual([true, true])
    expect(one.try("ping -c 1 a d").status).toBe(0)
    expect(one.try("network connect link b").stderr).toContain("no free address in 10.1.0.0 to 10.1.0.1")
  })

  test("without a gateway the first address is an endpoint's, and names come from other networks only", () => {
    one.ovl("network create transit --subnet 10.2.0.0/30 --gateway none")
    expect(connect("transit", "a", "d").map(([ip]) => ip)).toEqual(["10.2.0.1/30", "10.2.0.2/30"])
    expect(pings("d", "10.2.0.1")).toBe(true)
    expect(one.machine.run(`ip -n ${one.hidden("transit")} -o address show br0`)).toBe("")
    expect(one.endpoint("a.transit").egress).toBeNull()
    expect(etc("a", "resolv.conf")).not.toContain("nameserver")
    one.ovl("network create lan --subnet 10.3.0.0/24 --no-dhcp")
    expect(one.network("lan").noDhcp).toBe(true)
    connect("lan", "a", "d")
    expect(etc("a", "resolv.conf").match(/nameserver.*/g)).toEqual(["nameserver 10.3.0.1"])
    expect([...new Set(one.exec("a", "getent ahostsv4 d").match(/^\S+/gm))]).toEqual(["10.3.0.3"])
  })

  test("--allow-spoof alone warns once; with --multicast a floating address and a further MAC cross hosts", () => {
    expect(one.try("network create half --allow-spoof").stderr).toContain("other hosts only with --multicast")
    expect(one.status().problems.map(({ code }) => code)).not.toContain("spoof_without_multicast")
    const created = one.json<NetworkView>("network create ha --subnet 10.4.0.0/24 --allow-spoof --multicast")
    expect(created.problems).toBeUndefined()
    for (const name of ["a", "b", "d"]) nodeOf(name).ovl(`network connect ha ${name} --ifname ha`)
    // As VRRP does it: the address moves together with a virtual MAC.
    const take = [
      "ip link add vrrp link ha up address 00:00:5e:00:01:01 type macvlan",
      "ip addr add 10.4.0.99 dev vrrp",
    ]
    for (const holder of ["d", "b"]) {
      inside(holder, "sysctl -w net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2", ...take)
      expect(pings("a", "10.4.0.99")).toBe(true)
      expect(inside("a", "ip neigh show 10.4.0.99")).toContain("00:00:5e:00:01:01")
      inside(holder, "ip link del vrrp")
    }
  })
}

function lifeTests(): void {
  test("a restarted daemon leaves a network without a subnet as it is, and repairs a port's forwarding mask", async () => {
    await two.resume()
    const isInSync = () => two.get<NetworkView>("networks/wire?kernel=true").kernel?.inSync === true
    expect(isInSync()).toBe(true)
    expect(two.ovl("events")).not.toContain("repair")
    const hidden = `ip -n ${two.hidden("wire")}`
    two.machine.run(`${hidden} link set vxlan1 type bridge_slave group_fwd_mask 0`)
    await until(() => two.machine.run(`${hidden} -d link show vxlan1`).includes("0xfffd"), "the mask is back")
    expect(await lostFrames()).toEqual([])
    expect(two.status().problems.map(({ code }) => code)).toEqual(["single_server"])
  })

  test("a workload gets the same MAC again, and a network without a subnet is removed with its endpoints", async () => {
    const { mac } = one.endpoint("b")
    one.ovl("rm --force b")
    two.ovl("run -d --network wire --name b")
    expect(two.endpoint("b").mac).toBe(mac)
    one.ovl("network rm --force wire")
    expect(one.ovl("endpoint ls")).not.toContain(" wire ")
  })
}
