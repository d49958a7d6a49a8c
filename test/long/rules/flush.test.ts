/** What stays closed between `nft flush ruleset` and its repair. The daemon is frozen, so that it repairs nothing. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { answering, inNamespace, Outside, type Place, startServer, WATCHED, WATCHED6 } from "../../support/outside.ts"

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
})
