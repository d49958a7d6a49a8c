/** A VXLAN device of 0.5.0 has no range of source ports, and the kernel cannot give it one. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { probesPass } from "../support/doctor.ts"
import { inNetns } from "../support/kernel-view.ts"
import { describeUnless, isRoot, NOT_ROOT } from "../support/needs.ts"
import { until } from "../support/wait.ts"
import { releasedProgram } from "./released.ts"
import { upgradeAllAtOnce } from "./replace-program.ts"

const released = isRoot ? releasedProgram("0.5.0") : { missing: NOT_ROOT }

describeUnless("missing" in released ? released.missing : null)("a VXLAN device of 0.5.0", () => {
  let cluster: TestCluster
  let peer: TestNode
  let node: TestNode
  let device: string
  const inNetwork = (command: string) => inNetns(node, node.hidden("red"), command)

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["peer", "node"], start: false })
    ;[peer, node] = cluster.nodes as [TestNode, TestNode]
    for (const each of cluster.nodes) each.program = "path" in released ? [released.path] : []
    peer.machine.run("iptables -A INPUT -m conntrack --ctstate INVALID -j DROP")
    await peer.serve()
    await node.join(peer)
    peer.ovl("network create red --subnet 10.65.10.0/24")
    await node.untilHasNetwork("red")
    peer.ovl("run -d --network red --name far --ip 10.65.10.9")
    node.ovl("run -d --network red --name web")
    device = inNetwork("ip -o link show vxlan1")
    await upgradeAllAtOnce(cluster.nodes)
    await until(() => node.status().health === "ok", "the node is healthy")
  })
  afterAll(() => cluster.close())

  test("gets few source ports at an upgrade, without being replaced or repaired", () => {
    const tracked = () =>
      peer.machine.sh(`grep -c 'udp  *17 [0-9]* src=${node.address} ' /proc/net/nf_conntrack || true`)
    const before = Number(tracked())
    const connect = "for port in {1..300}; do true < /dev/tcp/10.65.10.9/$port; done 2>&1; true"
    expect(node.machine.run(["ip", "netns", "exec", "ovl-web", "bash", "-c", connect])).toContain(
      "300: Connection refused",
    )
    expect(Number(tracked()) - before).toBeWithin(1, 100)
    expect(inNetwork("ip -o link show vxlan1")).toBe(device)
    expect(node.status().kernel?.repairs).toBe(0)
  })

  test("carries probes in both directions", () => {
    expect({ inbound: probesPass(peer, node), outbound: probesPass(node, peer) }).toEqual({
      inbound: true,
      outbound: true,
    })
  })

  test("leaves all local ports to the health checks of a service, until it is removed", async () => {
    node.ovl("service create api --network red --select web --port 80")
    await until(() => inNetwork("sysctl -n net.ipv4.ip_local_port_range").includes("60999"), "the range is wide")
    node.ovl("service rm api")
    await until(() => inNetwork("sysctl -n net.ipv4.ip_local_port_range").includes("49216"), "the range is narrow")
    expect(node.status().kernel?.repairs).toBe(0)
  })
})
