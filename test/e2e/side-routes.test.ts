/** VXLAN to a node that was reached by a VPN or a second network never takes the uplink when that route is lost. */
import { expect, test } from "bun:test"
import { type TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { shareNetwork } from "../support/public-hosts.ts"
import { pings, SECRET, UnderlayTap, addressOf } from "../support/tunnel.ts"
import { until } from "../support/wait.ts"

/** Without the fallback, nothing but the routing rules keeps a blocked path's frames off the uplink. */
const NO_FALLBACK = ["--no-fallback"]

function withVpn(use: (a: TestNode, b: TestNode, cluster: TestCluster) => Promise<void>): Promise<void> {
  return withCluster({ nodes: ["a", "b"], start: false }, (cluster) => {
    const [a, b] = cluster.nodes as [TestNode, TestNode]
    a.machine.connect("vpn", b.machine, "vpn")
    for (const { machine } of [a, b]) machine.run("ip link set vpn up")
    return use(a, b, cluster)
  })
}

/** Forms the cluster on these addresses. The nodes keep the addresses of their uplinks for the tap. */
async function form(a: TestNode, b: TestNode, [ofA, ofB]: readonly [string, string]): Promise<void> {
  await a.launch(["serve", "--name", "a", "--advertise", ofA, ...NO_FALLBACK])
  const token = ["--token", a.ovl("token create")]
  await b.launch(["join", ofA, ...token, "--name", "b", "--advertise", ofB, ...NO_FALLBACK])
  await shareNetwork([a, b])
  expect(pings(a, "a", "b")).toBe(true)
}

/** Returns a function that pings from the first workload to the second, and needs no daemon. */
function pingerOf(a: TestNode): () => boolean {
  const ping = `ping -n -c1 -W1 -p ${Buffer.from(SECRET).toString("hex")} ${addressOf(a, "b")}`
  return () => a.machine.try(`ip netns exec ovl-a ${ping}`).status === 0
}

describeAsRoot("VXLAN by a side route", () => {
  for (const { family, addresses, length, uplink } of [
    { family: 4, addresses: ["100.64.0.1", "100.64.0.2"], length: "32", uplink: null },
    { family: 6, addresses: ["fd7a::1", "fd7a::2"], length: "128 nodad", uplink: "default via fe80::1 dev eth0" },
  ] as const)
    test(`stops while a VPN's table lacks the IPv${family} route, also without a daemon, and leaves no rule`, () =>
      withVpn(async (a, b, cluster) => {
        const routeTo = (at: number) => `${addresses[at]} dev vpn table 52`
        for (const [at, { machine }] of [a, b].entries()) {
          machine.run(`ip addr add ${addresses[at]}/${length} dev vpn`)
          machine.sh(`ip -${family} rule add pref 5270 lookup 52; ip route add ${routeTo(1 - at)}`)
          if (uplink) machine.sh(`ip -6 route add ${uplink}; ip neigh add fe80::1 lladdr 02:00:00:00:00:01 dev eth0`)
        }
        const rulesBefore = a.machine.run(`ip -${family} rule`)
        const tap = await UnderlayTap.start(cluster)
        await form(a, b, addresses)
        const passes = pingerOf(a)
        await a.stop()
        a.machine.run(`ip route del ${routeTo(1)}`)
        expect({ passes: passes(), isClear: await tap.contains(SECRET) }).toEqual({ passes: false, isClear: false })
        a.machine.run(`ip route add ${routeTo(1)}`)
        await until(passes, "a ping passes again")
        a.ovl("down")
        expect(a.machine.run(`ip -${family} rule`)).toBe(rulesBefore)
      }))

  test("stops when the route to another site is lost, also after the kernel has lost the rules", () =>
    withVpn(async (a, b, cluster) => {
      const site = "10.8.0.0/24 dev vpn"
      a.machine.run(`ip route add ${site}`)
      b.machine.sh(`ip addr add 10.8.0.2/24 dev vpn; ip route add ${a.address} dev vpn`)
      const tap = await UnderlayTap.start(cluster)
      await form(a, b, [a.address, "10.8.0.2"])
      const passes = pingerOf(a)
      await a.stop()
      a.machine.sh(`ip route del ${site}; ip rule del pref 32765; ip rule del pref 32764`)
      await a.launch(["serve", "--name", "a", "--advertise", a.address, ...NO_FALLBACK])
      await until(() => a.machine.run("ip rule").includes("unreachable"), "the rule is back")
      expect({ passes: passes(), isClear: await tap.contains(SECRET) }).toEqual({ passes: false, isClear: false })
      a.machine.run(`ip route add ${site}`)
      await until(passes, "a ping passes again")
    }))

  test("does not concern a host whose address is on a loopback device, and whose peers are behind its uplink", () =>
    withCluster({ nodes: ["a", "b"], start: false }, async (cluster) => {
      const [a, b] = cluster.nodes as [TestNode, TestNode]
      const addresses = ["10.7.0.1", "10.7.0.2"] as const
      a.machine.sh(`ip addr add ${addresses[0]}/32 dev lo; ip route replace default via ${b.address}`)
      b.machine.sh(`ip addr add ${addresses[1]}/32 dev lo; ip route replace default via ${a.address}`)
      await form(a, b, addresses)
      expect(a.machine.run("ip rule")).not.toContain("4789")
    }))
})
