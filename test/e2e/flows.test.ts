/** `ovl flows` and `ovl rule suggest` with real packets, on two nodes. test/long/rules/ has faults and bounds. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { flowsOf } from "../support/flows.ts"
import { describeAsRoot } from "../support/needs.ts"
import { healthBecomes } from "../support/service-health.ts"
import { ServicePeer, targetsOf } from "../support/service-peer.ts"
import { until } from "../support/wait.ts"

const addressesAt = (host: number) => [`10.65.10.${host}`, `fd00:65::${host}`] as const
const at = (host: number) => `--network red --ip ${addressesAt(host)[0]} --ip6 ${addressesAt(host)[1]}`
const DB = addressesAt(3)

describeAsRoot("flows", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let web: ServicePeer
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n2", "n1"] })
    ;[two, one] = cluster.nodes as [TestNode, TestNode]
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65::/64 --internal")
    web = await ServicePeer.run(one, "web", at(2))
    await ServicePeer.run(two, "db", at(3), [5432, 22, 8080])
  })
  afterAll(() => cluster.close())

  test("each connection counts once, by name, also one that is older than the recording", async () => {
    const older = await web.open([[DB[0], 22, "tcp"]])
    expect(two.try("flows red --json")).toMatchObject({
      status: 4,
      stderr: expect.stringContaining("flows_not_recorded"),
    })
    const before = Date.now()
    two.ovl("network update red --flows")
    two.ovl("service create api --network red --select db --port 80:8080 --vip 10.65.10.99 --interval 500ms")
    await healthBecomes(one, "api", "db passing")
    for (const target of targetsOf(DB, 5432)) await web.ask(target, 3)
    await web.ask(["10.65.10.99", 80, "tcp"], 2)
    await older()
    for (const address of DB) one.exec("web", `ping -c2 -i0.01 ${address}`)
    one.exec("web", "getent hosts db")
    one.try("exec web -- ping -c1 -W0.05 10.65.10.99")
    const { lines, status, since } = flowsOf(two, "red")
    expect([status, ...lines]).toEqual([
      0,
      "web api icmp allowed 1",
      "web api 80/tcp allowed 2",
      "web db icmp allowed 2",
      "web db 22/tcp allowed 1",
      "web db 5432/tcp allowed 6",
      "web db 5432/udp allowed 6",
    ])
    expect(Date.parse(since)).toBeGreaterThan(before)
    expect(one.get<unknown[]>("flows?network=red")).toHaveLength(6)
  })

  test("the suggested rules run in a shell; then other connections are refused, and each counts once", async () => {
    const { stdout: script, stderr } = one.try("rule suggest red")
    expect(stderr).not.toContain("warning")
    expect(script).toBe(
      "ovl rule add red --from web --to api --port 22/tcp --port 80/tcp --port 5432/tcp --port 5432/udp --port icmp\n",
    )
    one.ovl(script.trim().replace("ovl ", ""))
    one.ovl("network update red --closed")
    expect(await web.ask([DB[1], 5432, "tcp"])).toEqual(["db fd00:65::2"])
    const repeated = await web.open([[DB[0], 22, "udp"]])
    await web.briefly(async () => [await repeated(), await repeated(), await web.ask([DB[1], 23, "tcp"])])
    const { lines, flows } = flowsOf(two, "red --refused")
    expect(lines).toEqual(["web db 23/tcp refused 1", "web db 22/udp refused 1"])
    expect(flows[0]!.missingRules).toEqual([{ from: "web", to: "db", ports: ["23/tcp"] }])
    expect(two.ovl("rule suggest red")).toBe("")
    const file = two.ovl("rule suggest red --refused --yaml")
    expect(two.ovl("apply - --dry-run", { input: file })).toContain("23/tcp, 22/udp")
    expect(two.ovl("rule suggest red --refused")).toBe(
      "ovl rule add red --from web --to api --port 23/tcp --port 22/udp",
    )
  })

  test("a removed workload keeps its flows, and the next user of its address has only its own", async () => {
    await web.ask([DB[0], 5432, "tcp"])
    await web.stop()
    one.ovl("rm -f web")
    const next = await ServicePeer.run(one, "next", at(2))
    await next.briefly(() => next.ask([DB[1], 23, "tcp"]))
    const { lines, status } = flowsOf(two, "red")
    expect(lines.filter((line) => / (23|5432)\/tcp/.test(line))).toEqual([
      "next db 23/tcp refused 1",
      "web db 23/tcp refused 1",
      "web db 5432/tcp allowed 8",
    ])
    expect([status, one.status().kernel.repairs]).toEqual([0, 0])
  })

  test("a port that seems chosen for one transfer gives a warning, whose hint allows the next", async () => {
    const client = await ServicePeer.run(one, "client", at(4))
    await ServicePeer.run(two, "files", at(5), [21, 40_001, 50_002])
    const reach = (port: number) => client.ask([addressesAt(5)[0], port, "tcp"])
    one.ovl("rule add red --from client --to files --port 21")
    await reach(21)
    await client.briefly(() => reach(40_001))
    const { status, stderr } = one.try("rule suggest red --refused")
    expect([status, stderr]).toEqual([0, expect.stringMatching(/warning: .*change.*client to files on 40001\/tcp/)])
    one.ovl(/whole range, such as `ovl (rule add .*)`/.exec(stderr)![1]!)
    expect(await reach(50_002)).toEqual(["files 10.65.10.4"])
    expect(one.try("rule suggest red --refused").stderr).not.toMatch(
      /warning: (?!left out, since a workload was removed: web )/,
    )
  })

  test("--widen covers the peers of a server; a stopped or removed client gets its rule", () => {
    one.ovl("network create data --internal --flows")
    for (const name of ["pg-1", "pg-2"]) two.ovl(`run -d --network data --name ${name} --alias pg`)
    one.ovl("run -d --network data --name job")
    two.exec("pg-2", "ping -c1 pg-1")
    one.exec("job", "ping -c1 pg-1")
    const [ofJob, ofPeers] = ["job", "pg"].map((from) => `ovl rule add data --from ${from} --to pg --port icmp`)
    expect(two.try("rule suggest data").stderr).toContain(ofPeers!)
    one.ovl("stop job")
    expect(two.ovl("rule suggest data --widen")).toBe(`${ofJob}\n${ofPeers}`)
    one.ovl("rm job")
    expect(two.ovl("rule suggest data")).not.toContain("job")
    expect(two.ovl("rule suggest data --widen")).toBe(`${ofJob}\n${ofPeers}`)
  })

  test("an older connection through a service, whose member sends first, is no flow to that member", async () => {
    one.ovl("network create news --internal")
    two.ovl("service create feed --network news --select sender --port 80:8080 --check none")
    const sending = ["socat", "TCP-LISTEN:8080,fork", "SYSTEM:while sleep 0.1; do echo line; done"]
    two.ovl(["run", "-d", "--network", "news", "--name", "sender", "--", ...sending])
    one.ovl("run -d --network news --name reader -- socat -u TCP:feed:80,retry=100,interval=0.1 -")
    const received = () => one.ovl("logs reader").length
    await until(() => received() > 0, "the connection is open")
    one.ovl("network update news --flows")
    const before = received()
    await until(() => received() > before + 10, "the member has sent since")
    expect(flowsOf(one, "news").lines).toEqual(["reader feed 80/tcp allowed 1"])
  })
})
