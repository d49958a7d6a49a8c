/** Egress rules by name, egress flows and their suggestions, with real packets. The workloads run on the second node. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { flowsOf } from "../support/flows.ts"
import { describeAsRoot } from "../support/needs.ts"
import {
  API,
  API6,
  answering,
  inNamespace,
  inWorkload,
  MIRRORS,
  NAS,
  NAS6,
  OTHER,
  Outside,
  type Place,
} from "../support/outside.ts"
import { Flow } from "../support/service-ports.ts"
import { until } from "../support/wait.ts"

function expectOnly(place: Place, allowed: string[], refused: string[] = []): void {
  expect(answering(place, allowed, refused)).toEqual(allowed)
}

describeAsRoot("egress by name", () => {
  let cluster: TestCluster
  let outside: Outside
  let server: TestNode
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], start: false })
    outside = await Outside.start(cluster)
    ;[server, node] = cluster.nodes as [TestNode, TestNode]
    await server.serve()
    await node.join(server)
  })
  afterAll(() => cluster.close())

  /** Starts a workload on a new network of the same name. `byAddress` enters it without the daemon. */
  function start(name: string, options = "--closed-egress") {
    node.ovl(`network create ${name} ${options}`)
    node.ovl(`run -d --network ${name} --name ${name}`)
    const allow = (target: string) => server.ovl(`rule add ${name} --from ${name} --to ${target}`).trim()
    const netns = node.endpoint(name).netns!
    return { byName: inWorkload(node, name), byAddress: { ...inNamespace(node, netns), netns }, allow }
  }

  /** Returns `TO PORT VERDICT` of each egress flow, as the other node lists them. */
  function listed(words: string) {
    const { status, lines } = flowsOf(server, `${words} --egress`)
    return { status, lines: lines.map((line) => line.split(" ").slice(1, -1).join(" ")) }
  }

  test("an answer opens its public addresses from the first datagram, for that workload and port", () => {
    const { byName, allow } = start("shop", "--closed-egress --subnet 10.66.0.0/24 --subnet fd00:66::/64")
    node.ovl("run -d --network shop --name neighbour")
    allow("dns:*.example.test --port 443")
    allow("dns:*.files.test --port 7/udp")
    const mirrors = MIRRORS.map((_, n) => `n${n}.eu.files.test:7/udp`)
    expectOnly(
      byName,
      ["WWW.example.test:443", "six.example.test:443", ...mirrors],
      ["www.example.test:7/udp", "files.test:7/udp", "nas.example.test:443", "nas6.example.test:443"],
    )
    expectOnly(inWorkload(node, "neighbour"), [], [`${API}:443`, `[${API6}]:443`])
  })

  test("a client keeps its address through a restart of the daemon and a wider rule, until no rule is left", async () => {
    const { byName, byAddress, allow } = start("pool")
    const exact = allow("dns:api.example.test --port 443")
    expectOnly(byName, ["api.example.test:443"])
    using connection = new Flow(byAddress, API, 443)
    expect(await connection.ask()).toBe("hello")
    await node.stop()
    expectOnly(byAddress, [`${API}:443`], [`${OTHER}:443`])
    await node.resume()
    await until(() => listed("pool").status === 0)
    const wider = allow("dns:*.example.test")
    server.ovl(`rule rm ${exact}`)
    expect(await connection.ask()).toBe("hello")
    expectOnly(byAddress, [`${API}:80`])
    expect(listed("pool").lines).toContain("dns:api.example.test 80/tcp allowed")
    server.ovl(`rule rm ${wider}`)
    expect(await connection.ask()).not.toBe("hello")
  })

  test("a refused name reaches no resolver by UDP or TCP, and is listed", () => {
    start("jail").allow("dns:api.example.test")
    node.try("exec jail -- getent hosts secret-1.api.example.test")
    node.try("exec jail -- env RES_OPTIONS=use-vc getent hosts secret-2.test")
    expect(node.exec("jail", "getent hosts api.example.test")).toContain(API)
    expect(outside.askedNames().filter((name) => name.includes("secret"))).toEqual([])
    expect(listed("jail --refused")).toEqual({
      status: 0,
      lines: ["dns:secret-1.api.example.test - refused", "dns:secret-2.test - refused"],
    })
  })

  test("closing with the suggested rules cuts nothing that was recorded", async () => {
    const { byName, byAddress } = start("app", "--subnet 10.67.0.0/24 --subnet fd00:67::/64")
    using older = new Flow(byAddress, OTHER, 80)
    await older.ask()
    expect(server.try("flows app --egress").stderr).toContain("ovl network update app --egress-flows")
    server.ovl("network update app --egress-flows")
    const used = ["www.example.test:443", "nas.example.test:80", "nas6.example.test:443"]
    expectOnly(byName, used)
    node.exec("app", "getent hosts n0.eu.files.test")
    await older.ask()
    expect(listed("app")).toEqual({
      status: 0,
      lines: [
        `${OTHER} 80/tcp allowed`,
        "dns:n0.eu.files.test - allowed",
        "dns:nas.example.test 80/tcp allowed",
        "dns:nas6.example.test 443/tcp allowed",
        "dns:www.example.test 443/tcp allowed",
      ],
    })
    server.ovl("apply -", { input: server.ovl("rule suggest app --egress --yaml") })
    server.ovl("network update app --closed-egress")
    expect(await older.ask()).toBe("hello")
    expectOnly(byAddress, [`${API}:443`], [`${API}:80`, `${NAS}:443`, `[${NAS6}]:80`, `${MIRRORS[0]}:443`])
    expectOnly(byName, used)
    expect(node.exec("app", "getent hosts n0.eu.files.test")).toContain(MIRRORS[0]!)
    expect(server.ovl("rule suggest app --egress")).toBe("")
  })
})
