/** `ovl route add --device`: members and services have addresses of a LAN. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { RouteView } from "../../../src/model/routing/route.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../../support/cluster.ts"
import type { TestHost } from "../../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import {
  inside,
  LAN,
  LAN6,
  lanAddressOf,
  NAS,
  NAS6,
  plugIntoLan,
  refusal,
  routerNamespacesOn,
  removeRoutes,
  routesOf,
  setUnderlay,
  startLan,
} from "../../support/router-namespaces.ts"
import { ask, Flow, runMember, serveIn } from "../../support/service-ports.ts"
import { until } from "../../support/wait.ts"

const APP = "192.168.7.200"
const APP6 = "fd00:7::1:10"
const MOVER = "192.168.7.201"
const VIP = "192.168.7.210"
const BOTH = "--node first --node second --device lan"

describeUnless(NOT_ROOT, notInstalled("python3", "nft"))("addresses on a LAN", () => {
  let cluster: TestCluster
  let nas: TestHost
  let server: TestNode
  let first: TestNode
  let second: TestNode
  const fromNas = (to: string, waitSeconds = 5) => ask({ machine: nas }, to, 80, { waitSeconds })
  const fromApp = (to: string) => ask(inside(server, "app"), to, 80, { waitSeconds: 5 })
  const active = () => cluster.node(routesOf(server)[0]!.node!)
  const otherThan = (node: TestNode) => (node === first ? second : first)

  /** Each connection begins with an ARP request, which a former node would answer too. */
  function expectNoLoss(): void {
    for (let round = 0; round < 10; round++) {
      nas.run("ip neigh flush dev lan")
      expect(fromNas(APP)).toBe(`app ${NAS} 1`)
    }
  }

  function isAnswered(address: string): boolean {
    return nas
      .sh(`ip neigh flush dev lan; ping -c1 -W0.5 ${address}; ip neigh show ${address}; ip neigh flush dev lan`)
      .includes("lladdr")
  }

  /** Whether the node's router answers ARP while it is the only one on the LAN. */
  function answersAlone(node: TestNode): boolean {
    const other = otherThan(node).name
    nas.run(`bridge link set dev ${other} state disabled`)
    const answers = isAnswered(APP)
    nas.run(`bridge link set dev ${other} state forwarding`)
    return answers
  }

  async function untilSucceeded(former: TestNode): Promise<void> {
    await until(() => routerNamespacesOn(otherThan(former)).length === 1, "the other node has the router")
    await until(() => answersAlone(otherThan(former)), "the other node answers")
    await until(() => !answersAlone(former), "the former node is silent")
  }

  beforeAll(async () => {
    ;[cluster, nas] = await Promise.all([TestCluster.start({ nodes: ["server", "first", "second"] }), startLan()])
    ;[server, first, second] = cluster.nodes as [TestNode, TestNode, TestNode]
    for (const node of [first, second]) plugIntoLan(nas, node)
    server.ovl("network create home --subnet 192.168.7.192/26 --subnet fd00:7::1:0/112 --secure")
    await runMember(server, "app", `--network home --ip ${APP} --ip6 ${APP6}`)
  })
  afterAll(() => Promise.all([cluster.close(), nas.close()]))

  test("what cannot work is refused or named", () => {
    server.ovl("network create apart --subnet 10.65.10.0/24")
    server.ovl("network create nodes --subnet 192.168.1.0/26")
    expect(refusal(server, `route add apart --to ${LAN} ${BOTH}`)).toBe("2 route_invalid")
    expect(refusal(server, `route add nodes --to 192.168.1.0/24 ${BOTH}`)).toBe("2 route_invalid")
    const missing = server.json<RouteView>(`route add home --to ${LAN} --node first --device eth7`)
    expect(missing).toMatchObject({ state: "down", reason: "node first has no interface eth7" })
    expect(fromApp(NAS)).toBe("EHOSTUNREACH")
    removeRoutes(server)
  })

  test("the LAN and the members see each other's addresses, in both families", () => {
    for (const to of [LAN, LAN6])
      expect(server.json(`route add home --to ${to} ${BOTH}`)).not.toHaveProperty("problems")
    expect([fromNas(APP), fromNas(APP6)]).toEqual([`app ${NAS} 1`, `app ${NAS6} 1`])
    expect([fromApp(NAS), fromApp(NAS6)]).toEqual([`nas ${APP} 1`, `nas ${APP6} 1`])
    expect(nas.try(`ping -c1 -W2 -Mdo -s1450 ${APP}`).stdout).toContain("mtu = 1390")
  })

  test("an address follows its member to another host, a service has one, and an unused one is not answered", async () => {
    for (const node of [first, second]) {
      expect(isAnswered(MOVER)).toBe(false)
      const program = await runMember(node, "mover", `--network home --ip ${MOVER}`)
      expect(fromNas(MOVER)).toBe(`mover ${NAS} 1`)
      program.signal("SIGKILL")
      node.ovl("rm --force mover")
    }
    server.ovl(`service create site --network home --select app --check none --port 80 --vip ${VIP}`)
    expect(fromNas(VIP)).toBe(`app ${NAS} 1`)
  })

  test("the router leads to its own host, and no further than the LAN", async () => {
    await serveIn(first, "/proc/1/ns/net", "first")
    for (const family of [4, 6] as const) expect(fromApp(lanAddressOf(first, family))).toStartWith("first ")
    const router = server.endpoint(routesOf(server)[0]!.relay!).ip!.split("/")[0]
    server.exec("app", `ip route add ${OUTSIDE} via ${router}`)
    expect(fromApp(OUTSIDE)).toBe("EHOSTUNREACH")
  })

  test("the router's host reaches the workloads, being attached itself", () => {
    first.ovl("attach --network home --host")
    expect(ask({ machine: first.machine }, APP, 80)).toStartWith("app 192.168.7.")
    expect(first.status().problems.map(({ code }) => code)).not.toContain("host_subnet_overlap")
    first.ovl("detach first")
  })

  test("on a closed network the rules decide", () => {
    server.ovl("network update home --closed")
    expect(fromNas(APP, 1)).not.toStartWith("app")
    server.ovl(`rule add home --from ${NAS} --to app --port 80`)
    expect([fromNas(APP), fromNas(VIP)]).toEqual([`app ${NAS} 1`, `app ${NAS} 1`])
  })

  test("a connection outlasts a restart of the daemon, and a deleted router is made again", async () => {
    using flow = new Flow({ machine: nas }, APP, 80, { waitSeconds: 60 })
    expect(await flow.ask()).toBe(`app ${NAS} 1`)
    await first.resume()
    expect(await flow.ask()).toBe(`app ${NAS} 1`)
    const node = active()
    node.machine.run(`ip netns del ${routerNamespacesOn(node)[0]}`)
    await until(() => routerNamespacesOn(node).length === 1 && fromNas(APP, 1) === `app ${NAS} 1`, "the router is back")
    expect(node.status().problems.map(({ code }) => code)).not.toContain("route_down")
  })

  test("the kernel of a daemon that hangs falls silent, and a connection outlasts the takeover", async () => {
    const former = active()
    using flow = new Flow({ machine: nas }, APP, 80, { waitSeconds: 60 })
    expect([await flow.ask(), answersAlone(former)]).toEqual([`app ${NAS} 1`, true])
    former.daemon!.signal("SIGSTOP")
    try {
      await untilSucceeded(former)
      expect(await flow.ask()).toBe(`app ${NAS} 1`)
      expectNoLoss()
    } finally {
      former.daemon!.signal("SIGCONT")
    }
    await until(
      () => routerNamespacesOn(former).length + server.get<[]>("takeovers").length === 0,
      "the former node has let go",
    )
  })

  test("a daemon that is cut off from the servers stands down for its successor", async () => {
    const former = active()
    setUnderlay(cluster, former, "down")
    try {
      await untilSucceeded(former)
      expectNoLoss()
    } finally {
      setUnderlay(cluster, former, "up")
    }
    await until(
      () => routerNamespacesOn(former).length + server.get<[]>("takeovers").length === 0,
      "the former node has let go",
    )
  })

  test("a pulled cable hands the addresses over, and down takes them off the LAN", async () => {
    const former = active()
    nas.run(`ip link set ${former.name} down`)
    await until(() => fromNas(APP, 1) === `app ${NAS} 1`, "the other node forwards")
    otherThan(former).ovl("down --all")
    expect(isAnswered(APP)).toBe(false)
  })
})
