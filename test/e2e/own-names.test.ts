/** `ovl name` with real daemons. `make test SUITE=routing` has dnsmasq, loops, and every kind of client. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { addressesIn, ask, startResolver } from "../support/dns.ts"
import { describeAsRoot } from "../support/needs.ts"
import { API, answering, inWorkload, NAS, Outside, RESOLVER } from "../support/outside.ts"
import { eventually, WAIT_TIMEOUT_MS } from "../support/wait.ts"

const APP = "10.65.10.2"

describeAsRoot("the records and zones of an internal network", () => {
  let cluster: TestCluster
  let outside: Outside
  let node: TestNode
  const lookUp = (name: string, way: "udp" | "tcp" = "udp") =>
    ask(node.machine.file("/run/netns/ovl-app"), "10.65.10.1", name, "A", { way, timeoutMs: WAIT_TIMEOUT_MS })

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    outside = await Outside.start(cluster, { "nas.lan": [NAS] })
    node = cluster.node("n1")
    await node.serve()
    node.ovl("network create red --subnet 10.65.10.0/24 --internal")
    node.ovl(`run -d --network red --name app --ip ${APP}`)
  })
  afterAll(() => cluster.close())

  test("a record answers from its addition to its removal", async () => {
    node.ovl("name add red *.apps.test --to app")
    expect(addressesIn(await lookUp("wiki.apps.test"))).toEqual([APP])
    expect(node.ovl("name ls red")).toContain(APP)
    node.ovl("name rm red *.apps.test")
    expect(await lookUp("wiki.apps.test")).toContain("NXDOMAIN")
  })

  test("a zone's server that only the host reaches is not asked until the network has a route to it", async () => {
    node.ovl(`name add red lan --forward ${RESOLVER}`)
    for (const way of ["udp", "tcp"] as const) expect(await lookUp("nas.lan", way)).toContain("SERVFAIL")
    expect(outside.askedNames()).not.toContain("nas.lan")
    expect(node.status().problems).toContainEqual(expect.objectContaining({ code: "zone_failing", level: "warning" }))
    node.ovl(`route add red --to ${RESOLVER} --node n1`)
    for (const way of ["udp", "tcp"] as const)
      await eventually(
        `the server answers by ${way}`,
        async () => addressesIn(await lookUp("nas.lan", way)).includes(NAS),
        WAIT_TIMEOUT_MS,
      )
  })

  test("a CNAME that leaves the zone of an authoritative server leads a program with closed egress to its target", async () => {
    await startResolver(cluster.outside, cluster.scratch, NAS, { "www.corp": "edge.cdn.test" })
    node.ovl("network create shut --closed-egress")
    node.ovl(`name add shut corp --forward ${NAS}`)
    node.ovl(`rule add shut --from any --to ${NAS} --port 53/udp`)
    node.ovl("rule add shut --from any --to dns:*.corp")
    node.ovl("run -d --network shut --name job")
    expect(answering(inWorkload(node, "job"), ["www.corp:80"], ["edge.cdn.test:80"])).toEqual(["www.corp:80"])
    expect(node.exec("job", "getent hosts www.corp")).toStartWith(API)
  })

  test("an attached host resolves a zone, and gets an alias that leaves the zone as it is", async () => {
    await startResolver(cluster.outside, cluster.scratch, API, { "www.office": "edge.cdn.test" })
    node.ovl("network create hosts --subnet 10.65.11.0/24")
    node.ovl(`name add hosts lan --forward ${RESOLVER}`)
    node.ovl(`name add hosts office --forward ${API}`)
    node.ovl("attach --network hosts --host")
    const asHost = (name: string, way: "udp" | "tcp" = "udp") =>
      ask(`/proc/self/fd/${node.machine.fd}`, "10.65.11.1", name, "A", { way, timeoutMs: WAIT_TIMEOUT_MS })
    for (const way of ["udp", "tcp"] as const) expect(addressesIn(await asHost("nas.lan", way))).toEqual([NAS])
    expect(await asHost("www.office")).toStartWith("NOERROR")
    expect(await asHost("edge.cdn.test")).toStartWith("REFUSED")
  })
})
