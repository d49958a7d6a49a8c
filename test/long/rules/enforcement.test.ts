/** `make test SUITE=rules`: closed networks of every kind, with every kind of member, and with faults. */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import { bareIp } from "../../../src/model/addresses/ip.ts"
import { addressesOf } from "../../../src/model/endpoints/endpoint.ts"
import type { ServiceView } from "../../../src/model/services/service.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { ROOT } from "../../support/environment.ts"
import { inNetns } from "../../support/kernel-view.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { reboot } from "../../support/reboot.ts"
import { healthBecomes, warningsOf } from "../../support/service-health.ts"
import { ServicePeer, type Target, targetsOf } from "../../support/service-peer.ts"
import { TapGuest } from "../../support/tap-guest.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(120_000)
const DUAL = "--subnet 10.65.10.0/24 --subnet fd00:65::/64"
const BOTH = "--port 8080 --port 8080/udp"
/** Each line of its input is a statement. The server listens on 9000, and `flow` is either end. */
const ONE_END = `import socket, sys
for line in sys.stdin: exec(line); print("done", line, flush=True)`
/** Sends datagrams until its input ends, and prints how many, and how many got no answer. */
const COUNT_LOSSES = `import select, socket, sys
flow, sent, lost = socket.socket(type=socket.SOCK_DGRAM), 0, 0
flow.connect((sys.argv[1], 8080))
while not select.select([sys.stdin], [], [], 0)[0]:
    sent += flow.send(b"?")
    lost += not (select.select([flow], [], [], 5)[0] and flow.recv(99))
    if sent == 1: print("sending", flush=True)
print(sent, lost)`

describeAsRoot("a closed network", () => {
  let cluster: TestCluster
  /** The server. */
  let two: TestNode
  let one: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n2", "n1"] })
    ;[two, one] = cluster.nodes as [TestNode, TestNode]
  })
  afterEach(async () => {
    for (const node of [two, one]) if (!node.daemon) await node.resume()
    for (const node of [one, two]) for (const name of node.ovl("ps -q").split("\n")) if (name) node.ovl(`rm -f ${name}`)
    two.ovl("network rm --force red")
  })
  afterAll(() => cluster.close())

  const ipsOf = (name: string) => addressesOf(two.endpoint(name)).map(bareIp)
  const to = (name: string, port = 8080) => targetsOf(ipsOf(name), port)
  const allow = (options: string) => two.json<{ id: string }>(`rule add red ${options}`).id
  const ended = (targets: Target[]) => targets.map(([, , protocol]) => (protocol === "tcp" ? "ECONNRESET" : "timeout"))
  const answers = async (client: ServicePeer, targets: Target[], bytes = 1) => {
    const found = new Set<string>()
    for (const target of targets) found.add((await client.ask(target, 1, bytes))[0]!.split(" ")[0]!)
    return [...found].join()
  }
  const isRefused = async (client: ServicePeer, targets: Target[], bytes = 1) =>
    (await client.briefly(() => answers(client, targets, bytes))) === "timeout"

  /** `web` and `near` on n1, `db` on n2. */
  async function setUp(options = `${DUAL} --closed`) {
    two.ovl(`network create red ${options}`)
    const start = (node: TestNode, name: string) => ServicePeer.run(node, name, "--network red", [8080, 22])
    const web = await start(one, "web")
    const near = await start(one, "near")
    const db = await start(two, "db")
    const hidden = one.hidden("red")
    return { web, near, db, inside: (command: string) => inNetns(one, hidden, command) }
  }

  /** Returns a function that runs a statement of Python in the workload. */
  function scripted(node: TestNode, workload: string): (statement: string) => Promise<void> {
    const program = node.machine.start(["ip", "netns", "exec", `ovl-${workload}`, "python3", "-Sc", ONE_END])
    return async (statement) => {
      program.write(`${statement}\n`)
      await program.waitForOutput(`done ${statement}`)
    }
  }

  test.each([
    "--subnet 10.65.10.0/24",
    "--subnet fd00:65::/64",
    `${DUAL} --multicast`,
    `${DUAL} --secure`,
    `${DUAL} --gateway none`,
  ])("with %s passes what a rule allows, until that is removed", async (options) => {
    const { web, db } = await setUp(`${options} --closed`)
    const id = allow(`--from web --to any ${BOTH}`)
    for (const name of ["near", "db"]) {
      expect(await answers(web, to(name))).toBe(name)
      expect(
        await answers(
          web,
          to(name).filter(([, , protocol]) => protocol === "udp"),
          5_000,
        ),
      ).toBe(name)
    }
    expect([await isRefused(web, to("near", 22), 5_000), await isRefused(db, to("web"))]).toEqual([true, true])
    const targets = [...to("near"), ...to("db")]
    const exchange = await web.open(targets)
    expect(await exchange()).not.toContain("timeout")
    two.ovl(`rule rm ${id}`)
    expect(await web.briefly(exchange)).toEqual(ended(targets))
    expect(one.status().kernel).toMatchObject({ inSync: true, repairs: 0 })
  })

  test("a rule for a service has its target port, checks pass, and a client is reset from the service's address", async () => {
    const { web, near, db } = await setUp()
    two.ovl("service create api --network red --select near --port 80:8080 --port 80:8080/udp --port 81:22")
    await healthBecomes(two, "api", "near passing")
    const { vip, vip6 } = two.get<ServiceView>("services/api")
    const targets = targetsOf([vip, vip6!])
    const id = allow("--from any --to api --port 80 --port 80/udp")
    for (const client of [web, near, db]) expect(await answers(client, targets)).toBe("near")
    expect(await isRefused(web, [[vip, 81, "tcp"]])).toBe(true)
    const remote = await db.open(targets)
    const hairpin = await near.open(targets)
    expect([...(await remote()), ...(await hairpin())]).toEqual(Array(8).fill("near"))
    two.ovl(`rule rm ${id}`)
    expect([await db.briefly(remote), await near.briefly(hairpin)]).toEqual([ended(targets), ended(targets)])
  })

  test("a guest gets its lease, and a guest and a host obey the rules", async () => {
    const { web } = await setUp()
    const device = { tap: "vm1", mac: "52:54:00:00:00:09" }
    one.ovl(`attach --network red --tap vm1 --name vm --mac ${device.mac}`)
    const guest = await TapGuest.start(one.machine, device)
    for (const family of [4, 6] as const) await guest.lease(family)
    await until(() => guest.sh("ip -6 route").includes("fd00:65::/64"))
    const vm = await ServicePeer.start(one, "in-vm1", "vm")
    two.ovl("attach --network red --host --name host")
    const hostPings = (seconds: number) => two.machine.try(`ping -c1 -W${seconds} ${ipsOf("web")[0]}`).status === 0
    expect([await isRefused(vm, to("db")), await isRefused(web, to("vm")), hostPings(0.2)]).toEqual([true, true, false])
    for (const rule of ["--from vm --to db", "--from web --to vm", "--from host --to web --port icmp"]) allow(rule)
    expect([await answers(vm, to("db")), await answers(web, to("vm")), hostPings(5)]).toEqual(["db", "vm", true])
    await guest.stop()
  })

  test("a client behind a router needs a rule for its address", async () => {
    await setUp("--subnet 10.65.10.0/24 --router 10.65.10.200 --closed")
    const router = await ServicePeer.run(one, "router", "--network red --ip 10.65.10.200")
    inNetns(one, "ovl-router", "ip addr add 198.51.100.7/32 dev lo")
    inNetns(one, "ovl-router", `ip route add ${ipsOf("db")[0]} dev eth0 src 198.51.100.7`)
    allow("--from router --to db")
    expect(await isRefused(router, to("db"))).toBe(true)
    const id = allow("--from 198.51.100.0/24 --to db")
    const exchange = await router.open(to("db"))
    expect(await exchange()).toEqual(["db", "db"])
    two.ovl(`rule rm ${id}`)
    expect(await router.briefly(exchange)).toEqual(ended(to("db")))
  })

  test.each(["", "--flows"])("closing keeps what the server sends first, after the options '%s'", async (options) => {
    await setUp(DUAL)
    const client = scripted(one, "web")
    const server = scripted(two, "db")
    await server(`listener = socket.create_server(("", 9000)); udp = socket.socket(type=2); udp.bind(("", 9000))`)
    const db = `("${ipsOf("db")[0]}", 9000)`
    await client(
      `a, b = [socket.create_connection(${db}, 5) for _ in "ab"]; udp = socket.socket(type=2); udp.sendto(b"0", ${db})`,
    )
    await server(`a, b = [listener.accept()[0] for _ in "ab"]; peer = udp.recvfrom(9)[1]`)
    if (options) two.ovl(`network update red ${options}`)
    await server(`a.send(b"1"); udp.sendto(b"1", peer)`)
    await client(`assert a.recv(1) + udp.recv(1) == b"11"; udp.sendto(b"1", ${db})`)
    await server(`assert udp.recv(1) == b"1"`)
    allow("--from web --to db --port 9000 --port 9000/udp")
    two.ovl("network update red --closed")
    if (options) await server(`udp.sendto(b"2", peer)`)
    if (options) await client(`assert udp.recv(1) == b"2"`)
    await server(`a.send(b"2"); b.close()`)
    await client(`assert a.recv(1) + b.recv(1) == b"2"; udp.sendto(b"3", ${db})`)
    await server(`assert udp.recv(1) == b"3"`)
    // Every connection is judged again.
    two.ovl(`rule rm ${allow("--from near --to db")}`)
    await server(`a.send(b"4"); udp.sendto(b"4", peer)`)
    await client(`assert a.recv(1) + udp.recv(1) == b"44"`)
    expect(one.status().kernel.inSync).toBe(true)
  })

  test("a rule for one direction keeps no connection of the other, after closing and after a removal", async () => {
    const { web, db } = await setUp(DUAL)
    const early = await db.open(to("web"))
    expect(await early()).toEqual(Array(4).fill("web"))
    allow("--from web --to db")
    two.ovl("network update red --closed")
    expect(await db.briefly(early)).toEqual(Array(4).fill("timeout"))
    const id = allow("--from db --to web")
    const late = await db.open(to("web"))
    expect(await late()).toEqual(Array(4).fill("web"))
    two.ovl(`rule rm ${id}`)
    expect([await db.briefly(late), await answers(web, to("db"))]).toEqual([ended(to("web")), "db"])
  })

  test.each(["", "--flows"])(
    "no request is lost while a network with '%s' is closed, changed and opened",
    async (flows) => {
      await setUp(`${DUAL} ${flows}`)
      allow(`--from web --to db ${BOTH}`)
      const sender = one.machine.start([
        "ip",
        "netns",
        "exec",
        "ovl-web",
        "python3",
        "-Sc",
        COUNT_LOSSES,
        ipsOf("db")[0]!,
      ])
      await sender.waitForOutput("sending")
      for (let round = 0; round < 10; round++) {
        two.ovl("network update red --closed")
        const id = allow(`--from passing --to db --port ${round + 1}`)
        one.ovl("run -d --network red --name passing")
        one.ovl("rm -f passing")
        two.ovl(`rule rm ${id}`)
        two.ovl("network update red --open")
      }
      sender.closeInput()
      const [, sent, lost] = (await sender.ended).stdout.split(/\s/)
      expect(inNetns(two, "ovl-db", "nstat -asz UdpInDatagrams").split(/\s+/)[2]).toBe(sent!)
      // Without it, the kernel knows nothing of the request for a reply that is under way at the closing.
      if (flows) expect(lost).toBe("0")
    },
  )

  test.each([false, true])("the next owner of an address gets no old flow; daemon down: %p", async (isDown) => {
    const { inside } = await setUp()
    allow("--from any --to near --port 9000/udp")
    const address = ipsOf("db")[0]
    const near = `("${ipsOf("near")[0]}", 9000)`
    const server = scripted(one, "near")
    const first = scripted(two, "db")
    await server(`udp = socket.socket(type=2); udp.bind(("", 9000))`)
    await first(`udp = socket.socket(type=2); udp.bind(("", 7000)); udp.sendto(b"0", ${near})`)
    await server(`peer = udp.recvfrom(9)[1]; udp.sendto(b"1", peer)`)
    await first(`assert udp.recv(1) == b"1"`)
    expect(inside("cat /proc/net/nf_conntrack")).toContain("sport=7000")
    if (isDown) await one.stop("SIGKILL")
    two.ovl("rm -f db")
    if (isDown) await one.resume()
    one.ovl(`run -d --network red --name heir --ip ${address}`)
    const heir = scripted(one, "heir")
    await heir(`udp = socket.socket(type=2); udp.bind(("", 7000))`)
    await server(`udp.sendto(b"2", peer)`)
    await heir(`udp.sendto(b"3", ${near})`)
    await server(`udp.sendto(udp.recv(1), peer)`)
    await heir(`assert udp.recv(1) == b"3"`)
  })

  test.each([
    "nft delete table inet ovl_rules",
    "nft delete table bridge ovl_gate",
    "nft flush table inet ovl_rules",
    "ip link set br0 type bridge nf_call_iptables 0 nf_call_ip6tables 0",
  ])("stays closed without a daemon, also after `%s`, which the next start repairs", async (fault) => {
    const { web, inside } = await setUp()
    allow(`--from web --to near ${BOTH}`)
    const allowed = to("near")
    const refused = to("near", 22)
    await one.stop("SIGKILL")
    expect(await answers(web, allowed)).toBe("near")
    inside(fault)
    const mark = "table inet own { chain out { type filter hook output priority 0; meta mark set 0x40000000; }; }"
    one.machine.run(["ip", "netns", "exec", "ovl-web", "nft", mark])
    expect(await isRefused(web, refused)).toBe(true)
    await one.resume()
    expect([await answers(web, allowed), await isRefused(web, refused)]).toEqual(["near", true])
    expect(one.ovl("network inspect red --kernel")).not.toMatch(/missing|differs|foreign/)
  })

  test("a restart writes nothing, and a rule that was removed meanwhile ends its connections", async () => {
    const { web, inside } = await setUp()
    const id = allow(`--from web --to near ${BOTH}`)
    const targets = to("near")
    const exchange = await web.open(targets)
    const table = inside("nft -a list table inet ovl_rules")
    await one.stop()
    await one.resume()
    expect([inside("nft -a list table inet ovl_rules"), await exchange()]).toEqual([table, Array(4).fill("near")])
    await one.stop()
    expect(two.try(`rule rm ${id}`).stderr).toContain("n1")
    await one.resume()
    expect(await web.briefly(exchange)).toEqual(ended(targets))
  })

  test("nft can load the table that it prints", async () => {
    const { web, inside } = await setUp()
    allow(`--from web --to 10.65.10.0/24 ${BOTH} --port 1-9 --port icmp`)
    allow("--from label:a/b=c.d --to fd00:65::/64")
    await one.stop()
    const input = `delete table inet ovl_rules\n${inside("nft list table inet ovl_rules")}`
    one.machine.run(`ip netns exec ${two.hidden("red")} nft -f -`, { input })
    expect(await answers(web, to("db").slice(0, 2))).toBe("db")
  })

  test("a full table of tracked connections is a problem, and has a metric", async () => {
    const { inside } = await setUp()
    const table = `${process.execPath} ${join(ROOT, "test/support/conntrack-table.ts")}`
    inside(`${table} fill`)
    expect(warningsOf(one, "conntrack_full")).toHaveLength(1)
    const metrics = one.machine.run("curl -s --unix-socket /run/ovl/ovl.sock localhost/metrics")
    expect(metrics).toMatch(/^ovl_tracked_connections\{network="red"\} \d{4,}$/m)
    inside(`${table} flush`)
  })

  test("a host that boots without a server right after the closing is closed", async () => {
    await setUp(DUAL)
    for (const name of ["a", "b"]) one.ovl(`run -d --network red --name ${name} --restart always -- sleep 600`)
    const hidden = one.hidden("red")
    const address = ipsOf("b")[0]
    allow("--from a --to b --port icmp")
    two.ovl("network update red --closed")
    await Promise.all([two.stop("SIGKILL"), one.stop("SIGKILL")])
    await reboot(one)
    await one.resume()
    await until(() => one.machine.try(`ip netns exec ovl-a ping -c1 -W1 ${address}`).status === 0)
    expect(inNetns(one, hidden, "nft list tables")).toContain("bridge ovl_gate")
  })
})
