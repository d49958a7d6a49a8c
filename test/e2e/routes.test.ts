/** `ovl route add --via`: members reach what is beyond their network by a workload, and by no other way. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { TraceView } from "../../src/model/diagnostics/trace.ts"
import type { RouteView } from "../../src/model/routing/route.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { ask, type Client, runMember, serveIn } from "../support/service-ports.ts"
import { until } from "../support/wait.ts"

const FORWARDS = "--sysctl net.ipv4.ip_forward=1 --sysctl net.ipv6.conf.all.forwarding=1"
/** Behind the router, without NAT. */
const FAR = "192.168.7.9"
const FAR6 = "fd00:7::9"
const APP = "10.65.10.10"
const APP6 = "fd00:65:10::10"
const ROUTER = "10.65.10.254"
const ROUTER6 = "fd00:65:10::fe"

describeUnless(NOT_ROOT, notInstalled("python3", "nft"))("a route by a workload", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode

  const inside = (node: TestNode, name: string, more: Partial<Client> = {}): Client => ({
    machine: node.machine,
    netns: `/run/netns/ovl-${name}`,
    ...more,
  })
  const fromApp = (to: string, more: Partial<Client> = {}) => ask(inside(one, "app", more), to, 80, { waitSeconds: 1 })
  const stateOf = (netns: string) =>
    one.machine.sh(`ip netns exec ${netns} sh -c 'ip route show table all; ip -6 route; ip rule; nft list tables'`)
  const removeRoutes = () => one.ovl(`route rm ${one.ovl("route ls -q").replaceAll("\n", " ")}`)

  /** The router masquerades what it sends to the outside. While a link-local address is tentative, it forwards no IPv6. */
  async function startRouter(node: TestNode): Promise<void> {
    node.ovl(`run -d --network red --name gw --ip ${ROUTER} --ip6 ${ROUTER6} ${FORWARDS}`)
    node.machine.sh(`set -e
ip netns add far; ip -n far link set lo up
for ns in far ovl-gw; do ip netns exec $ns sysctl -qw net.ipv6.conf.default.accept_dad=0; done
ip -n ovl-gw link add lan up mtu 1300 type veth peer name eth0 netns far mtu 1300; ip -n far link set eth0 up
ip -n ovl-gw addr add 192.168.7.1/24 dev lan; ip -n ovl-gw addr add fd00:7::1/64 dev lan nodad
ip -n far addr add ${FAR}/24 dev eth0; ip -n far addr add ${FAR6}/64 dev eth0 nodad
ip -n far route add default via 192.168.7.1; ip -n far route add default via fd00:7::1
ip netns exec ovl-gw nft 'table ip out { chain nat { type nat hook postrouting priority 100; oifname eth1 masquerade; }; }'`)
    await serveIn(node, "/run/netns/far", "far")
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    await serveIn({ machine: cluster.outside } as TestNode, "/proc/1/ns/net", "outside")
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    await runMember(one, "app", `--network red --ip ${APP} --ip6 ${APP6} -p 8080:80 -p 8080:80/udp`)
    await runMember(one, "other", "--network red")
    await startRouter(two)
  })
  afterAll(() => cluster.close())

  test("reaches a subnet at once, in both families and directions, and is listed", () => {
    const before = stateOf("ovl-app")
    const id = one.ovl("route add red --to 192.168.7.0/24 --via gw")
    expect(one.ovl("route add red --to 192.168.7.0/24 --via GW")).toBe(id)
    two.ovl("route add red --to fd00:7::/64 --via gw")
    expect([fromApp(FAR), fromApp(FAR6)]).toEqual([`far ${APP} 1`, `far ${APP6} 1`])
    expect(ask({ machine: two.machine, netns: "/run/netns/far" }, APP, 80)).toBe(`app ${FAR} 1`)
    expect(fromApp(OUTSIDE)).toStartWith("outside ")
    const [route] = one.json<RouteView[]>("route ls red")
    expect(route).toMatchObject({
      id,
      network: "red",
      to: "192.168.7.0/24",
      from: "any",
      via: "gw",
      node: "n2",
      state: "up",
    })
    expect(one.ovl("route ls")).toMatch(/^ID +NETWORK +TO +FROM +VIA +NODE +STATE\n/)
    removeRoutes()
    expect(stateOf("ovl-app")).toBe(before)
  })

  test("the router's own address in the destination answers a workload on another node", () => {
    one.ovl("route add red --to 192.168.7.0/24 --via gw")
    two.machine.run("ip -n ovl-gw neigh flush dev eth0")
    expect(fromApp("192.168.7.1")).toBe("ECONNREFUSED")
    removeRoutes()
  })

  test("the router cannot send as a member or from elsewhere, but its ICMP errors pass", () => {
    one.ovl("route add red --to 192.168.7.0/24 --via gw")
    const member = one.endpoint("other").ip!.split("/")[0]!
    const received = (source: string) => {
      const count = () => one.exec("app", "nstat -asz IcmpInEchos").match(/IcmpInEchos +(\d+)/)![1]
      const before = count()
      two.machine.sh(`ip -n ovl-gw addr add ${source}/32 dev lo; ip netns exec ovl-gw ping -c1 -W0.3 -I ${source} ${APP} || true
        ip -n ovl-gw addr del ${source}/32 dev lo`)
      return count() !== before
    }
    expect([member, "192.168.8.1", "192.168.7.77"].map(received)).toEqual([false, false, true])
    one.ovl("route add red --to default --via gw")
    expect([member, "192.168.8.1"].map(received)).toEqual([false, true])
    removeRoutes()
    one.ovl(`route add red --to ${FAR} --via gw`)
    two.machine.run(
      "ip netns exec ovl-gw nft table ip err { chain out { type filter hook output priority 0 ; icmp type destination-unreachable ip saddr set 198.51.100.1 ; } ; }",
    )
    expect(one.try(`exec app ping -c1 -W1 -Mdo -s1350 ${FAR}`).stdout).toMatch(/From 198.51.100.1 .*mtu = 1300/)
    two.machine.run("ip netns exec ovl-gw nft delete table ip err")
    removeRoutes()
  })

  test("a default route is for the selected members, and their published ports answer as before", () => {
    const seenAs = (client: Client) => ask(client, OUTSIDE, 80).split(" ")[1]
    const ofOne = seenAs(inside(one, "app"))
    const ofTwo = seenAs(inside(two, "gw"))
    expect(ofOne).not.toBe(ofTwo)
    one.ovl("route add red --to default --via gw --from app")
    expect([seenAs(inside(one, "app")), seenAs(inside(one, "other"))]).toEqual([ofTwo, ofOne])
    one.ovl(
      "service create site --network red --select app --check none --port 80 --port 80/udp -p 9090:80 -p 9090:80/udp",
    )
    const outside = { machine: cluster.outside, source: OUTSIDE }
    for (const protocol of ["tcp", "udp"] as const) {
      expect(ask(outside, one.address, 8080, { protocol })).toBe(`app ${OUTSIDE} 1`)
      expect(ask(outside, two.address, 9090, { protocol })).toBe(`app ${OUTSIDE} 1`)
      expect(ask(inside(one, "other"), APP, 80, { protocol })).toStartWith("app 10.65.10.")
    }
    one.ovl("service rm site")
  })

  test("trace follows the route without a warning, and doctor does not take it for a fault", () => {
    const { ok, hops, warnings } = one.json<TraceView>(`trace app ${OUTSIDE}`)
    expect([ok, warnings, hops.some(({ detail }) => detail.startsWith("gw forwards"))]).toEqual([true, [], true])
    expect(one.try("doctor -v").stdout).toMatch(/^ok +egress +a packet from .* is answered/m)
  })

  test("a router that does not forward is named by route add, route ls and the status of its node", () => {
    two.ovl("run -d --network red --name idle --sysctl net.ipv4.ip_forward=0 --sysctl net.ipv6.conf.all.forwarding=1")
    const added = one.json<RouteView>("route add red --to 192.168.9.0/24 --via idle")
    expect(added).toMatchObject({ state: "down", problems: [{ code: "route_down" }] })
    expect(added.problems![0]!.hint).toBe("start it with --sysctl net.ipv4.ip_forward=1")
    expect(one.ovl("route ls")).toContain("down: idle does not forward IPv4")
    expect(two.status().problems.map(({ code }) => code)).toContain("route_down")
    two.exec("idle", "sysctl -qw net.ipv4.ip_forward=1")
    expect(one.ovl("route ls")).not.toMatch(/down|unknown/)
    two.daemon!.signal("SIGSTOP")
    try {
      expect(one.ovl("route ls")).toContain("unknown: node n2 does not answer")
    } finally {
      two.daemon!.signal("SIGCONT")
    }
    one.ovl(`route rm ${added.id}`)
    two.ovl("rm --force idle")
  })

  test("a program that binds to the egress address does not get past the route", () => {
    const source = one.endpoint("app").egress!.ip.split("/")[0]!
    expect(fromApp(OUTSIDE, { source })).toBe("ECONNREFUSED")
    const datagram = ask(inside(one, "app", { source }), OUTSIDE, 80, { protocol: "udp", waitSeconds: 1 })
    expect(datagram).toBe("EPERM")
  })

  test("packets are refused while the router or the interface is gone, and status says why", async () => {
    one.exec("app", "ip link set eth0 down")
    expect(fromApp(OUTSIDE)).toBe("EHOSTUNREACH")
    one.exec("app", "ip link set eth0 up")
    await until(() => fromApp(OUTSIDE).startsWith("outside"), "the route returns with the interface")
    two.machine.run("ip netns del far")
    two.ovl("rm --force gw")
    await until(() => fromApp(OUTSIDE) === "EHOSTUNREACH", "the packets are refused")
    expect(ask({ machine: cluster.outside }, one.address, 8080)).toStartWith("app ")
    expect(one.status().problems.find(({ code }) => code === "route_down")?.message).toEndWith(
      "no workload gw runs on the network",
    )
    expect(one.json<RouteView[]>("route ls")).toMatchObject([{ state: "down", node: null }])
    expect(one.try(`trace app ${OUTSIDE}`).stderr).toContain("to default from app is down: no workload gw runs")
    await startRouter(one)
    expect(fromApp(FAR)).toBe(`far ${APP} 1`)
    expect(one.status().problems.map(({ code }) => code)).not.toContain("route_down")
  })

  test("a new member has the routes before its first packet, and a deleted route is repaired", async () => {
    one.ovl("route add red --to 192.168.7.0/24 --via gw")
    two.ovl(`run --network red -- ping -c1 -W1 ${FAR}`)
    const { repairs } = one.status().kernel
    one.exec("other", "ip route flush table 4790")
    await until(() => one.try(`exec other ping -c1 -W1 ${FAR}`).status === 0, "the route is back")
    expect(one.status().kernel.repairs).toBe(repairs + 1)
  })

  test("it holds on a closed network, whose rules decide", () => {
    one.ovl("network update red --closed")
    expect(fromApp(FAR)).not.toStartWith("far")
    expect(one.json(`rule add red --from app --to ${FAR} --port 80`)).not.toHaveProperty("problems")
    expect(fromApp(FAR)).toBe(`far ${APP} 1`)
    expect(ask(inside(one, "other"), FAR, 80, { waitSeconds: 1 })).not.toStartWith("far")
    one.ovl("network update red --open")
  })

  test("a namespace loses the routes with its endpoint, with a removal that its daemon has missed, and with down", async () => {
    two.machine.run("ip netns add mine")
    const routes = () => two.machine.sh("ip -n mine route show table all | grep 4790; ip -n mine rule | grep 111; true")
    const attach = () => two.ovl("attach --network red --netns mine --name mine")
    attach()
    expect(routes()).toContain(`192.168.7.0/24 via ${ROUTER}`)
    two.ovl("detach mine")
    expect(routes()).toBe("")
    attach()
    await two.stop()
    one.try(`route rm ${one.json<RouteView[]>("route ls").find(({ from }) => from === "any")!.id}`)
    await two.resume()
    await until(() => routes() === "", "the removed route is gone")
    one.ovl("route add red --to default --via gw --from mine")
    expect(routes()).toContain("unreachable default")
    two.ovl("down --all")
    expect(routes()).toBe("")
  })

  test("what cannot work is refused with its cause", () => {
    const refusal = (line: string) => {
      const { status, stderr } = one.try(`${line} --json`)
      return `${status} ${(JSON.parse(stderr) as { error: { code: string } }).error.code}`
    }
    one.ovl("network create four --subnet 10.65.20.0/24")
    expect(refusal("route add red --to 10.65.10.128/25 --via gw")).toBe("2 route_invalid")
    expect(refusal("route add four --to fd00:7::/64 --via gw")).toBe("2 route_invalid")
    expect(refusal("route add red --to default")).toBe("2 route_invalid")
    expect(refusal(`route add red --to default --via ${ROUTER}`)).toBe("2 route_invalid")
    expect(refusal("route add red --to 0.0.0.0/0 --from app --via other")).toBe("4 route_exists")
    expect(refusal("route rm ffff")).toBe("3 route_not_found")
  })
})
