/** The table of egress on the real kernel: what other programs do to it, and odd packets. The runner's sandbox is the host. */
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "bun:test"
import { LinuxKernel } from "../../src/kernel/linux-kernel.ts"
import { HOST_NAMESPACE } from "../../src/model/kernel/dataplane.ts"
import type { EdgeClient, EdgeRule } from "../../src/model/kernel/edge.ts"
import { parseRulePort } from "../../src/model/rules/settings.ts"
import { API, clientAt, NOTHING, stateOf } from "../contract/kernel-edge.ts"
import { run, TestHost } from "../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { until } from "../support/wait.ts"

const TABLE = "inet ovl-edge"
const ports = ["80", "82", "90-99", "53/udp", "icmp"].map(parseRulePort)
const RULES: EdgeRule[] = [
  { group: "red", to: { kind: "addresses", subnet: "192.168.1.16/28" }, ports },
  { group: "red", to: { kind: "addresses", subnet: "::/0" }, ports: [] },
  { group: "red", to: { kind: "outside", except: ["198.51.100.0/24"] }, ports },
]
const STATE = stateOf<EdgeClient>(
  { app: clientAt("172.18.0.2", API), wide: { ...clientAt("172.18.0.3 fd00::3"), rules: RULES } },
  {
    onLink: ["2001:db8:1::/64"],
    nodes: ["203.0.113.11"],
    neighbours: [{ bridge: "docker0", subnet: "172.17.0.0/16" }],
  },
)
const listing = () => run(`nft --stateless list table ${TABLE}`).split("\n").sort()

describeUnless(NOT_ROOT, notInstalled("nft"))("the table of egress", () => {
  let kernel: LinuxKernel
  beforeEach(() => {
    kernel = new LinuxKernel({ stateFile: "/run/edge.json" })
    kernel.edge.ensure(STATE, NOTHING, false)
    kernel.edge.learn("app", [API])
  })
  afterEach(() => {
    kernel.close()
    run("nft flush ruleset")
  })

  test.each([
    `flush table ${TABLE}`,
    `insert rule ${TABLE} egress accept`,
    `flush set ${TABLE} sources4`,
    `flush map ${TABLE} policies6`,
    `add chain ${TABLE} theirs; add rule ${TABLE} theirs accept; insert rule ${TABLE} refused jump theirs`,
  ])("is repaired in place after `nft %s`", (command) => {
    kernel.flows.read(HOST_NAMESPACE)
    run(["nft", command])
    expect(kernel.edge.difference()).not.toEqual([])
    kernel.edge.ensure(STATE, NOTHING, false)
    // A change by another program makes the driver read the table again.
    run("nft add table inet other")
    expect({
      difference: kernel.edge.difference(),
      hasLearnt: kernel.edge.leftMs("app", API) > 0,
      hasLostFlows: kernel.flows.read(HOST_NAMESPACE)?.isNew,
    }).toEqual({ difference: [], hasLearnt: true, hasLostFlows: false })
  })

  test("replaces a table of its name that has other definitions", () => {
    run(["nft", `flush ruleset; table ${TABLE} { set learnt4 { type mark; }; }`])
    kernel.edge.ensure(STATE, () => [API], false)
    expect(kernel.edge.leftMs("app", API)).toBeGreaterThan(0)
  })

  test("can be saved and loaded again by nft", () => {
    kernel.flows.read(HOST_NAMESPACE)
    run(["sh", "-ec", "nft list ruleset > /run/saved.nft; nft flush ruleset; nft -f /run/saved.nft"])
    expect(kernel.edge.difference()).toEqual([])
    expect(kernel.edge.leftMs("app", API)).toBeGreaterThan(0)
  })

  test("has nothing left of workloads that have come and gone", () => {
    const chains = () => listing().filter((line) => line.includes("chain "))
    const before = chains()
    const many = Array.from({ length: 100 }, (_, n) => ({ ...API, selector: `dns:n${n}.test` }))
    kernel.edge.change(
      { ...stateOf({ a: clientAt("172.18.0.8", API), b: clientAt("172.18.0.9", ...many) }), host: STATE.host },
      () => many,
    )
    kernel.edge.change({ ...stateOf({ a: null, b: null }), host: STATE.host }, NOTHING)
    expect(chains()).toEqual(before)
    expect(listing().join()).not.toMatch(/172\.18\.0\.[89]/)
  })

  test("the watch reports elements that others change, but not learnt ones", () => {
    const watch = kernel.watch()
    kernel.edge.learn("app", [API])
    expect(watch.read()).toMatchObject({ byOthers: new Set(), byUs: new Set(), rules: null })
    run(`nft flush set ${TABLE} sources4`)
    expect([...watch.read().byOthers]).toEqual([HOST_NAMESPACE])
  })
})

/** Sends a datagram to each `ADDRESS,PORT`. It stays on one processor, so that the datagrams arrive in their order. */
const SEND_PROGRAM = `
import os, socket, sys
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
for target in sys.argv[1:]:
    family, kind, _, _, address = socket.getaddrinfo(*target.split(","), type=socket.SOCK_DGRAM)[0]
    sender = socket.socket(family, kind)
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    sender.sendto(b"?", address)`

/** This table exempts one port from conntrack, and notes the UDP ports that have passed the filter. */
const WITNESS = `table inet witness {
  set passed { type inet_service; flags dynamic; }
  chain before { type filter hook prerouting priority -300; udp dport 4789 notrack; }
  chain after { type filter hook prerouting priority -140; add @passed { udp dport }; }
}`

describeUnless(NOT_ROOT, notInstalled("nft", "python3", "ping"))(
  "a closed container on another program's bridge",
  () => {
    const LAST_PORT = 9_999
    let kernel: LinuxKernel
    let container: TestHost
    beforeAll(async () => {
      container = await TestHost.start("container")
      // A veth stands for the bridge, so the host sees the frames to a neighbour too, as it does with br_netfilter.
      run(`ip link add docker0 up address 02:00:00:00:00:01 type veth peer eth0 netns ${container.netns}`)
      run("ip addr add 172.17.0.1/16 dev docker0")
      container.sh(`set -e
      ip link set eth0 addrgenmode none; ip link set eth0 up
      ip addr add 172.17.0.2/16 dev eth0; ip addr add fe80::2/64 dev eth0 nodad; ip route add default via 172.17.0.1
      for each in 172.17.0.1 172.17.0.3 fe80::1; do ip neigh add $each lladdr 02:00:00:00:00:01 dev eth0; done`)
      kernel = new LinuxKernel({ stateFile: "/run/edge.json" })
    })
    beforeEach(() => {
      run(["nft", `flush ruleset; ${WITNESS}`])
      const rules: EdgeRule[] = [
        {
          group: "red",
          to: { kind: "addresses", subnet: "172.17.0.1/32" },
          ports: [parseRulePort(`4789-${LAST_PORT}/udp`)],
        },
        { group: "red", to: { kind: "name", selector: API.selector, except: [] }, ports: [] },
      ]
      const sources = ["172.17.0.2", "fe80::2"].map((address) => ({ bridge: "docker0", address }))
      kernel.edge.ensure(stateOf({ app: { sources, rules } }, STATE.host), NOTHING, false)
    })
    afterAll(() => {
      kernel.close()
      return container.close()
    })

    /** Returns the targets whose datagrams pass the filter. Each needs a port of its own. */
    async function passing(...targets: string[]): Promise<string[]> {
      const passed = (): string[] => run("nft list set inet witness passed").match(/\d+/g) ?? []
      container.run(["python3", "-Sc", SEND_PROGRAM, ...targets, `172.17.0.1,${LAST_PORT}`])
      await until(() => passed().includes(`${LAST_PORT}`), "the last datagram has passed")
      return targets.filter((target) => passed().includes(target.split(",")[1]!))
    }

    test("reaches a neighbour, but not the host by unicast, broadcast, multicast or a link-local address", async () => {
      const toHost = [
        "172.17.0.1,2",
        "172.17.255.255,3",
        "255.255.255.255,4",
        "224.0.0.1,5",
        "fe80::1%eth0,6",
        "ff02::1%eth0,7",
      ]
      expect(await passing("172.17.0.3,1", ...toHost)).toEqual(["172.17.0.3,1"])
    })

    test("sends no untracked packet, even with a rule", async () => {
      expect(await passing("172.17.0.1,4789", "172.17.0.1,4790")).toEqual(["172.17.0.1,4790"])
    })

    test("renews a learnt address by its packets, and reaches none that is private or a node's", async () => {
      const addresses = [API.address, "192.168.1.20", STATE.host.nodes[0]!]
      kernel.edge.learn(
        "app",
        addresses.map((address) => ({ ...API, address, leftMs: 3_600_000 })),
      )
      expect(await passing(...addresses.map((address, at) => `${address},${at + 1}`))).toEqual([`${API.address},1`])
      expect(kernel.edge.leftMs("app", API)).toBeGreaterThan(3_600_000)
    })

    test.each([
      ["its address is forgotten", () => kernel.edge.forget("app", [API])],
      [
        "its address becomes a node's",
        () => kernel.edge.change(stateOf({}, { ...STATE.host, nodes: [API.address] }), NOTHING),
      ],
    ])("loses a remembered flow when %s", async (_, narrow) => {
      const target = `${API.address},1`
      kernel.edge.learn("app", [API])
      expect(await passing(target)).toEqual([target])
      narrow()
      run("nft flush set inet witness passed")
      expect(await passing(target)).toEqual([])
    })

    test("has its flows recorded, also those without ports", async () => {
      const flows = () =>
        Array.from(kernel.flows.read(HOST_NAMESPACE)!.flows, (each) => `${each.verdict} ${each.protocol} ${each.port}`)
      container.try("ping -c2 -i0.01 -W0.01 172.17.0.1")
      await passing("172.17.0.1,2")
      await until(() => flows().length > 2, "the flows are recorded")
      expect(flows().sort()).toEqual([`allowed udp ${LAST_PORT}`, "refused icmp null", "refused udp 2"])
    })
  },
)
