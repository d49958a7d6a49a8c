/** What stays closed between `nft flush ruleset` and its repair. The daemon is frozen, so that it repairs nothing. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode, withCluster } from "../../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { restoreIptables, useLegacyIptables } from "../../support/firewalls.ts"
import {
  answering,
  inNamespace,
  ipv6Of,
  NAS,
  Outside,
  type Place,
  serverCommand,
  startServer,
  WATCHED,
  WATCHED6,
} from "../../support/outside.ts"
import { until } from "../../support/wait.ts"

const HOST = ["172.18.0.1:80", "[fd6f:766c:6777:12::1]:80"]
/** Sends a VXLAN packet with a broadcast frame of an experimental EtherType to an address, port and VNI. */
const SEND_VXLAN = `
import socket, sys
packet = bytes.fromhex("08000000%06x00ffffffffffff02000000000188b5" % int(sys.argv[3])) + bytes(46)
socket.socket(type=socket.SOCK_DGRAM).sendto(packet, (sys.argv[1], int(sys.argv[2])))`

function freeze({ daemon }: TestNode): Disposable {
  daemon!.signal("SIGSTOP")
  return { [Symbol.dispose]: () => daemon!.signal("SIGCONT") }
}

describeUnless(NOT_ROOT, notInstalled("nft", "python3"))("after a flush of the rule set", () => {
  let cluster: TestCluster
  let node: TestNode
  let outside: Outside
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["one"], start: false })
    outside = await Outside.start(cluster)
    node = cluster.node("one")
    await node.serve()
    await startServer(node)
    outside.machine.run(`ip route add 172.18.0.0/16 via ${node.address}`)
    outside.machine.run(`ip route add fd6f:766c:6777:12::/64 via ${ipv6Of(node)}`)
  })
  afterAll(() => cluster.close())

  function runApp(...options: string[]): Place & Disposable {
    node.ovl("network create red --subnet 10.70.0.0/24 --subnet fd00:70::/64")
    node.ovl(["run", "-d", "--name", "app", "--network", "red", ...options])
    const remove = () => {
      node.daemon!.signal("SIGCONT")
      node.ovl("rm --force app")
      node.ovl("network rm --force red")
    }
    return { ...inNamespace(node, "/run/netns/ovl-app"), [Symbol.dispose]: remove }
  }

  /** Starts a server in the workload, and returns its two targets on the egress bridge. */
  async function serveOnEgress(app: Place): Promise<string[]> {
    await startServer(app)
    const [ipv4, ipv6] = node.machine.run("ip -n ovl-app -br addr show eth1 scope global").match(/\S+(?=\/)/g)!
    return [`${ipv4}:80`, `[${ipv6}]:80`]
  }

  function flush(): void {
    node.daemon!.signal("SIGSTOP")
    node.machine.run("nft flush ruleset")
  }

  test("a workload does not reach the host's loopback", () => {
    using app = runApp("-p", "8080:80")
    node.machine.sh(`set -e; ip netns exec ovl-app sysctl -qw net.ipv4.conf.eth1.route_localnet=1
      ip -n ovl-app addr flush dev lo; ip -n ovl-app route add 127.0.0.1 via 172.18.0.1`)
    flush()
    expect(answering(app, [], ["127.0.0.1:80"])).toEqual([])
  })

  test("no packet of a workload with closed egress leaves the host", () => {
    using app = runApp()
    node.ovl("network update red --closed-egress")
    flush()
    answering(app, [], [`${WATCHED}:7/udp`, `[${WATCHED6}]:7/udp`])
    expect(outside.arrivals()).toBe(0)
  })

  test("an attached host answers only on its exposed ports", () => {
    using app = runApp()
    node.ovl("attach --network red --host --ip 10.70.0.9 --ip6 fd00:70::9 --expose 443")
    flush()
    const exposed = ["10.70.0.9:443", "[fd00:70::9]:443"]
    expect(answering(app, exposed, ["10.70.0.9:80", "[fd00:70::9]:80"])).toEqual(exposed)
  })

  test("a workload does not reach its host, and still answers it", async () => {
    using app = runApp()
    const targets = await serveOnEgress(app)
    flush()
    expect({ host: answering(app, [], HOST), app: answering(node, targets) }).toEqual({ host: [], app: targets })
  })

  test("a neighbour with a route to the egress subnet reaches no workload", async () => {
    using app = runApp("-p", "8080:80", "--publish-from", NAS)
    const targets = await serveOnEgress(app)
    flush()
    expect(answering(node, targets)).toEqual(targets)
    expect(answering(outside, [], targets)).toEqual([])
  })

  test("an ACCEPT in OVL-USER holds after the repair", async () => {
    using app = runApp()
    const targets = await serveOnEgress(app)
    const { repairs } = node.status().kernel
    node.machine.run("nft flush ruleset")
    await until(() => node.status().kernel.repairs > repairs, "the rules are back")
    expect(answering(node, targets)).toEqual(targets)
    node.daemon!.signal("SIGSTOP")
    node.machine.sh("iptables -I OVL-USER -j ACCEPT; ip6tables -I OVL-USER -j ACCEPT")
    const answers = { host: answering(app, HOST), app: answering(outside, targets) }
    flush()
    expect(answers).toEqual({ host: HOST, app: targets })
  })

  test.each(["delete", "flush"])("`nft %s table inet ovl-intact` is repaired", async (verb) => {
    using _app = runApp()
    const listed = () => node.machine.try("nft list table inet ovl-intact").stdout
    const before = node.machine.run("nft list table inet ovl-intact")
    node.machine.run(`nft ${verb} table inet ovl-intact`)
    await until(() => listed() === before, "the table is back")
  })

  test.each([
    ["a plain", 4789, []],
    ["a secure", 4796, ["--secure"]],
  ])("VXLAN of %s network passes only from nodes, also from one that has joined later", async (_, port, options) => {
    await withCluster({ nodes: ["one", "two"], start: false }, async (own) => {
      const one = own.node("one")
      const two = own.node("two")
      await one.serve()
      one.ovl(["network", "create", "red", "--subnet", "10.70.0.0/24", "--vni", "300", ...options])
      one.ovl(["run", "-d", "--name", "app", "--network", "red", "--ip", "10.70.0.5", "--", ...serverCommand()])
      await two.join(one)
      two.ovl("run -d --name peer --network red")
      const reaches = () => answering(inNamespace(two, "/run/netns/ovl-peer"), ["10.70.0.5:80"]).length > 0
      await until(reaches, "the workloads are connected")
      const nft = ["ip", "netns", "exec", one.hidden("red"), "nft"]
      using _frozen = freeze(one)
      one.machine.run("nft flush ruleset")
      const chain = "type filter hook ingress device vxlan1 priority -999; ether type 0x88b5 counter"
      one.machine.run([...nft, `table netdev seen { chain frames { ${chain}; }; }`])
      own.outside.run(["python3", "-Sc", SEND_VXLAN, one.address, `${port}`, "300"])
      const isConnected = reaches()
      const forged = one.machine.run([...nft, "list table netdev seen"]).match(/packets (\d+)/)![1]
      expect({ isConnected, forged }).toEqual({ isConnected: true, forged: "0" })
    })
  })

  test("an ACCEPT in iptables-legacy, which the flush skips, still holds", async () => {
    await withCluster({ nodes: ["one"], start: false }, async (own) => {
      const one = own.node("one")
      useLegacyIptables(one.machine)
      await one.serve()
      await startServer(one)
      one.ovl("network create red")
      one.ovl("run -d --name app --network red")
      using _frozen = freeze(one)
      one.machine.sh("iptables -A OVL-USER -p tcp --dport 80 -j ACCEPT; nft flush ruleset")
      const answers = answering(inNamespace(one, "/run/netns/ovl-app"), ["172.18.0.1:80"], ["172.18.0.1:443"])
      expect(answers).toEqual(["172.18.0.1:80"])
    })
  })

  test("a workload does not reach its host while only the rules of IPv6 have moved to iptables-legacy", async () => {
    await withCluster({ nodes: ["one"] }, async (own) => {
      const one = own.node("one")
      await startServer(one)
      one.ovl("network create red --subnet 10.70.0.0/24 --subnet fd00:70::/64")
      one.ovl("run -d --name app --network red")
      one.machine.run("iptables -A OVL-USER -d 192.0.2.1 -j DROP")
      useLegacyIptables(one.machine)
      await one.resume()
      await until(() => one.machine.run("ip6tables-legacy-save").includes("-j OVL-INPUT"), "IPv6 has moved")
      await until(() => one.status().kernel.inSync, "the rules are written")
      using _frozen = freeze(one)
      one.machine.run("nft flush ruleset")
      expect(answering(inNamespace(one, "/run/netns/ovl-app"), [], HOST)).toEqual([])
    })
  })

  test("a workload does not reach its host after the administrator has cleared iptables-legacy and left it", async () => {
    await withCluster({ nodes: ["one"], start: false }, async (own) => {
      const one = own.node("one")
      useLegacyIptables(one.machine)
      await one.serve()
      await startServer(one)
      one.ovl("network create red --subnet 10.70.0.0/24")
      one.ovl("run -d --name app --network red")
      await one.stop()
      one.machine.sh("for table in filter nat raw; do iptables -t $table -F; iptables -t $table -X; done")
      restoreIptables(one.machine)
      await one.resume()
      await until(() => one.machine.run("iptables-nft-save").includes("-j OVL-INPUT"), "the rules have moved")
      await until(() => one.status().kernel.inSync, "the rules are written")
      using _frozen = freeze(one)
      one.machine.run("nft flush ruleset")
      expect(answering(inNamespace(one, "/run/netns/ovl-app"), [], HOST)).toEqual([])
    })
  })

  test("closed egress stays closed although iptables-legacy keeps its source NAT", async () => {
    await withCluster({ nodes: ["one"], start: false }, async (own) => {
      const one = own.node("one")
      const beyond = await Outside.start(own)
      useLegacyIptables(one.machine)
      await one.serve()
      one.ovl("network create red --closed-egress")
      one.ovl(`rule add red --from app --to ${NAS} --port 80`)
      one.ovl("run -d --name app --network red")
      const app = inNamespace(one, "/run/netns/ovl-app")
      {
        using _frozen = freeze(one)
        one.machine.run("nft flush ruleset")
        answering(app, [], [`${WATCHED}:7/udp`])
      }
      await until(() => answering(app, [`${NAS}:80`]).length > 0, "the allowed address answers after the repair")
      expect(beyond.arrivals()).toBe(0)
    })
  })
})
