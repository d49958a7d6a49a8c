/**
 * The real kernel under a running daemon: any object of ovl that others delete, alter or add is repaired, and an event
 * says what was wrong. Numbers refer to test/pains.md.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { resolve } from "node:path"
import { tryOr } from "../../src/base/errors.ts"
import { changeAntiSpoofPorts } from "../../src/kernel/anti-spoof/table.ts"
import type { EventView } from "../../src/model/event.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { kernelText } from "../support/kernel-view.ts"
import type { Background } from "../support/host.ts"
import { until, watchForAbsence } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"

/** Shorter than the interval of the periodic check, so that the repair is owed to a notification or a poll. */
const REPAIRED_WITHIN_MS = 8_000
/** Like `nft flush ruleset`; with a name, like `nft delete table ip NAME`. */
const FLUSH = `${process.execPath} ${resolve(import.meta.dir, "../support/flush-ruleset.ts")}`

describeAsRoot("changes by others in the kernel", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let eventStream: Background
  let hidden: string
  let port: string
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    one = cluster.node("n1")
    two = cluster.node("n2")
    one.ovl("network create red --subnet 10.65.10.0/24")
    for (const node of cluster.nodes) node.ovl(`run -d --network red --name w_${node.name}`)
    hidden = one.hidden("red")
    port = `ovl${one.endpoint("w_n1").id.slice(0, 12)}`
    eventStream = one.machine.start(["curl", "-isN", "--unix-socket", "/run/ovl/ovl.sock", "http://ovl/api/v1/events"])
    await eventStream.waitForOutput("200 OK")
    await until(() => one.status().health === "ok" && one.status().kernel.inSync)
  })
  afterAll(() => cluster.close())

  const events = (): EventView[] =>
    eventStream.stdout
      .split("\n")
      .filter((line) => line.startsWith("data: "))
      .map((line) => JSON.parse(line.slice("data: ".length)) as EventView)
      .filter(({ type }) => type === "repaired")

  /** Makes a harmful change, and waits for the repair and for an event with the message. */
  async function harm(script: string, message: string): Promise<void> {
    const before = kernelText(one)
    const { repairs } = one.status().kernel
    const eventCount = events().length
    // Stopped, so that it does not repair half of a change of several commands.
    one.daemon!.signal("SIGSTOP")
    try {
      one.machine.sh(script)
    } finally {
      one.daemon!.signal("SIGCONT")
    }
    // A check that the stop has interrupted may count a repair while a deleted device cannot be listed yet.
    await until(
      () => one.status().kernel.repairs > repairs && tryOr("", () => kernelText(one)) === before,
      () => `all is as before\n${before}\n${kernelText(one)}\n${eventStream.stdout}`,
      REPAIRED_WITHIN_MS,
    )
    const reported = () =>
      events()
        .slice(eventCount)
        .map((event) => event.message.replaceAll(hidden, "RED").replaceAll(port, "PORT"))
        .join("\n")
    await until(
      () => reported().includes(message),
      () => `an event says "${message}":\n${reported()}`,
    )
    // A failure that probes have found lasts until the next probe.
    await until(
      () => Bun.deepMatch({ health: "ok", kernel: { inSync: true } }, one.status()),
      () => `the node is ok and in sync: ${JSON.stringify(one.status().problems)}`,
    )
  }

  const ROW = "02:42:0a:41:0a:03"
  const cases: [string, (h: string) => string, string][] = [
    [
      "a row (pain 1)",
      (h) => `bridge -n ${h} fdb del ${ROW} dev vxlan1 dst 192.168.1.52 self`,
      `FDB row ${ROW} of vxlan1 in RED: expected dst 192.168.1.52, found nothing`,
    ],
    [
      "a row to elsewhere (pain 1)",
      (h) => `bridge -n ${h} fdb replace ${ROW} dev vxlan1 dst 192.168.1.99 self permanent`,
      `FDB row ${ROW} of vxlan1 in RED: expected dst 192.168.1.52, found dst 192.168.1.99`,
    ],
    [
      "a row of nobody (pain 1)",
      (h) => `bridge -n ${h} fdb add 02:42:0a:41:0a:77 dev vxlan1 dst 192.168.1.99 self permanent`,
      "FDB row 02:42:0a:41:0a:77 of vxlan1 in RED: expected nothing, found dst 192.168.1.99",
    ],
    [
      "all rows at once, and learned ones for them (pain 1)",
      (h) =>
        `bridge -n ${h} fdb del ${ROW} dev vxlan1 dst 192.168.1.52 self; ip -n ${h} neigh flush dev vxlan1 nud permanent`,
      "neighbour 10.65.10.3 of vxlan1 in RED: expected 02:42:0a:41:0a:03, found nothing",
    ],
    [
      "a neighbour for a local address (pain 3)",
      (h) => `ip -n ${h} neigh replace 10.65.10.2 lladdr 02:00:00:00:00:01 dev vxlan1 nud permanent`,
      "neighbour 10.65.10.2 of vxlan1 in RED: expected nothing, found 02:00:00:00:00:01",
    ],
    [
      "the static row of a port (pain 2)",
      (h) => `bridge -n ${h} fdb del 02:42:0a:41:0a:02 dev veth2 master`,
      "FDB row 02:42:0a:41:0a:02 of veth2 in RED: expected static, found nothing",
    ],
    [
      "vxlan1 (pain 17)",
      (h) => `ip -n ${h} link del vxlan1`,
      "link vxlan1 in RED: expected a vxlan device with VNI 256, local 192.168.1.51, port 4789, found nothing",
    ],
    ["br0 (pain 17)", (h) => `ip -n ${h} link del br0`, "link br0 in RED: expected a bridge, found nothing"],
    ["a port", (h) => `ip -n ${h} link del veth2`, "link veth2 in RED: expected a pair with eth0"],
    ["a port out of its bridge", (h) => `ip -n ${h} link set veth2 nomaster`, "expected master br0, found master none"],
    ["a port that is down", (h) => `ip -n ${h} link set veth2 down`, "link veth2 in RED: expected up, found down"],
    [
      "the MAC of br0 (pain 18)",
      (h) => `ip -n ${h} link set br0 address 02:00:00:00:00:99`,
      "link br0 in RED: expected mac 02:42:0a:41:0a:01, found mac 02:00:00:00:00:99",
    ],
    [
      "the MTU of vxlan1",
      (h) => `ip -n ${h} link set vxlan1 mtu 1300`,
      "link vxlan1 in RED: expected mtu 1450, found mtu 1300",
    ],
    [
      "the gateway's address",
      (h) => `ip -n ${h} addr del 10.65.10.1/24 dev br0`,
      "link br0 in RED: expected 10.65.10.1/24, found no address",
    ],
    [
      "the hidden namespace's mount (pain 10)",
      (h) => `umount -l /run/netns/${h}`,
      "namespace RED: expected a namespace with its links, found nothing",
    ],
    [
      "the hidden namespace (pain 10)",
      (h) => `ip netns del ${h}`,
      "namespace RED: expected a namespace with its links, found nothing",
    ],
    [
      "eth0 itself",
      () => "ip -n ovl-w_n1 link del eth0",
      "link veth2 in RED: expected a pair with eth0 in ovl-w_n1, found nothing",
    ],
    [
      "eth0's address",
      () => "ip -n ovl-w_n1 addr flush dev eth0",
      "link eth0 in ovl-w_n1: expected 10.65.10.2/24, found no address",
    ],
    [
      "the default route",
      () => "ip -n ovl-w_n1 route del default",
      "route default of eth1 in ovl-w_n1: expected default via 172.18.0.1, found nothing",
    ],
    [
      "the host's route to the egress subnet",
      () => "ip route del 172.18.0.0/16",
      "route 172.18.0.0/16 of ovl_gwbridge in the host: expected 172.18.0.0/16",
    ],
    [
      "the egress bridge",
      () => "ip link del ovl_gwbridge",
      "link ovl_gwbridge in the host: expected a bridge, found nothing",
    ],
    [
      "an egress port's isolation",
      () => `bridge link set dev $(ip -br link | grep -o '^ovl[0-9a-f]\\{12\\}') isolated off`,
      "port PORT in the host: expected learning off flood off isolated on",
    ],
    [
      "forwarding",
      () => "sysctl -qw net.ipv4.conf.eth0.forwarding=0",
      "sysctl net.ipv4.conf.eth0.forwarding in the host: expected 1",
    ],
    ["the first jump (pain 38)", () => "iptables -D FORWARD 1", "iptables rules: expected as ovl made them"],
    [
      "all rules of the filter table (pain 38)",
      () => "iptables -F; iptables -X OVL-INPUT",
      "iptables rules: expected as ovl made them",
    ],
    ["the nat table itself (pain 38)", () => `${FLUSH} nat`, "iptables rules: expected as ovl made them"],
    ["the whole ruleset (pain 38)", () => FLUSH, "iptables rules: expected as ovl made them"],
  ]
  test.each(cases)("%s", (_, script, message) => harm(script(hidden), message))

  test("a port that was learning for a moment, as a new one does, keeps no learned row", async () => {
    const learned = "02:00:00:00:00:0d"
    await harm(
      `bridge -n ${hidden} link set dev vxlan1 learning on; bridge -n ${hidden} fdb add ${learned} dev vxlan1 master dynamic`,
      "learning off",
    )
    expect(one.machine.run(`bridge -n ${hidden} fdb show`)).not.toContain(learned)
  })

  test("a single element of the anti-spoofing sets, deleted or added by others", async () => {
    const { mac } = one.endpoint("w_n1")
    const places = [
      [
        one.machine.file(`/run/netns/${hidden}`),
        { device: "veth2", mac, addresses: ["10.65.10.2"] },
        `/run/netns/${hidden}`,
      ],
      [one.machine.netns, { device: "foreign0", mac, addresses: ["10.9.9.9"] }, "the host"],
    ] as const
    for (const [path, own, where] of places) {
      const eventCount = events().length
      const isOurs = where !== "the host"
      changeAntiSpoofPorts(path, isOurs ? [own] : [], isOurs ? [] : [own])
      await until(() => events().length > eventCount, `the guard of ${where} is put right`, REPAIRED_WITHIN_MS)
      expect(events().at(-1)?.message).toContain(`nf_tables table bridge ovl in ${where}: expected as ovl made it`)
      // The state is fully restored: the same change can be repeated and is repaired again.
      changeAntiSpoofPorts(path, isOurs ? [own] : [], isOurs ? [] : [own])
      changeAntiSpoofPorts(path, isOurs ? [] : [own], isOurs ? [own] : [])
    }
  })

  test("traffic flows afterwards, within and to the outside", () => {
    one.exec("w_n1", "ping -c1 -W1 w_n2")
    two.exec("w_n2", "ping -c1 -W1 w_n1")
    one.exec("w_n1", `ping -c1 -W1 ${OUTSIDE}`)
  })

  test("objects of others are left alone", async () => {
    const foreign = () =>
      one.machine.sh(
        `ip -o link show theirs0 | sed 's/^[0-9]*//'; ip -n ${hidden} -o link show theirs1 | sed 's/^[0-9]*//'; ip addr show theirs0; ip -n ovl-w_n1 -o addr show | sed 's/^[0-9]*//'; iptables-save -t filter | grep THEIRS; ip route show table 77`,
      )
    one.machine.sh(
      `ip link add theirs0 type veth peer theirs1 netns ${hidden}; ip addr add 10.99.0.1/24 dev theirs0; ip link set theirs0 up;
       ip -n ovl-w_n1 addr add 10.98.0.1/24 dev eth0; iptables -N THEIRS; iptables -A FORWARD -j THEIRS; ip route add 10.97.0.0/16 dev theirs0 table 77`,
    )
    const before = foreign()
    // The rules for a further device of the host: workloads may leave by it, others may not be forwarded.
    const known = () =>
      one.machine.sh("iptables -S OVL-GUARD; sysctl -n net.ipv4.conf.theirs0.forwarding; iptables -S FORWARD | tail -1")
    await until(
      () => /-i theirs0 [\s\S]*\n1\n.*OVL-GUARD\n$/.test(known()),
      () => `the device is known: ${known()}`,
    )
    const { repairs } = one.status().kernel
    await watchForAbsence(2_500)
    expect(foreign()).toBe(before)
    expect(one.status().kernel.repairs).toBe(repairs)
    one.machine.sh(
      "ip link del theirs0; iptables -D FORWARD -j THEIRS; iptables -X THEIRS; ip -n ovl-w_n1 addr del 10.98.0.1/24 dev eth0",
    )
  })
})
