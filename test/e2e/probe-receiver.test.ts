/** The daemon receives probes without a socket that gets a copy of each frame, and still behind the host's firewall. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { probesPass } from "../support/doctor.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { until } from "../support/wait.ts"

const LATE_DROP = "table inet theirs { chain input { type filter hook input priority 1000000; udp dport 4789 drop; }; }"

describeUnless(NOT_ROOT, notInstalled("nft"))("the receiver of probes", () => {
  let cluster: TestCluster
  let server: TestNode
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "node"], fallback: false })
    ;[server, node] = cluster.nodes as [TestNode, TestNode]
    node.ovl("network create red")
    for (const each of cluster.nodes) each.ovl(`run -d --network red --name on-${each.name}`)
  })
  afterAll(() => cluster.close())

  const isAnswered = () => probesPass(server, node)

  test("has no raw socket that gets every UDP packet", async () => {
    await until(isAnswered, "probes are answered")
    expect(node.machine.run("ss --raw --all --numeric")).not.toMatch(/(0\.0\.0\.0|\*|\[::\]):17 /)
  })

  test("gets no probe that a late rule of the operator drops", () => {
    node.machine.run(["nft", LATE_DROP])
    const isAnsweredBehindRule = isAnswered()
    node.machine.run("nft delete table inet theirs")
    expect(isAnsweredBehindRule).toBe(false)
  })

  test("answers after the node's last network has gone", async () => {
    node.ovl("rm --force on-node")
    await until(() => !node.machine.run("nft list tables").includes("ovl-probes"), "the table is gone")
    expect(isAnswered()).toBe(true)
  })

  test("gets no probe that an IPsec policy drops", async () => {
    node.ovl("run -d --network red --name behind-ipsec")
    await until(() => node.machine.run("nft list tables").includes("ovl-probes"), "the table is back")
    node.machine.run("ip xfrm policy add proto udp dport 4789 dir in action block")
    const isAnsweredBehindPolicy = isAnswered()
    node.machine.run("ip xfrm policy flush")
    expect({ isAnsweredBehindPolicy, isAnswered: isAnswered() }).toEqual({
      isAnsweredBehindPolicy: false,
      isAnswered: true,
    })
  })

  test("returns to its table when IPsec policies drop nothing any more", async () => {
    const hasTable = () => node.machine.run("nft list tables").includes("ovl-probes")
    node.ovl("run -d --network red --name after-ipsec")
    node.machine.run("ip xfrm policy add proto udp dport 4789 dir in action block")
    await until(() => !isAnswered() && !hasTable(), "the table is gone")
    node.machine.run("ip xfrm policy flush")
    // Each published port changes the firewall, which otherwise is checked only now and then.
    for (const port of [8081, 8082]) node.ovl(`run -d --network red --name port-${port} -p ${port}:80`)
    await until(hasTable, "the table is back")
    expect(isAnswered()).toBe(true)
  })

  test("answers on a host that refuses its table", async () => {
    node.ovl("run -d --network red --name on-node")
    await node.stop()
    node.machine.start(["sh", "-c", "(echo 'add table inet ovl-probes { flags owner; }'; cat) | nft --interactive"])
    await until(() => node.machine.run("nft list tables").includes("ovl-probes"), "another program has the table")
    await node.resume({ extra: ["--no-fallback"] })
    await until(isAnswered, "probes are answered")
    expect(node.machine.run("nft list table inet ovl-probes")).not.toContain("log group")
  })
})
