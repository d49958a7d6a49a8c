/** VXLAN is exempt from connection tracking only while that cannot cut the overlay. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled, testUnless } from "../support/needs.ts"
import { pings } from "../support/tunnel.ts"
import { until } from "../support/wait.ts"

const byState = (iptables: string) =>
  `${iptables} -A INPUT -p udp --dport 4789 -m conntrack --ctstate NEW -j ACCEPT; ${iptables} -A INPUT -p udp -j DROP`
const NATIVE = `nft 'table inet theirs {
  chain input { type filter hook input priority 10; jump zone; meta l4proto udp drop; }
  chain zone { udp dport 4789 ct state new accept; }
}'`

describeUnless(NOT_ROOT, notInstalled("nft"))("untracked VXLAN", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeAll(async () => {
    // The tunnel must not replace a cut path.
    cluster = await TestCluster.start({ nodes: ["server", "node"], fallback: false })
    node = cluster.node("node")
    node.ovl("network create red")
    for (const each of cluster.nodes) each.ovl(`run -d --network red --name on-${each.name}`)
  })
  afterAll(() => cluster.close())

  const isUntracked = () => node.machine.run("nft list tables").includes("ovl-notrack")
  const hasTraffic = () => pings(node, "on-node", "on-server")
  const expectTracked = async () => {
    await until(() => !isUntracked(), "VXLAN is tracked")
    expect(hasTraffic()).toBe(true)
  }

  /** Opens 300 connections to the other host, and returns the entries that this adds to the node's conntrack. */
  const entriesOfConnections = () => {
    const entries = () => node.machine.run("cat /proc/net/nf_conntrack").match(/^.*dport=4789 /gm)?.length ?? 0
    const before = entries()
    const to = node.endpoint("on-server").ip?.split("/")[0]
    const connect = `for port in {1..300}; do true < /dev/tcp/${to}/$port; done 2>&1; true`
    const refusals = node.machine.run(["ip", "netns", "exec", "ovl-on-node", "bash", "-c", connect])
    expect(refusals).toContain("300: Connection refused")
    return entries() - before
  }

  test("the workloads' connections add no entries on the host, and nft can list the rules", () => {
    expect(entriesOfConnections()).toBeLessThanOrEqual(0)
    expect(node.machine.run("nft --json list ruleset")).toContain("ovl-notrack")
  })

  test("tracked connections share a few entries, also if only their receiver tracks them", async () => {
    node.machine.sh(byState("iptables"))
    await expectTracked()
    const entries = entriesOfConnections()
    node.machine.run("iptables -F INPUT")
    await until(isUntracked, "VXLAN is untracked again")
    expect(entries).toBeWithin(1, 150)
  })

  test("a rule of iptables that admits VXLAN by its state ends it, until the rule is gone", async () => {
    node.machine.sh(byState("iptables"))
    await expectTracked()
    node.machine.run("iptables -F INPUT")
    await until(isUntracked, "VXLAN is untracked again")
  })

  test("it ends with the daemon, and does not begin beside such a rule of nf_tables", async () => {
    await node.stop("SIGKILL")
    expect(isUntracked()).toBe(false)
    node.machine.sh(NATIVE)
    await node.resume({ extra: ["--no-fallback"] })
    expect([isUntracked(), hasTraffic()]).toEqual([false, true])
    node.machine.run("nft delete table inet theirs")
    await until(isUntracked, "VXLAN is untracked again")
  })

  testUnless(notInstalled("iptables-legacy"))("a rule of iptables-legacy ends it", async () => {
    node.machine.sh(byState("iptables-legacy"))
    await expectTracked()
  })
})
