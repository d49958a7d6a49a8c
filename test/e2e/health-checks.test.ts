/** Labels, the health checks of services, and services that labels define. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { mkdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { healthBecomes, serviceOf, warningsOf } from "../support/service-health.ts"
import { until } from "../support/wait.ts"

/** The kernel chooses the port from the range of the probes' own: a fixed one may be held by a closed probe. */
const LISTENER = "import socket; s = socket.create_server(('', 0)); print(s.getsockname()[1]); input()"

describeAsRoot("health checks", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  const page = (workload: string) => join(cluster.scratch, workload, "up")
  const hostChain = () => two.machine.run(`ip netns exec ${two.hidden("red")} nft list chain bridge ovl host`)
  const warnings = (node: TestNode) => warningsOf(node, "service_labels_ignored").join("\n")

  async function serve(node: TestNode, name: string, options: string): Promise<void> {
    mkdirSync(join(cluster.scratch, name))
    writeFileSync(page(name), "")
    node.ovl(`run -d --name ${name} ${options} -- busybox httpd -f -p 8080 -h ${join(cluster.scratch, name)}`)
    await until(() => node.machine.run(`ss -N ovl-${name} -Hlnt`) !== "", `${name} listens`)
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = [cluster.node("n1"), cluster.node("n2")]
    one.ovl("network create red --subnet 10.65.10.0/24")
    one.ovl("network create six --subnet fd00:65:10::/64")
    one.ovl("network create bare --subnet 10.65.20.0/24 --gateway none")
    await serve(one, "a", "--network red --label app=web")
    await serve(two, "b", "--network red --network six --label app=web --label list=1,2")
  })
  afterAll(() => cluster.close())

  test("labels are on all endpoints of a workload", () => {
    two.machine.run("ip netns add c")
    two.ovl("attach --network red --netns c --name c --label app=other")
    for (const workload of ["b", "c"]) two.ovl(`network connect bare ${workload}`)
    for (const name of ["b", "b.six", "b.bare"]) expect(two.endpoint(name).labels).toEqual({ app: "web", list: "1,2" })
    for (const name of ["c", "c.bare"]) expect(two.endpoint(name).labels).toEqual({ app: "other" })
    expect(two.try("run -d --network red --label __proto__=1").stderr).toContain("__proto__ is reserved")
  })

  test("each node checks its members, and the gateway admits replies only while it does", async () => {
    const before = hostChain()
    one.ovl("service create web --network red --port 80:8080 --select label:app=web --check http:/up --interval 1s")
    await healthBecomes(one, "web", "a passing, b passing")
    expect(hostChain()).not.toBe(before)
    rmSync(page("b"))
    await healthBecomes(one, "web", "a passing, b critical")
    expect(serviceOf(one, "web")!.members[1]!.output).toStartWith("http 10.65.10.3:8080: ")
    two.ovl("service update web --check none")
    await healthBecomes(one, "web", "a passing, b passing")
    expect([hostChain(), two.status().kernel.repairs]).toEqual([before, 0])
    two.ovl("service update web --check tcp")
    await until(() => serviceOf(one, "web")!.members[1]!.output.endsWith("connected"), "the output is the new check's")
  })

  test("a member cannot connect to a port of the gateway that replies may reach", async () => {
    const listener = two.machine.start(["ip", "netns", "exec", two.hidden("red"), "python3", "-uSc", LISTENER])
    await listener.waitForOutput("\n")
    const connects = (port: number) =>
      two.machine.try([
        "ip",
        "netns",
        "exec",
        "ovl-b",
        "timeout",
        "0.5",
        "bash",
        "-c",
        `: </dev/tcp/10.65.10.1/${port}`,
      ])
    expect(connects(Number(listener.stdout)).status).toBe(124)
    await until(() => connects(53).status === 0, "the name server is reached")
    listener.signal("SIGKILL")
  })

  test.each(["six", "bare"])("a member on the network %s is checked", async (network) => {
    two.ovl(`service create ${network} --network ${network} --port 8080 --select b --check http:/up --interval 10s`)
    await until(() => serviceOf(two, network)!.members[0]!.output.endsWith("404 Not Found"), "the check fails")
    two.ovl(`service update ${network} --check tcp`)
    await healthBecomes(two, network, `b.${network} passing`)
  })

  test("a restart of the daemon and steady checks write nothing", async () => {
    const probes = () => Number(/probes_total\{result="passing"\} (\d+)/.exec(two.ovl("metrics"))![1])
    const member = () => serviceOf(one, "web")!.members[1]!
    writeFileSync(page("b"), "")
    two.ovl("service update web --check http:/up")
    await until(() => member().output.endsWith("200 OK"), "the new check passes")
    const before = probes()
    await until(() => probes() >= before + 4, "the change is over")
    // A directory is answered with a redirect, which passes too: any write would store that output.
    rmSync(page("b"))
    mkdirSync(page("b"))
    await two.stop("SIGKILL")
    await two.resume()
    await until(() => probes() >= 4, "each check has had a probe, and one a second")
    expect(member()).toMatchObject({ name: "b", health: "passing", output: "http 10.65.10.3:8080: 200 OK" })
  })

  test("labels define a service: the newest member's count, and it ends with the last", async () => {
    const labels = "--network red --label ovl.service.name=api --label ovl.service.port"
    await serve(one, "old", `${labels}=80:8080 --label ovl.service.interval=5s`)
    await healthBecomes(two, "api", "old passing")
    await serve(two, "new", `${labels}=81:8080,53/udp`)
    await until(() => serviceOf(one, "api")!.ports.length === 2, "the new labels count")
    expect(serviceOf(one, "api")).toMatchObject({ fromLabels: true, intervalMs: 2_000 })
    two.ovl("rm --force new")
    await until(() => serviceOf(one, "api")!.intervalMs === 5_000, "the old labels count again")
    one.ovl("rm --force old")
    await healthBecomes(one, "api", undefined)
  })

  test("labels that cannot be applied are warnings, until the cause is gone", async () => {
    two.ovl("run -d --network red --name typo --label ovl.service.port=http")
    two.ovl("run -d --network red --name lost --label ovl.service.port=80 --label ovl.service.network=six")
    two.ovl("run -d --network red --name late --label ovl.service.port=80 --label ovl.service.name=web")
    await until(
      () => warnings(two).split("\n").length === 3,
      () => warnings(two),
    )
    expect(warnings(two)).toMatch(/typo .*malformed\n.*late .*ovl service create.*\n.*lost .*none of its networks/)
    two.ovl("rm --force typo lost")
    one.ovl("service rm web")
    await until(
      () => warnings(two) === "",
      () => warnings(two),
    )
    await healthBecomes(one, "web", "late critical")
  })
})
