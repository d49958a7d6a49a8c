/** The relay's passthrough in rarer situations: the last release, a narrow path, a flush, strangers and a removed node. */
import { afterEach, expect, setDefaultTimeout, test } from "bun:test"
import { LAST_RELEASE, releasedProgram } from "../compat/released.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot, isRoot, testUnless } from "../support/needs.ts"
import {
  carriesTcp,
  closePassthrough,
  dropInput,
  HOME_ADDRESS,
  PingStream,
  pings,
  putBehindNat,
  untilRelayed,
} from "../support/tunnel.ts"
import { until } from "../support/wait.ts"

const WAIT_MS = 60_000
setDefaultTimeout(300_000)

const released = isRoot ? releasedProgram(LAST_RELEASE) : { missing: "needs root" }
const withRelease = testUnless("missing" in released ? released.missing : null)
const OLD = "path" in released ? [released.path] : []

describeAsRoot("the passthrough", () => {
  let cluster: TestCluster
  afterEach(() => cluster.close())

  /** Starts a server and two clients without a direct path. Each client gets a workload of its own name. */
  async function start(prepare: (hub: TestNode, a: TestNode, b: TestNode) => unknown = () => {}) {
    cluster = await TestCluster.start({ nodes: ["hub", "a", "b"], start: false })
    const [hub, a, b] = cluster.nodes as [TestNode, TestNode, TestNode]
    dropInput(b, `-p udp -s ${a.address}`)
    await prepare(hub, a, b)
    await hub.serve()
    for (const node of [a, b]) await node.launch(["join", hub.address, "--token", hub.ovl("token create")])
    hub.ovl("network create red --secure")
    for (const node of [a, b]) {
      await node.untilHasNetwork("red")
      node.ovl(`run -d --network red --name ${node.name}`)
    }
    return { hub, a, b }
  }
  const relayTable = (hub: TestNode) => hub.machine.try("nft list table ip ovl-relay").stdout

  withRelease("works between nodes of the last release, and no change of version loses a packet", async () => {
    const { a, b } = await start((_, ...clients) => {
      for (const node of clients) node.program = OLD
    })
    await untilRelayed(a, b, "passthrough")
    for (const [node, program] of [
      [a, ovlCommand()],
      [b, ovlCommand()],
      [b, OLD],
    ] as const) {
      // A transfer speeds up until a queue overflows, so it must not run beside the counted pings.
      expect(await carriesTcp(a, "a", b, "b")).toBe(true)
      const stream = new PingStream(a, "a", "b")
      await stream.flows()
      node.program = program
      await node.launch(["join"])
      await untilRelayed(a, b, "passthrough")
      expect(await stream.stop(), node.name).toEqual([])
    }
    expect(await carriesTcp(a, "a", b, "b")).toBe(true)
  })

  test.each(["to", "from"])(
    "gives way to the nested path while a router narrows the path %s the relay",
    async (way) => {
      let router: TestNode["machine"] | undefined
      const { hub, a, b } = await start(async (_hub, a, b) => {
        router = await putBehindNat(cluster, b)
        router.run(`iptables -A FORWARD -d ${a.address} -j DROP`)
      })
      await untilRelayed(a, b, "passthrough")
      const route = way === "to" ? `${hub.address} dev eth0` : `${HOME_ADDRESS} dev lan`
      router!.run(`ip route add ${route} mtu lock 1492`)
      await untilRelayed(a, b, "nested")
      await until(() => pings(a, "a", "b", { mtu: 1390, waitSeconds: 1 }), "full-size packets pass", WAIT_MS)
      expect(await carriesTcp(a, "a", b, "b")).toBe(true)
      expect(a.ovl("status")).toContain("once full-size packets leave it and reach both nodes unfragmented")
    },
  )

  test("needs no forwarding, returns after a flush, and is blamed by no trace", async () => {
    const { hub, a, b } = await start()
    await untilRelayed(a, b, "passthrough")
    expect(hub.machine.run("sysctl -n net.ipv4.conf.eth0.forwarding").trim()).toBe("0")
    hub.machine.run("nft flush ruleset")
    await until(() => relayTable(hub).includes(a.address), "the table is back", WAIT_MS)
    await untilRelayed(a, b, "passthrough")

    const stream = new PingStream(a, "a", "b")
    hub.ovl("run -d --network red --name h")
    a.exec("a", "sysctl -w net.ipv4.icmp_echo_ignore_all=1")
    expect(hub.try("trace h a").stderr).toContain("a receives the packet and does not answer")
    a.exec("a", "sysctl -w net.ipv4.icmp_echo_ignore_all=0")
    expect(a.ovl("trace a b")).toMatch(/ovl-wg .* relay through hub/)
    const capture = await a.machine.start([...a.program, "capture", "a", "--outer", "--for", "1s"]).ended
    expect(capture.stdout).toMatch(/wireguard@a .*UDP 4794 > 2400\d, WireGuard/)
    await stream.stop()

    // The relay drops the trace's packets by their length, and passes the probes that keep the path.
    hub.machine.run("nft add table ip cut { chain c { type filter hook output priority 0; ip length 204 drop; }; }")
    expect(a.try("trace a b --size 84").stderr).toContain("the relay hub needs its UDP ports 24001 to 32190 open")
  })

  test("doctor on a relay names the firewall that drops nested packets, and its hint mends it", async () => {
    const { hub, a, b } = await start(closePassthrough)
    await untilRelayed(a, b, "nested")
    hub.machine.run("nft add table inet wall { chain c { type filter hook forward priority 0; policy drop; }; }")
    expect(pings(a, "a", "b", { waitSeconds: 1 })).toBe(false)
    const hint = () => /nft insert rule inet wall c .*ovl-wg.*/.exec(hub.try("doctor -v").stdout)?.[0]
    hub.machine.sh(hint() ?? "echo doctor has no hint >&2; false")
    await until(() => pings(a, "a", "b", { waitSeconds: 1 }), "the relay carries again", WAIT_MS)
    expect(hint()).toBeUndefined()
  })

  test("passes nothing for a stranger or a removed node, and ends with `ovl down`", async () => {
    const { hub, a, b } = await start()
    await untilRelayed(a, b, "passthrough")
    const tcpdump = b.machine.start("tcpdump -i eth0 -n -A -l --immediate-mode -Z root udp")
    await until(() => tcpdump.stderr.includes("listening on"), "the tap listens")
    for (const port of [24001, 24002, 24003]) cluster.outside.sh(`echo stranger >/dev/udp/${hub.address}/${port}`)
    cluster.outside.sh(`echo the-end >/dev/udp/${b.address}/9`)
    await tcpdump.waitForOutput("the-end")
    expect(tcpdump.stdout).not.toContain("stranger")

    await a.stop("SIGKILL")
    await until(() => hub.try("node rm a").status === 0, "a is removed", WAIT_MS)
    await until(() => !relayTable(hub).includes(a.address), "its pair is gone", WAIT_MS)
    hub.ovl("down --all")
    expect(relayTable(hub)).toBe("")
  })

  test("gives way to the nested path under a TCP connection, which goes on", async () => {
    const { hub, a, b } = await start()
    await untilRelayed(a, b, "passthrough")
    const inside = (node: TestNode, script: string) =>
      node.machine.start(["nsenter", `--net=${node.endpoint(node.name).netns}`, "sh", "-c", script])
    const receiver = inside(b, "busybox nc -l -p 7100 </dev/zero | head -c 20000000 | wc -c")
    const to = b.endpoint("b").ip!.split("/")[0]
    await until(() => b.exec("b", "ss -ltn").includes(":7100"), "the receiver listens")
    const sender = inside(a, `(read go; head -c 20000000 /dev/zero; read end) | busybox nc ${to} 7100 >/dev/null`)
    await until(() => a.exec("a", "ss -tn state established").includes(":7100"), "the connection is open")
    closePassthrough(hub)
    await untilRelayed(a, b, "nested")
    sender.write("go\n")
    await receiver.waitForOutput("20000000", WAIT_MS)
  })
})
