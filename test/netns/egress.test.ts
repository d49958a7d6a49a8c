/** Egress on the real kernel: which packets reach the outside, with which source address, and which are dropped. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { EndpointRecord } from "../../src/model/endpoints/endpoint.ts"
import { endpointRecord, NODE_1, NODE_2, networkRecord, nodeRecord, RED } from "../../src/overlay/fixture.ts"
import { describeFirewalls } from "../support/firewalls.ts"
import type { ClusterParts } from "./overlay-host.ts"
import { capture, describeFrames, type OverlayLab, startOverlayLab } from "./overlay-lab.ts"
import { watchForAbsence } from "../support/wait.ts"

const egress = (last: number) => ({ ifname: "eth1", ip: `172.18.0.${last}/16`, gateway: "172.18.0.1" })
const W1 = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { egress: egress(2) })
const W2 = endpointRecord(2, RED, NODE_1, "10.65.10.3/24", { egress: egress(3) })
const PASSED = " 0% packet loss"
const LOST = "100% packet loss"

describeFirewalls("egress", ({ prepare, either }) => {
  let lab: OverlayLab
  let before: string

  const parts = (endpoints: EndpointRecord[]): ClusterParts => ({
    nodes: [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")],
    networks: [networkRecord(RED, 256)],
    endpoints,
  })
  const reconcile = (endpoints: EndpointRecord[]) => lab.h1.reconcile(NODE_1, parts(endpoints))
  const ping = (from: string, to: string): Promise<string> =>
    lab.h1.shell(`ip netns exec ${from} ping -n -c1 -W1 ${to}`)
  const state = (): Promise<string> =>
    lab.h1.shell(
      "ip -br link | awk '{print $1}'; ip route; ip neigh | grep 172.18; nft list ruleset; find /run/ovl;" +
        "sysctl -a 2>/dev/null | grep -E 'ipv4.*forward' | sort",
    )

  beforeAll(async () => {
    lab = await startOverlayLab()
    prepare(lab.h1.host)
    for (const name of ["w1", "w2"]) await lab.h1.addWorkload(name)
    before = await state()
    await reconcile([W1, W2])
  })
  afterAll(() => lab.close())

  test("packets leave with the node's address as source", async () => {
    const outside = capture(lab.outside.netns)
    expect(await ping("w1", "203.0.113.1")).toContain(PASSED)
    expect(describeFrames(outside.frames()).filter((line) => line.includes("proto 1"))).toEqual([
      "ip 203.0.113.1 > 203.0.113.51 proto 1",
      "ip 203.0.113.51 > 203.0.113.1 proto 1",
    ])
    outside.close()
  })

  test("the workload has its default route, MAC and MTU", async () => {
    expect(await lab.h1.shell("ip -n w1 route show default")).toBe("default via 172.18.0.1 dev eth1 \n")
    expect(await lab.h1.shell("ip -n w1 link show eth1")).toMatch(/mtu 1500 .*02:42:ac:12:00:02/s)
    expect(
      await lab.h1.shell("cat /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv6/conf/ovl_gwbridge/disable_ipv6"),
    ).toBe("0\n1\n")
  })

  test("neighbours, the gateway and the node's own addresses do not answer", async () => {
    expect(await ping("w1", "10.65.10.3")).toContain(PASSED)
    for (const closed of ["172.18.0.3", "172.18.0.1", "192.168.1.51", "203.0.113.51"]) {
      expect(`${closed}: ${await ping("w1", closed)}`).toContain(LOST)
    }
  })

  test.each([1, 0])(
    "neighbours are apart with static ARP too, whether rules see bridged frames (%d) or not",
    async (seen) => {
      await lab.h1.shell(`sysctl -qw net.bridge.bridge-nf-call-iptables=${seen}`)
      await lab.h1.shell("ip -n w1 neigh replace 172.18.0.3 lladdr 02:42:ac:12:00:03 dev eth1 nud permanent")
      const other = capture(lab.h1.namespacePath("w2"))
      expect(await ping("w1", "172.18.0.3")).toContain(LOST)
      expect(describeFrames(other.frames()).filter((line) => line.includes("proto 1"))).toEqual([])
      other.close()
    },
  )

  test("outside hosts reach neither workloads nor other hosts through the node", async () => {
    lab.outside.sh("ip route add 172.18.0.0/16 via 203.0.113.51")
    lab.outside.sh("ip route add 192.168.1.0/24 via 203.0.113.51")
    const other = capture(lab.h2.host.netns)
    const inside = capture(lab.h1.namespacePath("w1"))
    expect(lab.outside.sh("ping -n -c1 -W1 172.18.0.2 || true")).toContain(LOST)
    expect(lab.outside.sh("ping -n -c1 -W1 192.168.1.52 || true")).toContain(LOST)
    expect(describeFrames(inside.frames()).filter((line) => line.startsWith("ip"))).toEqual([])
    expect(describeFrames(other.frames()).filter((line) => line.includes("192.168.1.52"))).toEqual([])
    inside.close()
    other.close()
  })

  test("a workload cannot forge VXLAN, though it would leave with a member's address", async () => {
    const other = capture(lab.h2.host.netns)
    await lab.h1.shell("ip netns exec w1 bash -c 'echo forged > /dev/udp/192.168.1.52/4789'")
    await lab.h1.shell("ip netns exec w1 bash -c 'echo honest > /dev/udp/192.168.1.52/4790'")
    const text = Buffer.concat(other.frames()).toString("latin1")
    expect([text.includes("forged"), text.includes("honest")]).toEqual([false, true])
    other.close()
  })

  test("packets with a foreign source address are dropped", async () => {
    const outside = capture(lab.outside.netns)
    await lab.h1.shell("ip -n w1 addr add 198.51.100.7/32 dev lo; ip -n w1 link set lo up")
    await lab.h1.shell("ip netns exec w1 ping -n -c1 -W1 -I 198.51.100.7 203.0.113.1")
    expect(describeFrames(outside.frames()).filter((line) => line.includes("proto 1"))).toEqual([])
    outside.close()
  })

  test("OVL-USER rules apply and are never rewritten", async () => {
    await lab.h1.shell(
      either(
        "iptables -A OVL-USER -p icmp -d 192.168.1.51 -j ACCEPT",
        "nft add rule ip ovl-filter OVL-USER ip daddr 192.168.1.51 ip protocol icmp accept",
      ),
    )
    expect(await ping("w1", "192.168.1.51")).toContain(PASSED)
    await lab.h1.shell(either("iptables -D OVL-FORWARD 1", "nft flush chain ip ovl-filter OVL-FORWARD"))
    expect(await reconcile([W1, W2])).toBe("iptables-restore\n")
    expect(await reconcile([W1, W2])).toBe("")
    expect(await lab.h1.shell(either("iptables -S OVL-USER", "nft list chain ip ovl-filter OVL-USER"))).toContain(
      either("-A OVL-USER -d 192.168.1.51/32 -p icmp -j ACCEPT", "ip daddr 192.168.1.51 ip protocol icmp accept"),
    )
    await lab.h1.shell(either("iptables -F OVL-USER", "nft flush chain ip ovl-filter OVL-USER"))
  })

  test("an idle egress bridge is silent", async () => {
    await reconcile([W1])
    const captures = [lab.h1.namespacePath("w1"), lab.h1.namespacePath("w2")].map(capture)
    await reconcile([W1, W2])
    await watchForAbsence(2_000)
    // The first workload has sent before, so it may repeat its ARP request for the gateway.
    const captured = captures.map((one) => describeFrames(one.frames()).filter((line) => line !== "arp"))
    expect(captured).toEqual([[], []])
    for (const one of captures) one.close()
  })

  test("bridge, rules and forwarding are removed with the last endpoint", async () => {
    await reconcile([W1])
    expect(await ping("w1", "203.0.113.1")).toContain(PASSED)
    await reconcile([])
    expect(await state()).toBe(before)
  })

  test("a subnet in use on the host is avoided", async () => {
    await lab.h1.shell("ip route add 172.18.4.0/24 via 203.0.113.1")
    const next = { ...W1, egress: { ifname: "eth1", ip: "172.19.0.2/16", gateway: "172.19.0.1" } }
    expect(await reconcile([next])).toContain("ip addr add 172.19.0.1/16 dev ovl_gwbridge")
    expect(await ping("w1", "203.0.113.1")).toContain(PASSED)
    expect(await lab.h1.purge()).toContain("link ovl_gwbridge")
    await lab.h1.shell("ip route del 172.18.4.0/24")
    // The workloads' namespaces still exist, and so does the mount that ovl recorded as its own.
    expect(await state()).toBe(before.replace("/run/ovl/kernel.json\n", ""))
  })

  test("an uplink may have a routing table of its own", async () => {
    await lab.h1.shell(
      "ip route flush dev eth1; ip route add 203.0.113.0/24 dev eth1 src 203.0.113.51 table 100; ip rule add table 100 pref 100",
    )
    await reconcile([W1])
    expect(await ping("w1", "203.0.113.1")).toContain(PASSED)
    await reconcile([])
    await lab.h1.shell(
      "ip rule del pref 100; ip route flush table 100; ip route add 203.0.113.0/24 dev eth1 src 203.0.113.51 proto kernel scope link",
    )
  })

  test("the address of a host that has it on lo is the source, not the transfer address of its link", async () => {
    await lab.h1.shell(
      "ip addr flush dev eth1; ip addr add 169.254.7.2/30 dev eth1; ip addr add 198.51.100.51/32 dev lo",
    )
    await lab.h1.shell("ip route add default via 169.254.7.1")
    lab.outside.sh("ip addr add 169.254.7.1/30 dev lan0; ip route add 198.51.100.51 via 169.254.7.2")
    const nodes = [nodeRecord(NODE_1, "198.51.100.51"), nodeRecord(NODE_2, "192.168.1.52")]
    await lab.h1.reconcile(NODE_1, { ...parts([W1]), nodes })
    const outside = capture(lab.outside.netns)
    expect(await ping("w1", "203.0.113.1")).toContain(PASSED)
    expect(describeFrames(outside.frames()).filter((line) => line.includes("proto 1"))).toEqual([
      "ip 198.51.100.51 > 203.0.113.1 proto 1",
      "ip 203.0.113.1 > 198.51.100.51 proto 1",
    ])
    outside.close()
    await reconcile([])
    await lab.h1.shell(
      "ip addr flush dev eth1; ip addr del 198.51.100.51/32 dev lo; ip addr add 203.0.113.51/24 dev eth1",
    )
    lab.outside.sh("ip addr del 169.254.7.1/30 dev lan0; ip route del 198.51.100.51 || true")
  })

  test("outside clients that OVL-USER lets in get replies from the workload's own address", async () => {
    await reconcile([W1])
    lab.outside.sh("ip route replace 172.18.0.0/16 via 203.0.113.51")
    await lab.h1.shell(
      either(
        "iptables -A OVL-USER -o ovl_gwbridge -j ACCEPT",
        "nft add rule ip ovl-filter OVL-USER oifname ovl_gwbridge accept",
      ),
    )
    expect(lab.outside.sh("ping -n -c1 -W1 172.18.0.2 || true")).toContain(PASSED)
    await lab.h1.shell(either("iptables -F OVL-USER", "nft flush chain ip ovl-filter OVL-USER"))
    await reconcile([])
  })

  test("nothing leaves with a workload's own address when its connection is forgotten", async () => {
    await reconcile([W1])
    const outside = capture(lab.outside.netns)
    // Without the entry that a SYN makes, a FIN is invalid and not translated.
    const program = `
import socket, struct
s = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP)
s.sendto(struct.pack("!HHIIBBHHH", 40000, 9, 1, 1, 5 << 4, 1, 100, 0, 0), ("203.0.113.1", 0))`
    await lab.h1.shell(`ip netns exec w1 python3 -c '${program}'`)
    await watchForAbsence(100)
    expect(describeFrames(outside.frames()).filter((line) => line.includes("172.18."))).toEqual([])
    outside.close()
    await reconcile([])
  })

  test("the forwarding of a host that is a router is left alone", async () => {
    await lab.h1.shell("sysctl -qw net.ipv4.ip_forward=1")
    expect(await reconcile([W1])).not.toContain("conf.eth1.forwarding")
    expect(await lab.h1.shell("nft list ruleset")).not.toContain("OVL-GUARD")
    expect(await ping("w1", "203.0.113.1")).toContain(PASSED)
    await reconcile([])
    expect(await lab.h1.shell("cat /proc/sys/net/ipv4/ip_forward")).toBe("1\n")
  })
})
