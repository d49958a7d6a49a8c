/** Workloads that route: `--route`, `--sysctl`, `--router`, and what ovl leaves alone inside them. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { until } from "../support/wait.ts"

const FORWARDS = "--sysctl net.ipv4.ip_forward=1"

describeAsRoot("routers", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = [cluster.node("n1"), cluster.node("n2")]
    one.ovl("network create west --subnet 10.1.0.0/24 --subnet fd00:1::/64 --allow-spoof")
    one.ovl("network create east --subnet 10.2.0.0/24 --allow-spoof")
    one.ovl("network create plain --subnet 10.3.0.0/24")
    one.ovl("network create lan --subnet 10.4.0.0/24 --router 10.4.0.1")
    one.ovl(`run -d --name r1 --network west --ip 10.1.0.254 ${FORWARDS}`)
    one.ovl("network connect east r1 --ip 10.2.0.254")
    two.ovl("run -d --name far --network east --ip 10.2.0.20 --route 10.1.0.0/24=10.2.0.254")
  })
  afterAll(() => cluster.close())

  const inside = (node: TestNode, name: string, script: string) =>
    node.machine.run(["ip", "netns", "exec", `ovl-${name}`, "sh", "-ec", script]).trim()
  const pings = (node: TestNode, name: string, address: string) =>
    node.machine.try(`ip netns exec ovl-${name} ping -c1 -W1 ${address}`).status === 0
  const defaults = (node: TestNode, name: string) =>
    inside(node, name, "ip route show default; ip -6 route show default").match(/via \S+ dev \S+/g) ?? []
  const refusal = (line: string) => {
    const { status, stderr } = two.try(`${line} --json`)
    const { code, message } = JSON.parse(stderr).error
    return `${status} ${code} ${message}`
  }

  test("a default route by a router replaces the egress interface; another route leaves it", () => {
    two.ovl("run -d --name pc --network west --ip 10.1.0.20 --route default=10.1.0.254 --restart always")
    expect(defaults(two, "pc")).toEqual(["via 10.1.0.254 dev eth0"])
    expect(two.endpoint("pc")).toMatchObject({ egress: null, routes: [{ dst: "default", via: "10.1.0.254" }] })
    expect(pings(two, "pc", "10.2.0.20")).toBe(true)
    expect(pings(two, "pc", OUTSIDE)).toBe(false)
    expect(pings(two, "far", OUTSIDE)).toBe(true)
  })

  test("sysctls are set before the command, also those of an interface and with several numbers", () => {
    const sysctls = ["net.ipv4.conf.eth0.rp_filter=2", "net/ipv4/ip_local_port_range=40000 40999"]
    const files = ["conf/eth0/rp_filter", "ip_local_port_range"].map((file) => `/proc/sys/net/ipv4/${file}`)
    const options = sysctls.flatMap((each) => ["--sysctl", each])
    expect(two.ovl(["run", "--network", "plain", ...options, "--", "cat", ...files])).toBe("2\n40000\t40999")
  })

  test("an interface that is created again gets its sysctls, and other keys stay as the workload left them", async () => {
    const keys = ["net.ipv4.conf.eth0.tag", "net.ipv4.conf.eth1.tag", "net.ipv4.ip_default_ttl"]
    two.ovl(`run -d --name tagged --network plain --network east ${keys.map((key) => `--sysctl ${key}=75`).join(" ")}`)
    const values = () => inside(two, "tagged", `sysctl -ne ${keys.join(" ")} | xargs`)
    const areBack = () => until(() => values() === "75 9 9", values)
    inside(two, "tagged", `sysctl -w ${keys.map((key) => `${key}=9`).join(" ")}; ip link del eth0`)
    await areBack()
    two.ovl("network disconnect plain tagged")
    two.ovl("network connect plain tagged --ifname eth0")
    expect(values()).toBe("75 9 9")
    await two.stop()
    inside(two, "tagged", "ip link del eth0")
    await two.resume()
    await areBack()
    two.ovl("rm --force tagged")
  })

  test.each([
    ["--route 10.9.0.0/24", /^2 route_invalid .*not a destination and a router/],
    ["--route 10.9.0.1/24=10.1.0.254", /^2 route_invalid .*host bits/],
    ["--route fd00:9::/64=10.1.0.254", /^2 route_invalid .*different address families/],
    ["--route default=10.2.0.254", /^2 route_invalid .*none of the subnets/],
    ["--route default=10.1.0.1", /^2 route_invalid .*forwards nothing/],
    ["--route default=10.1.0.255", /^2 route_invalid .*broadcast/],
    ["--route 10.1.0.0/24=10.1.0.254", /^2 route_invalid .*is on 10.1.0.0\/24 itself/],
    ["--route default=10.1.0.254 --route 0.0.0.0/0=10.1.0.253", /^2 route_invalid .*second route/],
    ["--route default=10.1.0.254 -p 8080:80", /port_without_egress .*default route is 10.1.0.254/],
    ["--sysctl kernel.hostname=x", /^2 sysctl_invalid .*not a key below net/],
    ["--sysctl net.//.kernel.hostname=x", /^2 sysctl_invalid .*not a key below net/],
    ["--sysctl net.ipv6.conf.all.forwardin=1", /sysctl_invalid .*no such key/],
    ["--sysctl net.ipv4=1", /sysctl_invalid sysctl net.ipv4=1: no such key/],
    ["--sysctl net.ipv4.ip_forward=yes", /sysctl_invalid sysctl net.ipv4.ip_forward=yes: the kernel refuses the value/],
    ["--sysctl net.ipv4.tcp_available_congestion_control=reno", /sysctl_invalid .*: it cannot be set in a workload/],
    ["--route default=10.1.0.9 --ip 10.1.0.9", /^2 route_invalid .*own address/],
  ])("%s is refused, and leaves nothing", (options, expected) => {
    expect(refusal(`run -d --name bad --network west ${options}`)).toMatch(expected)
    expect(two.machine.run("ip netns list") + two.ovl("endpoint ls")).not.toContain("bad")
  })

  test("a route by a workload whose packets the network drops is reported", () => {
    const { status, stderr } = two.try("run -d --name lost --network plain --route 10.9.0.0/24=10.3.0.9")
    expect([status, stderr]).toEqual([0, expect.stringContaining("drops what 10.3.0.9 forwards")])
    expect(two.status().problems.map(({ code }) => code)).toContain("route_not_forwarded")
  })

  test("without --allow-spoof a deleted route is restored; with it, nothing is, on any interface", async () => {
    two.ovl("run -d --name own --network plain --network west --route 10.8.0.0/24=10.1.0.254")
    inside(
      two,
      "own",
      "ip route del 10.8.0.0/24; ip route del default; ip addr flush dev eth0; ip -6 addr flush dev eth1",
    )
    inside(two, "lost", "ip route del 10.9.0.0/24")
    await until(() => inside(two, "lost", "ip route").includes("10.9.0.0/24 via 10.3.0.9"), "the route is back")
    const state = () => inside(two, "own", "ip -br addr; ip route")
    const before = state()
    expect(before).not.toMatch(/10\.8\.0\.0|default|10\.3\.0\.|fd00:1:/)
    await two.stop()
    await two.resume()
    expect(state()).toBe(before)
    expect(two.ovl("network inspect --kernel west")).toContain("10.8.0.0/24")
    two.ovl("rm --force own lost")
  })

  test("a workload does not get the address of its own router", () => {
    one.ovl("network create transit --subnet 10.7.0.0/31 --allow-spoof")
    two.ovl("run -d --name first --network transit --route default=10.7.0.0")
    expect(two.endpoint("first").ip).toBe("10.7.0.1/31")
  })

  test("a router that drops IPv6 gets neither that nor its default route back", async () => {
    const scripts = { off: "sysctl -w net.ipv6.conf.all.disable_ipv6=1", flushed: "ip -6 addr flush dev eth1" }
    for (const [name, script] of Object.entries(scripts)) {
      two.ovl(`run -d --name ${name} --network west`)
      inside(two, name, `${script}; ip route del default`)
    }
    await two.stop()
    await two.resume()
    for (const name of Object.keys(scripts))
      expect(inside(two, name, "ip route; ip addr show dev eth1")).not.toMatch(/^default|inet6/m)
  })

  test("a router's interface stays down, and works in both families when it is up again", async () => {
    inside(one, "r1", "ip link set eth0 down")
    await one.stop()
    await one.resume()
    expect(inside(one, "r1", "ip link show dev eth0 up")).toBe("")
    inside(one, "r1", "ip link set eth0 up")
    for (const address of ["10.1.0.254", one.endpoint("r1").ip6!.split("/")[0]!])
      await until(() => pings(two, "pc", address), `${address} answers`)
    expect(inside(one, "r1", "ip -6 addr show dev eth0")).toContain("fe80:")
  })

  test("a router gets IPv6 egress with its first IPv6 network", () => {
    one.ovl("run -d --name late --network east")
    inside(one, "late", "ip route del default")
    one.ovl("network connect west late")
    expect(defaults(one, "late")).toEqual([expect.stringMatching(/^via fd6f:/)])
  })

  test("--router: its address is not given out, it alone has egress, and it alone may forward", () => {
    two.ovl("run -d --name client --network lan --network plain --restart always")
    expect(two.network("lan")).toMatchObject({ routers: ["10.4.0.1"], subnets: [{ gateway: "10.4.0.254" }] })
    expect(two.endpoint("client").ip).toBe("10.4.0.2/24")
    expect(defaults(two, "client")).toEqual(["via 10.4.0.1 dev eth0"])
    expect(pings(two, "client", OUTSIDE)).toBe(false)
    one.ovl(`run -d --name firewall --network lan --ip 10.4.0.1 ${FORWARDS}`)
    inside(one, "firewall", "iptables -t nat -A POSTROUTING -o eth1 -j MASQUERADE")
    inside(two, "client", "ip neigh flush all; ip addr add 10.4.0.99/32 dev eth0")
    expect(pings(two, "client", OUTSIDE)).toBe(true)
    const arrived = () => inside(one, "firewall", "nstat -asz IcmpInEchos")
    const before = arrived()
    expect(pings(two, "client", "-I 10.4.0.99 10.4.0.1")).toBe(false)
    expect(arrived()).toBe(before)
    expect(refusal("run -d --network lan -p 8080:80")).toContain("its default route is 10.4.0.1")
  })

  test.each([
    ["--subnet 10.9.0.0/24 --router 10.8.0.1", "on none of the subnets"],
    ["--router 10.0.1.9", "on none of the subnets"],
    ["--subnet 10.9.0.0/24 --gateway 10.9.0.1 --router 10.9.0.1", "forwards nothing"],
    ["--subnet 10.9.0.0/24 --router 10.9.0.8 --router 10.9.0.9", "one of each address family"],
  ])("network create %s is refused", (options, expected) => {
    expect(refusal(`network create bad ${options}`)).toMatch(new RegExp(`^2 route_invalid .*${expected}`))
  })

  test("the default route moves between router and egress as networks are disconnected", () => {
    two.ovl("run -d --name mover --network plain --network lan")
    expect(defaults(two, "mover")).toEqual([expect.stringMatching(/dev eth2$/)])
    two.ovl("network disconnect plain mover")
    expect(defaults(two, "mover")).toEqual(["via 10.4.0.1 dev eth1"])
    two.ovl("network connect plain mover")
    expect(defaults(two, "mover")).toEqual(["via 10.4.0.1 dev eth1"])
    two.ovl("network disconnect lan mover")
    expect(defaults(two, "mover")).toEqual([expect.stringMatching(/dev egress0$/)])
    expect(pings(two, "mover", OUTSIDE)).toBe(true)
  })

  test.each([
    ["unnumbered", "ip -4 address flush dev eth1"],
    ["unrouted", "ip route del 10.4.0.0/24"],
    ["down", "ip link set eth1 down"],
  ])("a disconnect succeeds when the interface that is to get the default route is %s", async (name, change) => {
    two.ovl(`run -d --name ${name} --network east --network lan`)
    inside(two, name, change)
    expect(two.try(`network disconnect east ${name}`)).toMatchObject({ status: 0, stderr: "" })
    inside(two, name, "ip link set eth1 up")
    await until(() => defaults(two, name).join() === "via 10.4.0.1 dev eth1", "the default route is added")
  })

  test("the next network takes over from a removed one with a router, but not from --route default", async () => {
    one.ovl("network create gone --subnet 10.6.0.0/24 --router 10.6.0.9")
    two.ovl("run -d --name heir --network gone --network plain")
    two.machine.run("ip netns add ovl-guest")
    two.ovl("attach --network gone --netns ovl-guest --name guest")
    two.ovl("network connect plain guest")
    two.ovl("run -d --name bound --network gone --network plain --route default=10.6.0.9")
    two.ovl("network disconnect gone bound")
    two.ovl("network connect east bound")
    expect(defaults(two, "bound")).toEqual([])
    one.ovl("network rm --force gone")
    for (const name of ["heir", "guest"]) await until(() => pings(two, name, OUTSIDE), `${name} has egress`)
  })

  test("a connect does not replace a default route that a router has deleted", () => {
    two.ovl("run -d --name alone --network east")
    inside(two, "alone", "ip route del default")
    two.ovl("network connect plain alone")
    expect(defaults(two, "alone")).toEqual([])
    two.ovl("network connect west alone")
    expect(defaults(two, "alone")).toEqual([expect.stringMatching(/^via fd6f:/)])
  })

  test.each([
    ["--router 10.6.0.9", "plain", /^via 10\.6\.0\.9 dev eth0$/, /dev egress0$/],
    ["", "lan", /dev eth2$/, /^via 10\.4\.0\.1 dev eth1$/],
  ])("a first network %s that returns takes the default route back from %s", async (option, second, own, meanwhile) => {
    const create = () => two.ovl(`network create first --subnet 10.6.0.0/24 ${option}`.trim())
    create()
    two.ovl(`run -d --name back --network first --network ${second}`)
    expect(defaults(two, "back").join()).toMatch(own)
    two.ovl("network rm --force first")
    await until(() => meanwhile.test(defaults(two, "back").join()), "the second network has the default route")
    create()
    two.ovl("network connect first back")
    expect(defaults(two, "back")).toEqual([expect.stringMatching(option ? own : /^via 172\./)])
    expect(inside(two, "back", "ip -o link").split("\n")).toHaveLength(option ? 3 : 4)
    two.ovl("rm --force back")
    two.ovl("network rm first")
  })

  test("a route of --route returns with its network", () => {
    two.ovl("network connect plain far")
    two.ovl("network disconnect east far")
    two.ovl("network connect east far --ip 10.2.0.20")
    expect(inside(two, "far", "ip route")).toContain("10.1.0.0/24 via 10.2.0.254")
  })

  test("an attached namespace uses the router, unless it has a default route", () => {
    two.machine.sh(`ip netns add ovl-bare; ip netns add ovl-routed; ip -n ovl-routed link set lo up
      ip -n ovl-routed route add default dev lo`)
    for (const name of ["bare", "routed"]) two.ovl(`attach --network lan --netns ovl-${name} --name ${name}`)
    expect(defaults(two, "bare")).toEqual(["via 10.4.0.1 dev eth0"])
    expect(inside(two, "routed", "ip route show default")).toMatch(/^default dev lo[^\n]*$/)
  })

  test("multicast and broadcast without a chosen interface go to the multicast network", () => {
    one.ovl("network create groups --subnet 10.5.0.0/24 --subnet fd00:5::/64 --multicast")
    one.ovl("run -d --name sender --network west --network groups")
    for (const group of ["239.1.1.2", "224.0.0.251", "255.255.255.255", "ff05::2"])
      expect(inside(one, "sender", `ip route get ${group}`)).toContain("dev eth1 ")
    expect(one.network("groups").endpoints).toHaveLength(1)
    expect(one.ovl("network inspect --kernel groups")).not.toContain("ff00::/8")
    // Scripts add this route, and it wins.
    expect(inside(one, "sender", "ip route add 224.0.0.0/4 dev eth0; ip route get 239.1.1.2")).toContain("dev eth0 ")
  })

  test("a sysctl that the workload has changed stays over a restart; a reboot sets routes and sysctls again", async () => {
    two.ovl(`run -d --name r2 --network east --restart always ${FORWARDS}`)
    const forwards = () => inside(two, "r2", "cat /proc/sys/net/ipv4/ip_forward")
    inside(two, "r2", "sysctl -w net.ipv4.ip_forward=0")
    await two.stop()
    await two.resume()
    two.ovl("network connect plain r2")
    expect(forwards()).toBe("0")
    await reboot(two)
    await two.resume()
    await until(() => forwards() === "1", "r2 forwards")
    await until(() => pings(two, "client", OUTSIDE) && pings(two, "pc", "10.2.0.254"), "the routes work")
    expect([defaults(two, "pc"), defaults(two, "client")]).toEqual([
      ["via 10.1.0.254 dev eth0"],
      ["via 10.4.0.1 dev eth0"],
    ])
  })
})
