/** Secure networks. A tap records the underlay through all tests, and the last one searches it for their payload. */
import { afterAll, beforeAll, expect, onTestFinished, test } from "bun:test"
import { existsSync, readFileSync, statSync } from "node:fs"
import { join } from "node:path"
import type { DoctorView } from "../../src/model/diagnostics/doctor.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { TapGuest } from "../support/tap-guest.ts"
import { carriesTcp, PingStream, pings, SECRET, UnderlayTap, untilPath, wgShow } from "../support/tunnel.ts"

const HOLD_HELLO_PORT = `import signal, socket
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("", 4797))
print("bound")
signal.pause()`

/** Sends one jumbo packet as soon as its interface takes it. If the tunnel refuses it, the kernel remembers that. */
const SEND_FIRST_JUMBO = `import socket, time
IP_MTU_DISCOVER, IP_PMTUDISC_DO = 10, 2
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_DO)
print("trying")
while True:
    try:
        udp.sendto(bytes(8862), ("10.65.10.3", 9))
        break
    except OSError:
        time.sleep(0.0005)`

describeAsRoot("a secure network", () => {
  let cluster: TestCluster
  let tap: UnderlayTap
  let one: TestNode
  let two: TestNode
  let three: TestNode
  /** Runs through all failures, so that a moment without protection would show. */
  let background: PingStream

  const tunnelOf = (node: TestNode) => node.status().tunnel!
  const problemOf = (node: TestNode, code: string) => node.status().problems.find((each) => each.code === code)
  const traces = ({ machine }: TestNode) =>
    machine.sh(
      "{ ip link; ip route; ip rule; nft list tables; iptables-save; ls /run; } | grep -E 'ovl-wg|247\\.11|wireguard' || true",
    )

  /** Shows where a packet was lost: before the tunnel, in it, or in a session that has ended. */
  const evidence = (node: TestNode) =>
    [
      `${node.name} at ${new Date().toISOString()}: ${JSON.stringify(tunnelOf(node))}`,
      node.machine.sh(`ip -s link show ovl-wg; ip -s -n ${node.hidden("vault")} link; nft list table inet ovl-wg`),
      node.daemon!.stderr.slice(-2_000),
    ].join("\n")

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    tap = await UnderlayTap.start(cluster)
  })
  afterAll(() => {
    for (const { daemon } of cluster.nodes) if (daemon?.running) daemon.signal("SIGCONT")
    return cluster.close()
  })

  test("has no tunnel before it exists, and delivers its first packet at full size (pain 23)", () => {
    expect(traces(one)).toBe("")
    for (const { machine } of [one, two]) machine.run("sysctl -qw net.ipv4.conf.all.rp_filter=1")
    two.ovl("network create vault --secure --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    one.ovl("run -d --network vault --name a")
    // A published range must not take the tunnel's packets.
    two.ovl("run -d --network vault --name b --restart always -p 4795-4796:4795-4796/udp")
    expect(pings(two, "b", "a", { mtu: 1390 })).toBe(true)
    expect(two.ovl("events --type nodes_lagging")).not.toContain("has no tunnel")
    expect(one.network("vault")).toMatchObject({ secure: true, mtu: 1390 })
    background = new PingStream(one, "a", "b")
  })

  test("has rows to the peer's only allowed address, on a port of its own (pain 33) (pain 35)", async () => {
    const { address, publicKey, implementation } = tunnelOf(two)
    expect(wgShow(two, "public-key")).toEqual([publicKey])
    expect(wgShow(one, "allowed-ips")).toEqual([`${publicKey}\t${address}/32`])
    expect(one.machine.run(`bridge -n ${one.hidden("vault")} fdb show dev vxlan1`)).toContain(`0a:03 dst ${address} `)
    expect(one.machine.run(`ip -d -n ${one.hidden("vault")} link show vxlan1`)).toContain("dstport 4796")
    one.machine.sh("nft list table inet ovl-wg | nft --check -f -")
    expect(statSync(join(two.dataDir, "wireguard.json")).mode & 0o777).toBe(0o600)
    await untilPath(two, one, "direct")
    expect(two.ovl("status")).toContain(`ovl-wg (${implementation}) at ${address}`)
    expect(two.ovl("metrics")).toMatch(/^ovl_tunnel_handshakes_total\{peer="n1"\} [1-9]/m)
  })

  test("loses nothing and keeps its keys when daemons are killed and started", async () => {
    const stream = new PingStream(two, "b", "a")
    const keys = wgShow(one, "peers")
    await Promise.all([one.resume(), two.resume()])
    await untilPath(two, one, "direct")
    expect(await stream.stop()).toEqual([])
    expect(wgShow(one, "peers")).toEqual(keys)
  })

  test("is refused by a node without WireGuard, which takes part once it is installed (pain 32)", async () => {
    three = await cluster.addNode("n3")
    const program = Bun.which("wireguard-go")
    three.machine.run(`mount --bind /dev/null ${program}`)
    await three.join(one)
    // A kernel's own WireGuard cannot be hidden.
    if (tunnelOf(one).implementation === "wireguard-go")
      for (const line of ["run -d --network vault --name c", "network create other --secure"])
        expect(three.try(line)).toMatchObject({
          status: 1,
          stderr: expect.stringContaining("apt install wireguard-go"),
        })
    three.machine.run(`umount ${program}`)
    three.ovl("run -d --network vault --name c")
    const replies = [pings(three, "c", "a"), pings(two, "b", "c")]
    expect(replies, replies.includes(false) ? [one, two, three].map(evidence).join("\n") : "").toEqual([true, true])
  })

  test("changes all keys without a lost packet, and leaves no old one (pain 34)", async () => {
    const old = [one, two, three].map((node) => wgShow(node, "private-key")[0]!)
    const streams = [new PingStream(one, "a", "b"), new PingStream(three, "c", "b")]
    const monitor = one.machine.start("ip monitor route")
    const { status, stdout } = await two.machine.start([...two.program, "node", "rotate-key", "--all"]).ended
    expect(await Promise.all(streams.map((stream) => stream.stop()))).toEqual([[], []])
    const keys = [one, two, three].map((node) => wgShow(node, "public-key")[0]!)
    expect([status, stdout]).toEqual([0, keys.map((key, at) => `n${at + 1} ${key}\n`).join("")])
    expect(monitor.stdout).toContain(`${tunnelOf(two).address} dev ovl-wg-next`)
    expect(one.daemon!.stderr).not.toMatch(/repaired .*ovl-wg/)
    expect(wgShow(one, "peers")).toEqual(keys.slice(1).sort())
    for (const [at, node] of [one, two, three].entries()) {
      expect(readFileSync(join(node.dataDir, "wireguard.json"), "utf8")).not.toContain(old[at]!)
      await until(() => !traces(node).includes("ovl-wg-next"), "the standby device is gone")
    }
  })

  test("finishes a rotation that a crash interrupted", async () => {
    const [old] = wgShow(two, "public-key")
    // The stopped peer holds the rotation in its first step.
    three.daemon!.signal("SIGSTOP")
    const rotation = one.machine.start([...one.program, "node", "rotate-key", "n2"])
    await until(() => two.machine.run("ip route").includes("ovl-wg-next"), "routes have moved")
    await two.stop("SIGKILL")
    three.daemon!.signal("SIGCONT")
    await two.resume()
    expect((await rotation.ended).status).toBe(0)
    expect(wgShow(two, "public-key")).not.toEqual([old!])
    await background.flows()
  })

  test("cuts a removed node off everywhere, also where the filter cannot be repaired", async () => {
    await three.stop("SIGKILL")
    const ping = `nsenter --net=${one.endpoint("c").netns} ping -c1 -W1 10.65.10.3`
    await until(() => three.machine.try(ping).status === 0, "the node's kernel still forwards")
    const takeTable = "delete table inet ovl-wg; add table inet ovl-wg { flags owner; }"
    const holder = two.machine.start([
      "sh",
      "-c",
      `{ echo '${takeTable}'; until [ -e /run/done ]; do sleep 0.1; done; } | nft -i`,
    ])
    await until(() => problemOf(two, "tunnel_failed") !== undefined, "the repair fails")
    one.ovl("node rm n3")
    for (const node of [one, two]) await until(() => wgShow(node, "peers").length === 1, "the peer is gone")
    two.machine.run("touch /run/done")
    await holder.ended
    await until(() => problemOf(two, "tunnel_failed") === undefined, "the filter is back")
    expect(three.machine.try(ping).status).toBe(1)
    three.ovl("down --all")
    expect([traces(three), existsSync(three.dataDir)]).toEqual(["", false])
  })

  test.each([
    ["the filter", "ip route flush root 247.0.0.0/8"],
    ["the unreachable route", "nft flush ruleset; ip link set ovl-wg down"],
    ["the missing source address", "ip link del ovl-wg; nft flush ruleset; ip route flush root 247.0.0.0/8"],
  ])("sends nothing while only %s is left, and is repaired", async (_, damage) => {
    const ping = `nsenter --net=${one.endpoint("a").netns} ping -c1 -W0.3 10.65.10.3`
    one.daemon!.signal("SIGSTOP")
    one.machine.sh(damage)
    const { status } = one.machine.try(ping)
    one.daemon!.signal("SIGCONT")
    expect(status).toBe(1)
    await background.flows()
    expect(traces(one)).toMatch(/unreachable 247.110.0.0\/15.*table inet ovl-wg/s)
  })

  test("works beside a VPN's routing rule, and after a reboot", async () => {
    one.machine.sh("ip route add default dev eth0 table 52; ip rule add pref 5270 lookup 52")
    await background.flows()
    one.machine.run("ip rule del pref 5270")
    const key = wgShow(two, "public-key")
    await reboot(two)
    two.machine.sh("ip link del ovl-wg; nft flush ruleset; ip route flush root 247.0.0.0/8; ip rule del pref 100")
    await two.resume()
    await background.flows()
    expect(wgShow(two, "public-key")).toEqual(key)
  })

  test("is not sent by the default route of a workload that has lost its interface", async () => {
    // `b` has had a new namespace since the reboot.
    for (const [node, name] of [
      [one, "a"],
      [two, "b"],
    ] as const) {
      const inside = `nsenter --net=${node.endpoint(name).netns}`
      node.daemon!.signal("SIGSTOP")
      node.machine.run(`${inside} ip link del eth0`)
      const errors = ["10.65.10.9", "fd00:65:10::9"].map(
        (to) => node.machine.try(`${inside} ip route get ${to}`).stderr,
      )
      node.daemon!.signal("SIGCONT")
      for (const error of errors) expect(error).toContain("No route to host")
      await background.flows()
    }
  })

  test("hides no part of a wider network that a workload or a namespace joins after it", () => {
    one.ovl("network create narrow --secure --subnet 10.77.0.0/24")
    one.ovl("network create wide --subnet 10.77.0.0/16")
    one.ovl("run -d --network narrow --name mover")
    one.ovl("network disconnect narrow mover")
    one.ovl("network connect wide mover")
    one.machine.run("ip netns add own")
    one.ovl("attach --network narrow --netns /run/netns/own --name own")
    one.ovl("detach own")
    one.ovl("attach --network wide --netns /run/netns/own --name own")
    for (const ns of ["ovl-mover", "own"])
      expect(one.machine.run(`ip -n ${ns} route get 10.77.0.99`)).toMatch(/^10.77.0.99 dev eth/)
    one.ovl("rm --force mover")
    one.ovl("detach own")
    one.machine.run("ip netns del own")
    one.ovl("network rm narrow wide")
  })

  test.each([
    ["a wider successor", ["network create narrow --secure --subnet 10.77.0.0/16"]],
    ["another, wider network", ["network create wide --subnet 10.77.0.0/16", "network connect wide mover"]],
  ])("that is removed hides no part of %s from a workload that starts again", (_what, commands) => {
    one.ovl("network create narrow --secure --subnet 10.77.0.0/24")
    one.ovl("run -d --network narrow --network vault --name mover")
    one.ovl("network rm --force narrow")
    for (const command of commands) one.ovl(command)
    one.ovl("restart mover")
    const route = one.machine.try("ip -n ovl-mover route get 10.77.0.99")
    one.ovl("rm --force mover")
    one.ovl(`network rm ${commands[0]!.split(" ")[2]}`)
    expect(route.stdout + route.stderr).toMatch(/^10.77.0.99 dev eth/)
  })

  test("is not routed to the outside for a guest, whatever its tap namespace has lost", async () => {
    one.ovl("attach --network vault --tap vm1")
    const guest = await TapGuest.start(one.machine, { tap: "vm1", mac: one.endpoint("vm1").mac })
    await guest.lease(4)
    const ping = `ping -c1 -p ${Buffer.from(SECRET).toString("hex")} 10.65.10.3`
    guest.sh(`${ping} -W10; ping -c1 -W10 ${OUTSIDE}`)
    guest.sh("ip neigh change 10.65.10.1 dev eth0 nud permanent; ip route add 10.65.10.3 via 10.65.10.1")
    one.daemon!.signal("SIGSTOP")
    for (const damage of [
      "true",
      "tc qdisc del dev guest0 ingress",
      "ip link del eth0",
      "nft flush chain inet ovl forward",
    ]) {
      one.machine.run(`ip netns exec ovl_tap-vm1 ${damage}`)
      guest.sh(`${ping} -W0.1 || true`)
    }
    one.daemon!.signal("SIGCONT")
    await guest.stop()
    one.ovl("detach vm1")
    expect(await tap.contains(SECRET)).toBe(false)
  })

  test("is not routed to the outside by a guest's other interface", async () => {
    one.ovl("network create front")
    one.ovl("attach --network front --tap vm1")
    one.ovl("attach --network vault --tap vm2 --no-egress")
    // This is all that is left of a guest whose interface on vm2 is down.
    const guest = await TapGuest.start(one.machine, { tap: "vm1", mac: one.endpoint("vm1").mac })
    await guest.lease(4)
    guest.sh(`ping -c1 -W10 ${OUTSIDE}; ping -c1 -W0.2 -p ${Buffer.from(SECRET).toString("hex")} 10.65.10.3 || true`)
    await guest.stop()
    one.ovl("detach vm2")
    one.ovl("network rm --force front")
    expect(await tap.contains(SECRET)).toBe(false)
  })

  test("accepts its VXLAN port from the tunnel only, and workloads cannot enter the tunnel", async () => {
    const received = () => Number(/packets (\d+)/.exec(two.machine.run("nft list table ip count"))![1])
    two.machine.sh(
      `nft 'table ip count { chain c { type filter hook input priority 10; udp dport 4796 udp length 10 counter; }; }'`,
    )
    const send = (address: string) => `echo x >/dev/udp/${address}/4796`
    cluster.outside.sh(send(two.address))
    one.ovl(["exec", "a", "bash", "-c", send(tunnelOf(two).address)])
    one.machine.sh(send(tunnelOf(two).address))
    await background.flows()
    expect(received()).toBe(1)
  })

  test("names a blocked port and its direction in status and doctor (pain 31)", async () => {
    await Promise.all([one, two].map((node) => node.resume({ extra: ["--no-fallback"] })))
    two.machine.run("iptables -I INPUT -p udp --dport 4794 -j DROP")
    for (const { machine } of [one, two]) machine.run("ip link del ovl-wg")
    const why = `no handshake with node n2: its packets arrive, but those to ${two.address}:4794 are lost`
    await until(
      () => problemOf(one, "handshake_failed")?.message.startsWith(`${why}: on n2, the rule`) === true,
      "status names the direction, and the other node's rule",
      40_000,
    )
    await until(() => one.try("status").status === 7, "the node is degraded", 40_000)
    const { checks } = JSON.parse(one.try("doctor --json").stdout) as DoctorView
    expect(checks).toContainEqual({
      name: "tunnel",
      ok: false,
      level: "failed",
      detail: expect.stringContaining(why),
      hint: expect.stringMatching(/^on n2: iptables -I INPUT .*4794/),
    })
    two.machine.run("iptables -D INPUT -p udp --dport 4794 -j DROP")
    await background.flows()
  })

  test("follows the underlay to jumbo frames, and works around a switch that drops them", async () => {
    for (const { machine } of [one, two]) machine.run("ip link set eth0 mtu 9000")
    await until(() => problemOf(one, "tunnel_mtu")?.message.includes("MTU 8890") === true, "status reports it", 60_000)
    await until(() => [one, two].every((node) => node.network("vault").mtu < 1500), "the MTU is lower", 60_000)
    expect(await carriesTcp(one, "a", two, "b")).toBe(true)
    const { checks } = JSON.parse(one.try("doctor --json").stdout) as DoctorView
    expect(checks.find(({ detail }) => detail.includes("in the tunnel to node n2"))?.level).toBe("warning")
    const inA = ["nsenter", `--net=${one.endpoint("a").netns}`]
    const eager = one.machine.start([...inA, "python3", "-uSc", SEND_FIRST_JUMBO])
    await eager.waitForOutput("trying")
    cluster.underlay.sh("ip link set p51 mtu 9000; ip link set p52 mtu 9000")
    await until(
      () => !eager.running && pings(one, "a", "b", { mtu: 8890, waitSeconds: 0.2 }),
      () => `jumbo frames pass: ${one.machine.run([...inA, "ip", "route", "get", "10.65.10.3"])}`,
      60_000,
    )
    await until(() => !problemOf(one, "tunnel_mtu"), "the problem is gone")
  })

  test("is the default after --secure-by-default, on every node", async () => {
    await one.resume({ extra: ["--secure-by-default"] })
    await until(() => two.try("network create quiet").status === 0, "the client is connected")
    two.ovl("network create open --no-secure")
    expect(["quiet", "open"].map((name) => two.network(name).secure)).toEqual([true, false])
  })

  test("stays the default when a client starts with --no-secure-by-default", async () => {
    await two.resume({ extra: ["--no-secure-by-default"] })
    await until(() => two.daemon!.stderr.includes("--no-secure-by-default has no effect on a client"), "it warns")
    one.ovl("network create still")
    expect(one.network("still").secure).toBe(true)
    one.ovl("network rm still")
  })

  test("has never been on the underlay in plain, as a network that is not secure is", async () => {
    one.ovl("run -d --network open --name x")
    two.ovl("run -d --network open --name y")
    await new PingStream(one, "x", "y", { payload: "marked-as-public" }).stop()
    two.ovl("leave")
    await two.daemon!.ended
    expect([await tap.contains("marked-as-public"), await tap.contains(SECRET)]).toEqual([true, false])
  })

  test("names a program that has the port of hellos, and removes peers meanwhile", async () => {
    await three.join(one)
    await until(() => wgShow(one, "peers").join() === three.status().tunnel?.publicKey, "the node is a peer")
    await Promise.all([one.stop(), three.stop()])
    const holder = one.machine.start(["python3", "-uSc", HOLD_HELLO_PORT])
    await holder.waitForOutput("bound")
    await one.resume()
    one.ovl("node rm n3")
    await until(() => wgShow(one, "peers").join() === "", "the peer is gone")
    await until(() => problemOf(one, "tunnel_failed") !== undefined, "status reports it")
    expect(problemOf(one, "tunnel_failed")?.message).toBe("ovl-wg: UDP port 4797 is in use")
    expect(one.try("doctor -v").stdout.match(/^warning +port .*/gm)).toEqual([expect.stringMatching(/4797.*python3/)])
    holder.signal("SIGKILL")
  })

  test("leaves nothing behind on a node that left, or when the last one is removed", async () => {
    expect(traces(two)).toBe("")
    one.ovl("network rm --force vault quiet")
    await until(
      () => traces(one) === "" && one.status().node.tunnel === undefined,
      () => traces(one),
    )
  })
})

describeAsRoot("a tunnel session that the peer does not confirm", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    one.ovl("network create vault --secure")
    one.ovl("run -d --network vault --name a")
  })
  afterAll(() => cluster.close())

  test("is named by each command that attaches, and in an event", () => {
    one.machine.run("iptables -I OUTPUT -p udp --dport 4797 -j DROP")
    onTestFinished(() => void one.machine.run("iptables -D OUTPUT -p udp --dport 4797 -j DROP"))
    two.ovl("network create plain")
    two.ovl("run -d --network plain --name c")
    const commands = {
      "run -d --network vault --name b": "b",
      "restart b": "b",
      "network connect vault c": "c",
      "attach --network vault --host --name h": "h",
    }
    for (const [line, name] of Object.entries(commands)) {
      const { status, stdout } = two.try(`${line} --json`)
      const ofHost = line.includes("--host") ? [{ code: "host_unencrypted" }] : []
      const problems = [{ code: "nodes_lagging", message: `${name}: no confirmed tunnel to nodes: n1` }, ...ofHost]
      expect({ line, status, problems: JSON.parse(stdout).problems }).toMatchObject({ line, status: 0, problems })
    }
    expect(two.try("run --network vault --name d -- true")).toMatchObject({
      status: 0,
      stderr: expect.stringMatching(/^warning: d: no confirmed tunnel to nodes: n1\nhint: .*`ovl status` on n2/),
    })
    expect(two.ovl("events --type nodes_lagging")).toContain("endpoint b has no tunnel yet to n1")
  })

  const usesStandby = ({ machine }: TestNode) => machine.run("ip route").includes("ovl-wg-next")
  const ON_MAIN = "OUTPUT -t raw -o ovl-wg -j DROP"

  /** Brings a rotation to its last step, where the main devices have a session that passes data in one direction only. */
  async function stalledRotation(workload: string) {
    two.ovl(`run -d --network vault --name ${workload}`)
    const [oldKey] = wgShow(two, "public-key")
    two.machine.run(`iptables -I ${ON_MAIN}`)
    const rotation = two.machine.start([...two.program, "node", "rotate-key"])
    const hasNewSession = () =>
      wgShow(one, "latest-handshakes").some((line) => !line.startsWith(oldKey!) && !line.endsWith("\t0"))
    await until(hasNewSession, () => `the main devices have a session with the new key: ${two.daemon!.stderr}`)
    return rotation
  }

  test("keeps the traffic on the standby device at the end of a key rotation", async () => {
    const rotation = await stalledRotation("e")
    const stream = new PingStream(one, "a", "e")
    await stream.flows(100)
    expect({ one: usesStandby(one), two: usesStandby(two) }).toEqual({ one: true, two: true })
    two.machine.run(`iptables -D ${ON_MAIN}`)
    const { status } = await rotation.ended
    await until(() => !usesStandby(one) && !usesStandby(two), "the routes have returned")
    expect({ status, lost: await stream.stop() }).toEqual({ status: 0, lost: [] })
    expect(two.daemon!.stderr).not.toContain("key rotation continues without")
  })

  test("leaves an idle path up for as long as a key rotation routes it over the standby device", async () => {
    // Only hellos pass the standby device, as between the rare probes of a path that has long been idle.
    const allButHellos = "OUTPUT -t raw -o ovl-wg-next -p udp ! --dport 4797 -j DROP"
    two.machine.run(`iptables -I ${allButHellos}`)
    const rotation = await stalledRotation("f")
    const isDown = (node: TestNode) => !node.ovl("metrics").includes('ovl_tunnel_peers{path="down"} 0')
    const down = new Set<string>()
    const hasGivenUp = () => {
      for (const node of [one, two]) if (isDown(node) && usesStandby(node)) down.add(node.name)
      return two.daemon!.stderr.includes("key rotation continues without")
    }
    // The step ends after 20 s, which is twice the time for which received data keeps a path up.
    await until(hasGivenUp, "the rotation has given up waiting for the main devices", 60_000)
    for (const rule of [ON_MAIN, allButHellos]) two.machine.run(`iptables -D ${rule}`)
    await rotation.ended
    expect([...down]).toEqual([])
  })
})
