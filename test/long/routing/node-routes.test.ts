/** Routes by a node on every kind of network, and through the life of their node. */
import { afterAll, afterEach, beforeAll, expect, test } from "bun:test"
import { mkdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { RouteView } from "../../../src/model/routing/route.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeFirewalls } from "../../support/firewalls.ts"
import type { TestHost } from "../../support/host.ts"
import {
  inside,
  LAN,
  LAN6,
  lanAddressOf,
  NAS,
  NAS6,
  plugIntoLan,
  routerNamespacesOn,
  removeRoutes,
  routesOf,
  startLan,
} from "../../support/router-namespaces.ts"
import { ask, Flow, serveIn } from "../../support/service-ports.ts"
import { until } from "../../support/wait.ts"

const SUBNETS = "--subnet 10.65.10.0/24 --subnet fd00:65:10::/64"

describeFirewalls("a route by a node", (firewall) => {
  let cluster: TestCluster
  let nas: TestHost
  let one: TestNode
  let two: TestNode
  const from = (name: string, to = NAS, waitSeconds = 5) => ask(inside(one, name), to, 80, { waitSeconds })
  const viaTwo = () => `nas ${lanAddressOf(two)} 1`
  const add = (network: string, to = LAN) => one.json<RouteView>(`route add ${network} --to ${to} --node n2`)
  const routerAddressOf = ({ relay }: RouteView) => one.endpoint(relay!).ip!.split("/")[0]!
  const member = (network: string, options: string, name = network) => {
    one.ovl(`network create ${network} ${options}`)
    one.ovl(`run -d --network ${network} --name ${name}`)
  }

  beforeAll(async () => {
    ;[cluster, nas] = await Promise.all([TestCluster.start({ nodes: ["n1", "n2"], start: false }), startLan()])
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    firewall.prepare(two.machine)
    await one.serve()
    await two.join(one)
    plugIntoLan(nas, two)
    await serveIn({ machine: cluster.outside } as TestNode, "/proc/1/ns/net", "outside")
    await serveIn(two, "/proc/1/ns/net", "n2")
    member("red", SUBNETS, "app")
  })
  afterEach(() => removeRoutes(one))
  afterAll(() => Promise.all([cluster.close(), nas.close()]))

  test.each([
    ["internal", "--internal"],
    ["routed", "--subnet 10.65.20.0/24 --router 10.65.20.254"],
    ["spoofing", "--allow-spoof"],
  ])("the %s network reaches its destination and no more", (name, options) => {
    member(name, options)
    const route = add(name)
    expect(from(name)).toBe(viaTwo())
    expect(from(name, lanAddressOf(two))).toStartWith("n2 ")
    one.exec(name, `ip route add ${OUTSIDE} via ${routerAddressOf(route)}`)
    expect(from(name, OUTSIDE)).toBe("EHOSTUNREACH")
  })

  test("on a closed secure network the rules decide, in both families", () => {
    member("safe", "--subnet 10.65.30.0/24 --subnet fd00:65:30::/64 --secure --closed")
    for (const to of [LAN, LAN6]) add("safe", to)
    expect(from("safe", NAS, 1)).not.toStartWith("nas")
    for (const to of [NAS, NAS6]) one.ovl(`rule add safe --from safe --to ${to} --port 80`)
    expect([from("safe"), from("safe", NAS6)]).toEqual([viaTwo(), `nas ${lanAddressOf(two, 6)} 1`])
    expect(from("safe", lanAddressOf(two), 1)).not.toStartWith("n2")
  })

  test("equal subnets, addresses and source ports do not meet", async () => {
    for (const name of ["left", "right"]) {
      member(name, "--subnet 10.65.40.0/24")
      add(name)
    }
    using left = new Flow({ ...inside(one, "left"), sourcePort: 4_000 }, NAS, 80)
    using right = new Flow({ ...inside(one, "right"), sourcePort: 4_000 }, NAS, 80)
    for (const flow of [left, right, left]) expect(await flow.ask()).toBe(viaTwo())
  })

  test("large packets pass in both directions, also to a LAN with a small MTU", () => {
    for (const to of [LAN, LAN6]) add("red", to)
    const exchange = (to: string, message: string) => ask(inside(one, "app"), to, 80, { message }).split(" ")[2]
    for (const to of [NAS, NAS6]) expect(exchange(to, "get 300000")).toBe("10")
    two.machine.run("ip link set lan mtu 1300")
    // As on Red Hat's systems. The host reports from an address that the member routes by another interface.
    one.exec("app", "sysctl -w net.ipv4.conf.eth0.rp_filter=1")
    expect(one.try(`exec app ping -c1 -W2 -Mdo -s1350 ${NAS}`).stdout).toContain("mtu = 1300")
    for (const to of [NAS, NAS6]) expect(exchange(to, "x".repeat(300_000))).toBe("300000")
    two.machine.run("ip link set lan mtu 1500")
  })

  test("removing one of two routes ends its connections, and keeps those of the other", async () => {
    const { id } = add("red", OUTSIDE)
    const route = add("red")
    one.exec("app", `ip route add ${OUTSIDE} via ${routerAddressOf(route)}`)
    using kept = new Flow(inside(one, "app"), NAS, 80)
    using ended = new Flow(inside(one, "app"), OUTSIDE, 80, { waitSeconds: 2 })
    expect([await kept.ask(), await ended.ask()]).toEqual([viaTwo(), `outside ${two.address} 1`])
    one.ovl(`route rm ${id}`)
    expect([await kept.ask(), await ended.ask()]).toEqual([viaTwo(), expect.not.stringContaining("outside")])
    one.exec("app", `ip route del ${OUTSIDE}`)
  })

  test("when the node loses its route to the LAN, packets are refused and do not take its default route", async () => {
    add("red")
    cluster.outside.run(`ip addr add ${NAS}/32 dev lo`)
    two.machine.run(`ip addr del ${lanAddressOf(two)}/24 dev lan`)
    expect(routesOf(one)).toMatchObject([{ state: "down", reason: `node n2 has lost its route to ${LAN}` }])
    expect(from("app")).toBe("EHOSTUNREACH")
    expect(two.status().problems.map(({ code }) => code)).toContain("route_down")
    cluster.outside.run(`ip addr del ${NAS}/32 dev lo`)
    two.machine.run(`ip addr add ${lanAddressOf(two)}/24 dev lan`)
    await until(() => from("app") === viaTwo(), "the route is back")
  })

  test("that holds from the first packet, without a daemon, and after its restart", async () => {
    add("red")
    add("red", LAN6)
    cluster.outside.run(`ip addr add ${NAS}/32 dev lo`)
    await two.stop()
    two.machine.run(`ip addr del ${lanAddressOf(two)}/24 dev lan`)
    const withoutDaemon = from("app")
    await two.resume()
    const afterRestart = from("app")
    const { reason } = routesOf(one).find(({ to }) => to === LAN)!
    cluster.outside.run(`ip addr del ${NAS}/32 dev lo`)
    two.machine.run(`ip addr add ${lanAddressOf(two)}/24 dev lan`)
    expect([withoutDaemon, afterRestart]).toEqual([expect.stringMatching(/^E(HOST|NET)UNREACH$/), "EHOSTUNREACH"])
    expect(reason).toBe(`node n2 has lost its route to ${LAN}`)
    await until(() => from("app") === viaTwo(), "the route is back")
    const rules = () => two.machine.sh("ip rule; ip -6 rule").match(/^3276[345]:/gm)?.length ?? 0
    expect(rules()).toBe(6)
    removeRoutes(one)
    await until(() => rules() === 0, "the host's rules are gone")
  })

  test.each([
    [4, LAN, NAS, "192.168.7.250", 24],
    [6, LAN6, NAS6, LAN6.replace("/64", "fa"), 64],
  ] as const)(
    "in IPv%d, a VPN for all traffic gets no packet of a lost route",
    async (family, lan, lost, own, bits) => {
      const ip = `ip -${family}`
      const address = `${lanAddressOf(two, family)}/${bits} dev lan`
      add("red", lan)
      // These are the routing rules of wg-quick. The VPN also has a route of its own into the destination.
      two.machine.sh(`set -e; ip link add vpn0 up arp off type veth peer name vpn1; ip link set vpn1 up
      ${ip} route add ${own} dev vpn0; ${ip} route add default dev vpn0 table 51820
      ${ip} rule add pref 10 table main suppress_prefixlength 0; ${ip} rule add pref 11 not fwmark 51820 table 51820
      nft 'table inet vpn { set seen { type ipv${family}_addr; flags dynamic; }; chain out {
        type filter hook postrouting priority 0; oifname vpn0 tcp dport 80 add @seen { ${family === 4 ? "ip" : "ip6"} daddr }; }; }'`)
      await until(() => two.machine.run("nft list ruleset").includes("OVL-ROUTES"), "the daemon has seen the VPN")
      await until(() => two.status().kernel.inSync && from("app", lost, 1).startsWith("nas"), "the route works")
      await two.stop()
      two.machine.run(`ip addr del ${address}`)
      for (const to of [lost, own]) from("app", to, 1)
      const seen = /elements = \{ ([^}]+) \}/.exec(two.machine.run("nft list set inet vpn seen"))?.[1]
      two.machine.sh(`nft delete table inet vpn; ip link del vpn0; ${ip} rule del pref 10; ${ip} rule del pref 11
      ip addr add ${address} ${family === 6 ? "nodad" : ""}`)
      await two.resume()
      expect(seen).toBe(own)
    },
  )

  test("a host that is a member gets no route, so it keeps its way to the other nodes", () => {
    const routing = () => one.machine.sh(`ip rule; ip route get ${two.address}; ip route get ${OUTSIDE}`)
    one.ovl("attach --network red --host")
    const before = routing()
    for (const to of ["default", "192.168.1.0/24"]) add("red", to)
    const after = routing()
    one.ovl("detach n1")
    expect(after).toBe(before)
  })

  test("a node without IPv6 refuses it, and carries it once it has IPv6", async () => {
    two.machine.run("sysctl -w net.ipv6.conf.all.disable_ipv6=1")
    expect(add("red", LAN6)).toMatchObject({ state: "down", reason: `node n2 has no route to ${LAN6}` })
    expect(from("app", NAS6)).toMatch(/^E(HOST|NET)UNREACH$/)
    two.machine.sh(`sysctl -w net.ipv6.conf.all.disable_ipv6=0; ip addr add ${lanAddressOf(two, 6)}/64 dev lan nodad`)
    await until(() => from("app", NAS6, 1) === `nas ${lanAddressOf(two, 6)} 1`, "the route carries IPv6")
    expect(routesOf(one)).toMatchObject([{ state: "up" }])
  })

  test("a route that is down refuses also where a wider one shares its router, and a narrower one goes on", async () => {
    for (const to of [LAN, "default", "192.168.7.128/25"]) add("red", to)
    cluster.outside.run(`ip addr add ${NAS}/32 dev lo`)
    cluster.outside.run("ip addr add 192.168.7.130/32 dev lo")
    two.machine.run(two.machine.run("ip route show default").trim().replace("default", "ip route add 192.168.7.128/25"))
    two.machine.run(`ip addr del ${lanAddressOf(two)}/24 dev lan`)
    await until(() => routesOf(one)[0]!.state === "down", "the route to the LAN is down")
    const answers = [from("app"), from("app", "192.168.7.130"), from("app", OUTSIDE)]
    for (const address of [NAS, "192.168.7.130"]) cluster.outside.run(`ip addr del ${address}/32 dev lo`)
    two.machine.run("ip route del 192.168.7.128/25")
    two.machine.run(`ip addr add ${lanAddressOf(two)}/24 dev lan`)
    expect(answers).toEqual(["EHOSTUNREACH", `outside ${two.address} 1`, `outside ${two.address} 1`])
  })

  test("a full subnet and a quota are named, and the router follows when there is room", async () => {
    member("small", "--subnet 10.65.50.0/30")
    one.ovl("tenant create acme --max-endpoints 1")
    one.ovl("network create own --tenant acme")
    one.ovl("run -d --network own --name first --tenant acme")
    const limited = add("own --tenant acme")
    expect(limited).toMatchObject({ state: "down", reason: expect.stringContaining("quota of endpoints") })
    expect(add("small")).toMatchObject({ state: "down", problems: [{ message: expect.stringContaining("10.65.50") }] })
    one.ovl("rm --force small")
    one.ovl("tenant update acme --max-endpoints 2")
    const states = () => one.json<RouteView[]>("route ls --all-tenants").map(({ state }) => state)
    await until(() => states().join() === "up,up", "both routers exist")
    one.ovl(`exec --tenant acme first ping -c1 -W5 ${NAS}`)
    one.ovl("tenant rm acme --force")
    one.ovl("network rm small")
    await until(() => routerNamespacesOn(two).length === 0, "the routers go with their networks")
  })

  test("apply returns when the route carries packets", () => {
    const file = {
      networks: { red: { subnet: ["10.65.10.0/24", "fd00:65:10::/64"], routes: [{ to: LAN, node: "n2" }] } },
    }
    one.ovl("apply -", { input: JSON.stringify(file) })
    expect(from("app")).toBe(viaTwo())
  })

  test("a damaged or deleted router is repaired", async () => {
    add("red")
    const [ns] = routerNamespacesOn(two)
    two.machine.run(`ip netns exec ${ns} nft flush ruleset`)
    await until(() => from("app", NAS, 1) === viaTwo(), "the router has its rules")
    two.machine.run(`ip netns del ${ns}`)
    await until(() => from("app", NAS, 1) === viaTwo(), "the router is back")
  })

  test("a connection outlasts a restart of the daemon, and the route a reboot without a server", async () => {
    const address = routerAddressOf(add("red"))
    using flow = new Flow(inside(one, "app"), NAS, 80)
    expect(await flow.ask()).toBe(viaTwo())
    await two.stop()
    expect(await flow.ask()).toBe(viaTwo())
    await two.resume()
    expect(await flow.ask()).toBe(viaTwo())
    await Promise.all([one.stop(), two.stop()])
    nas.run("ip link del n2")
    await cluster.powerOff(two)
    await cluster.powerOn(two)
    firewall.prepare(two.machine)
    plugIntoLan(nas, two)
    two.daemon = two.machine.start([...two.program, "join", "--advertise", two.address])
    await until(() => from("app", NAS, 1) === viaTwo(), "the router is back")
    await one.serve()
    await until(() => routesOf(one)[0]!.state === "up", "the node is back")
    expect(routerAddressOf(routesOf(one)[0]!)).toBe(address)
  })

  test("after a restore, the routers are those of the backup's routes", async () => {
    const [file, key] = ["backup", "key"].map((name) => join(cluster.scratch, name)) as [string, string]
    const identity = await generateIdentity()
    writeFileSync(key, identity, { mode: 0o600 })
    add("red")
    one.ovl(`backup save ${file} --recipient ${await identityToRecipient(identity)}`)
    const saved = routerNamespacesOn(two)
    removeRoutes(one)
    add("left")
    await one.stop("SIGKILL")
    rmSync(one.dataDir, { recursive: true })
    mkdirSync(one.dataDir, { mode: 0o700 })
    await one.serve({ extra: ["--restore", file, "--passphrase-file", key] })
    await until(
      () => routerNamespacesOn(two).join() === saved.join() && from("app", NAS, 1) === viaTwo(),
      "the route is back",
    )
  })

  test("when its only node leaves, the route refuses and says why", () => {
    add("red")
    two.ovl("leave")
    expect(routesOf(one)).toMatchObject([
      { state: "down", reason: expect.stringMatching(/^node n\d has left the cluster/) },
    ])
    expect([from("app"), routerNamespacesOn(two)]).toEqual(["EHOSTUNREACH", []])
  })
})
