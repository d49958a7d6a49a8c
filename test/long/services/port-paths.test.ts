/** Published ports of services where the nodes need the tunnel: secure networks, NAT, and a blocked pair. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, type TestNode, withCluster } from "../../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { ask, runMember } from "../../support/service-ports.ts"
import { startTcpdump } from "../../support/tcpdump.ts"
import { dropInput, HOME_ADDRESS, putBehindNat, SECRET, UnderlayTap } from "../../support/tunnel.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(120_000)

const PUBLISHED = "--check none --port 80 -p 8080:80"
const LARGE = { message: "get 100000" }

describeUnless(NOT_ROOT, notInstalled("python3", "tcpdump"))("ports of services in the tunnel", () => {
  test("a secure network's connections never cross the underlay in plain, also without the tunnel", () =>
    withCluster({ nodes: ["busy", "empty"] }, async (cluster) => {
      const [busy, empty] = cluster.nodes as [TestNode, TestNode]
      // Its own link keeps the client's side off the underlay.
      empty.machine.connect("eth1", cluster.outside, "direct")
      empty.machine.run("ip addr add 192.168.2.2/24 dev eth1")
      cluster.outside.run("ip addr add 192.168.2.1/24 dev direct")
      const client = { machine: cluster.outside }
      const tap = await UnderlayTap.start(cluster)
      busy.ovl("network create vault --secure")
      busy.ovl("network create open")
      await Promise.all([runMember(busy, "safe", "--network vault"), runMember(busy, "plain", "--network open")])
      busy.ovl(`service create safe --network vault ${PUBLISHED}`)
      busy.ovl("service create plain --network open --check none --port 80 -p 8081:80")
      expect(ask(client, "192.168.2.2", 8080, { message: SECRET })).toBe(`safe 192.168.2.1 ${SECRET.length}`)
      expect(ask(client, "192.168.2.2", 8080, LARGE)).toBe("safe 192.168.2.1 10")
      expect(ask(client, "192.168.2.2", 8081, { message: "not-a-secret" })).toBe("plain 192.168.2.1 12")
      expect([await tap.contains(SECRET), await tap.contains("not-a-secret")]).toEqual([false, true])

      // On a router, no guard of the forwarding would drop these packets.
      empty.machine.run("sysctl -qw net.ipv4.ip_forward=1")
      await until(() => !empty.machine.run("iptables -S").includes("OVL-GUARD"), "the guard is gone")
      await empty.stop()
      const leaks = await startTcpdump(
        cluster.underlay,
        "-i sw0 -s 200 udp port 4796 or udp port 4789 or tcp port 8080 or udp port 9",
      )
      for (const device of ["ovl-wg", "ovl_ingress_wg"]) {
        empty.machine.run(`ip link del ${device}`)
        expect(ask(client, "192.168.2.2", 8080, { waitSeconds: 1 })).toBe("timeout")
      }
      cluster.outside.sh(`echo >/dev/udp/${busy.address}/9`)
      await leaks.waitForOutput(`${busy.address}.9:`)
      expect(leaks.stdout).not.toMatch(/\.(4796|8080)\b/)
    }))

  test("a node behind NAT has members, and is an entry node", () =>
    withCluster({ nodes: ["hub", "home"], start: false }, async (cluster) => {
      const [hub, home] = cluster.nodes as [TestNode, TestNode]
      const router = await putBehindNat(cluster, home)
      await hub.serve()
      await home.launch(["join", hub.address, "--token", hub.ovl("token create")])
      hub.ovl("network create red")
      await runMember(home, "web", "--network red")
      hub.ovl(`service create web --network red ${PUBLISHED}`)
      expect(ask({ machine: cluster.outside, source: OUTSIDE }, hub.address, 8080, LARGE)).toBe(`web ${OUTSIDE} 10`)
      await runMember(hub, "other", "--network red")
      hub.ovl("service update web --select other")
      expect(ask({ machine: router }, HOME_ADDRESS, 8080, LARGE)).toBe("other 10.0.0.1 10")
    }))

  test("a node without endpoints finds that VXLAN is blocked, and uses the tunnel", () =>
    withCluster({ nodes: ["busy", "empty"] }, async (cluster) => {
      const [busy, empty] = cluster.nodes as [TestNode, TestNode]
      dropInput(empty, "-p udp --dport 4789")
      busy.ovl("network create red")
      await runMember(busy, "web", "--network red")
      busy.ovl(`service create web --network red ${PUBLISHED}`)
      const request = () =>
        ask({ machine: cluster.outside, source: OUTSIDE }, empty.address, 8080, { ...LARGE, waitSeconds: 2 })
      await until(() => request() === `web ${OUTSIDE} 10`, "the port answers", 60_000)
      expect(empty.status().paths).toMatchObject([{ node: "busy", kind: "wireguard" }])
    }))
})
