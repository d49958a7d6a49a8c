/** Flows over faults and beyond their bounds. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { ovlCommand, TestCluster, type TestNode } from "../../support/cluster.ts"
import { flowsOf } from "../../support/flows.ts"
import { inNetns } from "../../support/kernel-view.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { reboot } from "../../support/reboot.ts"
import { ServicePeer } from "../../support/service-peer.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(120_000)

const DB = ["10.65.10.3", 5432, "tcp"] as const
const SCAN = `import socket
sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for port in range(10000, 19000): sender.sendto(b"?", ("10.65.10.3", port))`

describeAsRoot("flows", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let web: ServicePeer
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n2", "n1"] })
    ;[two, one] = cluster.nodes as [TestNode, TestNode]
    one.ovl("network create red --subnet 10.65.10.0/24 --internal --flows")
    web = await ServicePeer.run(one, "web", "--network red --ip 10.65.10.2")
    await ServicePeer.run(two, "db", "--network red --ip 10.65.10.3", [5432])
  })
  afterAll(() => cluster.close())
  const sinceOf = ({ hint }: { hint: string }) => /--since \S+/.exec(hint)![0]

  test("a silent node is named, and its kernel counts on until the daemon is back", async () => {
    await web.ask(DB, 2)
    const { since } = flowsOf(two, "red")
    for (const signal of ["SIGKILL", "SIGTERM"] as const) {
      await one.stop(signal)
      await web.ask(DB, 3)
      if (signal === "SIGKILL") {
        expect(flowsOf(two, "red")).toMatchObject({
          status: 7,
          complete: false,
          problems: [{ code: "flows_node_silent" }],
        })
        expect(two.try("rule suggest -q red")).toMatchObject({ status: 7, stderr: expect.stringContaining("node n1") })
        expect(() => two.get("flows?network=red")).toThrow("flows_incomplete")
      }
      await one.resume()
      await until(() => flowsOf(two, "red").complete)
    }
    expect(flowsOf(two, "red")).toMatchObject({ status: 0, since, lines: ["web db 5432/tcp allowed 8"] })
  })

  test("-f prints a flow again when it has new connections", async () => {
    const following = two.machine.start([...ovlCommand(), "flows", "red", "-f", "--json"])
    await until(() => following.stdout.includes('"connections":8'))
    await web.ask(DB)
    await until(() => following.stdout.includes('"connections":9'))
    following.signal("SIGINT")
    expect([(await following.ended).status, following.stdout.trim().split("\n").length]).toEqual([0, 2])
  })

  test("a connection whose server sends the first recorded packet is not turned round", async () => {
    one.ovl("network update red --no-flows")
    const script = `import socket, sys
listener = socket.create_server(("", 99))
print("listening", flush=True)
stream = listener.accept()[0]
sys.stdin.readline()
stream.send(b"pushed 1")
sys.stdin.readline()`
    const server = two.machine.start(["ip", "netns", "exec", "ovl-db", "python3", "-Sc", script])
    await until(() => server.stdout.includes("listening"))
    const exchange = await web.open([[DB[0], 99, "tcp"]])
    one.ovl("network update red --flows")
    server.write("\n")
    await until(() => flowsOf(two, "red").lines.length > 0)
    expect(await exchange()).toEqual(["pushed"])
    expect(flowsOf(two, "red").lines).toEqual(["web db 99/tcp allowed 1"])
    server.write("\n")
    await server.ended
  })

  test("a table that another program has deleted is reported as a loss, and counts go on", async () => {
    await web.ask(DB, 2)
    flowsOf(two, "red")
    inNetns(one, one.hidden("red"), "nft delete table inet ovl_flows")
    await until(() => one.status().kernel.repairs > 0)
    await web.ask(DB, 2)
    const report = flowsOf(two, "red")
    expect(report).toMatchObject({ status: 7, problems: [{ code: "flows_lost" }] })
    expect(report.lines).toContain("web db 5432/tcp allowed 4")
    expect(flowsOf(two, `red ${sinceOf(report.problems[0]!)}`).status).toBe(0)
  })

  test("nft lists the elements by address, protocol and port", () => {
    const listed = inNetns(one, one.hidden("red"), "nft list table inet ovl_flows")
    expect(listed).toContain("10.65.10.2 . 10.65.10.3 . tcp . 5432")
  })

  test("a port scan is reported, makes room again, and displaces no flow of another client", async () => {
    one.ovl("network update red --no-flows")
    one.ovl("network update red --closed")
    const other = await ServicePeer.run(one, "other", "--network red")
    await other.briefly(() => other.ask(DB))
    one.machine.run(["ip", "netns", "exec", "ovl-web", "python3", "-Sc", SCAN])
    expect(flowsOf(two, "red --refused")).toMatchObject({ status: 7, problems: [{ code: "flows_lost" }] })
    expect(two.try("rule suggest red").status).toBe(0)
    await until(
      () => !inNetns(one, one.hidden("red"), "nft list set inet ovl_flows refused_seen4").includes("elements"),
    )
    await web.briefly(() => web.ask(DB))
    const { lines } = flowsOf(two, "red --refused")
    expect(lines.length).toBe(8_192)
    expect(lines.filter((line) => line.includes("/tcp"))).toEqual([
      "other db 5432/tcp refused 1",
      "web db 5432/tcp refused 1",
    ])
  })

  test("a broadcast counts once, and flows outlast a reboot, from which on the record is complete", async () => {
    one.ovl("network create blue --subnet 10.65.20.0/24 --internal --multicast --flows")
    one.ovl("run -d --name a --network blue")
    one.ovl("run -d --name b --network blue")
    two.ovl("run -d --name c --network blue")
    one.try("exec a -- ping -b -c1 -W0.2 10.65.20.255")
    const lines = ["a 10.65.20.255 icmp allowed 1"]
    expect(flowsOf(two, "blue").lines).toEqual(lines)
    await one.stop()
    await reboot(one)
    const before = Date.now()
    await one.resume()
    await until(() => one.try("run -d --name d --network blue").status === 0)
    await until(() => flowsOf(two, "blue").complete)
    const report = flowsOf(two, "blue")
    expect([report.lines, Date.parse(report.since) > before]).toEqual([lines, true])
  })
})
