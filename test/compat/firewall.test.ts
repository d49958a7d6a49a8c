/** Version 0.2 has a rule of iptables for each published port, and tracks VXLAN. This build has maps, and does not. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { join } from "node:path"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import type { Background } from "../support/host.ts"
import { describeUnless, isRoot, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { until } from "../support/wait.ts"
import { releasedProgram } from "./released.ts"
import { upgradeAllAtOnce } from "./replace-program.ts"

const released = isRoot ? releasedProgram("0.2.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []
const ECHO = [process.execPath, join(import.meta.dir, "../support/udp-echo.ts")]
const inside = (workload: string) => ["ip", "netns", "exec", `ovl-${workload}`]

describeUnless("missing" in released ? released.missing : null, notInstalled("nft"))("the firewall of 0.2.0", () => {
  let cluster: TestCluster
  let node: TestNode
  let rounds = 0
  let streams: Record<string, Background>

  const serve = (workload: string, port: number) =>
    node.machine.start([...inside(workload), ...ECHO, "serve", `${port}`, workload]).waitForOutput("listens")
  const askFromOutside = (port: number) => cluster.outside.start([...ECHO, "ask", node.address, `${port}`])
  const rules = () => node.machine.run("iptables-save")
  const tables = () => node.machine.run("nft list ruleset")

  beforeEach(async () => {
    cluster = await TestCluster.start({ nodes: ["peer", "node"], start: false })
    const peer = cluster.node("peer")
    node = cluster.node("node")
    for (const each of cluster.nodes) each.program = before
    await peer.serve()
    await node.join(peer)
    peer.ovl("network create red --subnet 10.65.10.0/24")
    await node.untilHasNetwork("red")
    node.ovl("run -d --network red --name web -p 5300:53/udp -p 7000-7999:8000-8999/udp")
    peer.ovl("run -d --network red --name far")
    await Promise.all([serve("web", 53), serve("web", 8000)])
    streams = {
      port: askFromOutside(5300),
      range: askFromOutside(7000),
      overlay: peer.machine.start([...inside("far"), ...ECHO, "ask", "10.65.10.2", "53"]),
    }
    await expectNoLoss()
  })
  afterEach(() => cluster.close())

  const expectNoLoss = async () => {
    const round = `round ${++rounds}`
    for (const stream of Object.values(streams)) stream.write(round)
    for (const [name, stream] of Object.entries(streams))
      await until(() => stream.stdout.includes(round), `the stream "${name}" has lost no packet`)
  }

  const upgrade = async () => {
    await upgradeAllAtOnce(cluster.nodes)
    await until(() => node.status().health === "ok", "the node is healthy")
  }

  test("an upgrade moves the ports into the map without a lost packet", async () => {
    expect(rules()).toContain("--dport 5300")
    await upgrade()
    await until(() => tables().includes("ovl-notrack"), "VXLAN is untracked")
    expect(tables()).toContain("udp . 5300 : 172.18.0.2 . 53")
    expect(rules()).not.toContain("--dport 5300")
    await expectNoLoss()
  })

  test("an upgrade keeps the effect of a rule that was inserted ahead of the ports, and loses no packet when it goes", async () => {
    node.ovl("run -d --network red --name other -p 5302:53/udp")
    // No stream has used this port, so no tracked connection decides.
    const redirect = "PREROUTING -p udp --dport 5302 -j REDIRECT --to-ports 5399"
    await node.machine.start([...ECHO, "serve", "5399", "host"]).waitForOutput("listens")
    node.machine.run(`iptables -t nat -I ${redirect}`)
    await upgrade()
    const stream = askFromOutside(5302)
    stream.write("answer of")
    await stream.waitForOutput(/answer of \w+\n/)
    expect(stream.stdout).toBe("answer of host\n")
    node.machine.run(`iptables -t nat -D ${redirect}`)
    await until(() => !rules().includes("--dport 5300"), "the ports are in the maps")
    await expectNoLoss()
  })
})
