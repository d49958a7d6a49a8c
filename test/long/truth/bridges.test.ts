/** Faults in the namespace of a network: `ovl status` names the symptom and its cause, and raises no false alarm. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

const WAIT_MS = 60_000
const TIMEOUT_MS = 3 * WAIT_MS

function table(family: string, hook: string, rules: string): string {
  return `nft 'table ${family} other { chain c { type filter hook ${hook} priority 0; ${rules}; }; }'`
}

/** The faults by the name of their network, each with the problem's message. They are in force at the same time. */
const FAULTS: Record<string, { options?: string; change: string; undo: string; message: RegExp }> = {
  bridged: {
    change: table("bridge", "forward", "meta protocol ip6 meta l4proto tcp drop"),
    undo: "nft delete table bridge other",
    message: /from a to b \(TCP in IPv6\).* table bridge other drops/,
  },
  filtered: {
    options: "--flows",
    change: table("inet", "forward", "policy drop"),
    undo: "nft delete table inet other",
    message: /the policy of chain c in table inet other drops tcp/,
  },
  legacy: {
    options: "--flows",
    change: "iptables-legacy -P FORWARD DROP",
    undo: "iptables-legacy -P FORWARD ACCEPT",
    message: /chain FORWARD in table filter of iptables-legacy drops/,
  },
  closed: {
    options: "--closed",
    change: table("netdev", "egress device veth3", "drop"),
    undo: "nft delete table netdev other",
    message: /from a to b \(ARP, neighbour discovery\): .* table netdev other drops arp/,
  },
  incoming: {
    options: "--secure",
    change: table("netdev", "ingress device vxlan1", "drop"),
    undo: "nft delete table netdev other",
    message: /from other nodes to a .* table netdev other drops/,
  },
  outgoing: {
    options: "--multicast",
    change: "tc qdisc add dev vxlan1 root tbf rate 1mbit burst 10 limit 10",
    undo: "tc qdisc del dev vxlan1 root || true",
    message: /from b to other nodes .*the tc qdisc tbf of vxlan1 drops/,
  },
}
const NETWORKS = Object.keys(FAULTS)

describeAsRoot("the bridges of networks", () => {
  let cluster: TestCluster
  let one: TestNode
  const inside = (network: string, command: string) => one.machine.sh(`ip netns exec ${one.hidden(network)} ${command}`)
  const observed = (network: string) =>
    one.status().observations?.find(({ subject }) => subject === `${network} on this node`)
  const errors = () => one.status().problems.filter(({ code }) => code === "bridge_blocked")

  /** Waits for a condition while each bridge carries traffic, so that it is probed in every turn. */
  const withTraffic = (condition: () => boolean) =>
    until(
      () => {
        one.try(["exec", "a", "sh", "-c", `for n in $(seq ${NETWORKS.length}); do ping -c1 -W0.1 10.70.$n.1; done`])
        return condition()
      },
      () => JSON.stringify(one.status().observations?.filter((each) => each.function === "traffic")),
      WAIT_MS,
    )

  /** Waits until each open network has passed a probe that began after this call. */
  async function untilProbed(): Promise<void> {
    const since = new Date().toISOString()
    await withTraffic(() => {
      const all = one.status().observations?.filter(({ subject }) => subject?.endsWith(" on this node")) ?? []
      const fresh = all.filter(({ state, observedAt }) => state === "working" && (observedAt ?? "") > since)
      return fresh.length === NETWORKS.length - 1
    })
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    one = cluster.node("n1")
    for (const [at, [name, { options }]] of Object.entries(FAULTS).entries())
      one.ovl(
        `network create ${name} --subnet 10.70.${at + 1}.0/24 --subnet fd70:${at + 1}::/64 ${options ?? ""}`.trim(),
      )
    // The frames of a network with a service pass conntrack.
    one.ovl("service create web --network bridged --port 80")
    for (const name of ["a", "b"]) one.ovl(`run -d --network ${NETWORKS} --name ${name}`)
    cluster.node("n2").ovl(`run -d --network ${NETWORKS} --name c`)
  }, WAIT_MS)
  afterAll(() => cluster.close())

  test(
    "probes pass, and leave no trace in a workload's firewall, conntrack or the repairs",
    async () => {
      const counting = table("inet", "prerouting", "th dport 9 counter")
      one.machine.sh(`ip netns exec ovl-b ${counting}`)
      const strict = ["bridged", "legacy"]
      for (const name of strict) inside(name, table("inet", "forward", "ct state invalid drop"))
      await untilProbed()
      for (const name of strict) inside(name, "nft delete table inet other")
      expect(one.ovl("flows --network legacy")).not.toMatch(/tcp|udp/)
      expect({
        details: [observed("bridged")?.detail, observed("incoming")?.detail, observed("closed")?.detail],
        counted: one.machine.run("ip netns exec ovl-b nft list ruleset").match(/packets \d+/)?.[0],
        tracked: ["filtered", "closed"].map((name) => inside(name, "cat /proc/net/nf_conntrack").includes("dport=9 ")),
        repairs: one.status().kernel.repairs,
      }).toEqual({
        details: [
          "probes cross the bridge to 3 of its ports",
          "probes cross the bridge to 3 of its ports",
          "ARP or neighbour discovery crosses the bridge; the rules stop other probes",
        ],
        counted: "packets 0",
        tracked: [false, false],
        repairs: 0,
      })
    },
    TIMEOUT_MS,
  )

  test(
    "each fault is an error that names its cause, and ends with the cure",
    async () => {
      for (const [network, { change }] of Object.entries(FAULTS)) inside(network, change)
      await withTraffic(() => errors().length === NETWORKS.length)
      const found = errors()
      for (const [network, { message }] of Object.entries(FAULTS)) {
        const problem = found.find((each) => each.message.startsWith(`network ${network}:`))
        expect(problem?.message).toMatch(message)
        // A hint that removes the cause has that command first, in backticks.
        one.machine.sh(problem?.hint.split("`")[1] ?? problem?.hint ?? "false")
      }
      for (const [network, { undo }] of Object.entries(FAULTS)) inside(network, undo)
      await withTraffic(() => errors().length === 0)
    },
    TIMEOUT_MS,
  )

  test(
    "a queue that is full of a workload's traffic is no failure, and hides no fault of another port",
    async () => {
      inside("bridged", "tc qdisc add dev veth3 root tbf rate 100kbit burst 2000 limit 20000")
      const sending = "while :; do for n in {1..50}; do echo >/dev/udp/10.70.1.3/7; done; sleep 0.05; done"
      const flood = one.machine.start(["ip", "netns", "exec", "ovl-a", "bash", "-c", sending])
      await withTraffic(() => observed("bridged")?.state !== "working")
      const during = observed("bridged")
      inside("bridged", table("netdev", "egress device vxlan1", "drop"))
      await withTraffic(() => errors().length > 0)
      inside("bridged", "nft delete table netdev other")
      flood.signal("SIGKILL")
      inside("bridged", "tc qdisc del dev veth3 root")
      await withTraffic(() => errors().length === 0)
      expect(during).toMatchObject({ state: "not_observed", detail: expect.stringContaining("busy queue") })
    },
    TIMEOUT_MS,
  )

  test(
    "a workload's own firewall and changes to its interfaces are no failure",
    async () => {
      const changes = [
        "ip link set eth0 down",
        "ip link set eth1 address 02:00:00:00:00:07",
        "ip address flush dev eth2",
        table("netdev", "egress device eth4", "drop"),
        table("inet", "prerouting", "drop"),
        "tc qdisc add dev eth5 root tbf rate 1mbit burst 10 limit 10",
      ]
      for (const change of changes) one.machine.sh(`ip netns exec ovl-b ${change}`)
      await untilProbed()
      expect({ errors: errors(), detail: observed("bridged")?.detail }).toEqual({
        errors: [],
        detail: "probes cross the bridge to 2 of its ports",
      })
    },
    TIMEOUT_MS,
  )
})
