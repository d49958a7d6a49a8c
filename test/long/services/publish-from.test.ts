/** `--publish-from` with guests, labels, labs, a secure network and a failed node, and under a stream of packets. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import type { WorkloadView } from "../../../src/model/workloads/workload.ts"
import type { ServiceView } from "../../../src/model/services/service.ts"
import { done, LabCommands } from "../../netns/lab-commands.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { removeIptables } from "../../support/firewalls.ts"
import { TestHost } from "../../support/host.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { API, answering, inNamespace, OTHER, Outside, serverCommand, startServer } from "../../support/outside.ts"
import { TapGuest } from "../../support/tap-guest.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(180_000)

/** Sends datagrams without end from each of its further arguments to ports 7001 and 7002 of the first, each as a new flow. */
const STREAM = `
import socket, sys, time
while not time.sleep(0.002):
    for source in sys.argv[2:]:
        with socket.socket(type=socket.SOCK_DGRAM) as flow:
            flow.bind((source, 0))
            for port in (7001, 7002): flow.sendto(b"?", (sys.argv[1], port))`

const LAB = `
name: sources
outside: { name: internet }
nodes: { host-1: { role: server } }
networks:
  red:
    services:
      site: { port: 80, select: web, check: none, publish: "8081:80", publish-from: SOURCE }
workloads:
  web: { node: host-1, network: red, ports: ["8080:80"], publish-from: SOURCE }
expect:
  - internet reaches host-1 tcp 8080
  - internet reaches host-1 tcp 8081
`

describeAsRoot("--publish-from", () => {
  let cluster: TestCluster
  let outside: Outside
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], start: false })
    outside = await Outside.start(cluster)
    one = cluster.node("n1")
    two = cluster.node("n2")
    removeIptables(two.machine)
    await one.serve()
    await two.join(one)
    one.ovl("network create red --subnet 10.66.0.0/24")
  })
  afterAll(() => cluster.close())

  const serve = (node: TestNode, options: string) =>
    node.ovl([...`run -d ${options} --`.split(" "), ...serverCommand()])

  async function expectLimited({ address }: TestNode, port: number): Promise<void> {
    const listed = [`${API}>${address}:${port}`]
    await until(() => answering(outside, [], listed).length > 0, `port ${port} answers`)
    expect(answering(outside, listed, [`${OTHER}>${address}:${port}`])).toEqual(listed)
  }

  test("limits the port of a guest", async () => {
    const device = { tap: "vm1", mac: "52:54:00:00:00:09" }
    two.ovl(`attach --network red --tap vm1 --mac ${device.mac} -p 8001:80 --publish-from ${API}`)
    const guest = await TapGuest.start(two.machine, device)
    await guest.lease(4)
    await startServer(inNamespace(two, "/run/netns/in-vm1"))
    await expectLimited(two, 8001)
  })

  test("is a label of a service, and goes when a member states any", async () => {
    const member =
      "--network red --label ovl.service.name=site --label ovl.service.port=80 --label ovl.service.publish=8002:80"
    serve(two, `${member} --label ovl.service.publish-from=${API}`)
    await expectLimited(one, 8002)
    serve(two, `${member} --label ovl.service.publish-from=any`)
    await until(() => one.get<ServiceView>("services/site").publishFrom === undefined, "the list is lifted")
  })

  test("stays with a workload that is replaced without it, until the replacement states any", async () => {
    const replace = (more = "") => two.ovl(`run -d --replace --name kept --network red -p 8004:80 ${more}`.trim())
    const sources = () =>
      two.get<WorkloadView[]>("workloads").find(({ name }) => name === "kept")!.ports[0]!.publishFrom?.length
    const after = (more?: string) => {
      replace(more)
      return sources()
    }
    expect({ stated: after(`--publish-from ${API}`), omitted: after(), lifted: after("--publish-from any") }).toEqual({
      stated: 1,
      omitted: 1,
      lifted: undefined,
    })
  })

  test("moves with the ports when the workload loses the network of its egress", async () => {
    one.ovl("network create brief")
    serve(two, `--name mover --network brief,red -p 8003:80 --publish-from ${API}`)
    one.ovl("network rm brief --force")
    await expectLimited(two, 8003)
  })

  test("lets no packet of another client through while ports come and go, also across a restart", async () => {
    const counters = [API, OTHER].map((source) => `oifname ovl_gwbridge ip saddr ${source} counter;`).join(" ")
    one.machine.run([
      "nft",
      `table ip passed { chain late { type filter hook postrouting priority 500; ${counters} }; }`,
    ])
    const passed = () =>
      one.machine
        .run("nft list table ip passed")
        .match(/(?<=packets )\d+/g)!
        .map(Number)
    const untilListedPasses = (before = passed()[0]!) => until(() => passed()[0]! > before, "the listed client passes")
    const stream = outside.machine.start(["python3", "-Sc", STREAM, one.address, API, OTHER])
    one.ovl("run -d --network red --name member")
    for (let round = 0; round < 3; round++) {
      one.ovl(`run -d --network red --name own -p 7001:7/udp --publish-from ${API}`)
      await untilListedPasses()
      one.ovl("rm -f own")
      one.ovl(`service create echo --network red --select member --port 7/udp -p 7002:7/udp --publish-from ${API}`)
      await one.resume()
      await untilListedPasses()
      one.ovl("service rm echo")
    }
    stream.signal("SIGKILL")
    expect(passed()[1]).toBe(0)
  })

  test("holds on a secure network, and at a node that has missed the change", async () => {
    one.ovl("network create vault --secure")
    serve(one, "--network vault --name db-1 --alias db")
    one.ovl("service create db --network vault --port 80 -p 8005:80")
    await until(() => answering(outside, [], [`${OTHER}>${two.address}:8005`]).length > 0, "the port is open")
    await two.stop("SIGKILL")
    expect(one.try(`service update db --publish-from ${API}`).stderr).toContain("failed nodes lack the change: n2")
    for (const node of cluster.nodes) await expectLimited(node, 8005)
    await two.resume()
  })

  test("is a key of a lab's workloads and services, and explains a failed expectation", async () => {
    await using host = await TestHost.start("machine")
    const machine = new LabCommands(host)
    const failuresWith = async (source: string) => {
      writeFileSync(host.file("/var/lib/lab.yaml"), LAB.replaceAll("SOURCE", source))
      expect(done(await machine.ovl("lab", "up", "/var/lib/lab.yaml"))).toBe("done")
      return machine.failures()
    }
    expect(await failuresWith("192.168.1.254")).toEqual([])
    expect(await failuresWith("192.0.2.7")).toEqual([
      expect.stringContaining("publish-from of web does not list 192.168.1.254"),
      expect.stringContaining("publish-from of site does not list 192.168.1.254"),
    ])
    writeFileSync(host.file("/var/lib/lab.yaml"), LAB.replaceAll(", publish-from: SOURCE", ""))
    expect((await machine.ovl("lab", "up", "/var/lib/lab.yaml", "--dry-run")).stderr).toContain(
      "service site: the file allows clients of published ports outside --publish-from",
    )
    expect(await failuresWith("any")).toEqual([])
  })
})
