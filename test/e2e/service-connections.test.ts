/** The connections of a service: in ranges of ports, to slow and former members, half-closed, and counted. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { existsSync } from "node:fs"
import type { ServiceView } from "../../src/model/services/service.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { inNetns } from "../support/kernel-view.ts"
import { describeUnless, NOT_ROOT, notInstalled, testUnless } from "../support/needs.ts"
import { healthBecomes, serviceOf, warningsOf } from "../support/service-health.ts"
import { ask, type Client, Flow } from "../support/service-ports.ts"
import { until } from "../support/wait.ts"

const VIP = "10.65.10.100"
const VIP6 = "fd00:65::100"
const CONNTRACK_LIST = "/proc/net/nf_conntrack"
const NO_CONNTRACK_LIST = existsSync(CONNTRACK_LIST) ? null : `the kernel has no ${CONNTRACK_LIST}`

/**
 * Answers each line on TCP and UDP with its name and port. After the line `slow` it answers no GET, until `fast`.
 * After `hold` it keeps the connection open for ever, and after `bye` it closes. Port 90 is bound to one address.
 */
const MEMBER = `
import socket, sys, threading
name, fast = sys.argv[1], threading.Event()
fast.set()
def background(run, *args): threading.Thread(target=run, args=args).start()
def talk(stream, port):
  with stream:
    while line := stream.recv(999).strip():
      if line.startswith(b"GET"): return fast.wait() and stream.send(b"HTTP/1.0 200 OK\\r\\n\\r\\n")
      if line == b"slow": fast.clear()
      if line == b"fast": fast.set()
      stream.send(f"{name} {port}\\n".encode())
      if line == b"hold": threading.Event().wait()
      if line == b"bye": return
def accept(listener, port):
  while True: background(talk, listener.accept()[0], port)
def reply(listener, port):
  while True: listener.sendto(f"{name} {port}\\n".encode(), listener.recvfrom(99)[1])
for port in (80, 2100, 2150, 2199):
  background(accept, socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True), port)
  udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
  udp.bind(("", port))
  background(reply, udp, port)
listener = socket.create_server((sys.argv[2], 90))
print("listening", flush=True)
accept(listener, 90)`

describeUnless(NOT_ROOT, notInstalled("python3", "curl"))("the connections of a service", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let client: Client
  let outside: Client

  async function runMember(node: TestNode, name: string, options: string, address: string): Promise<void> {
    node.ovl(`run -d --name ${name} --network red --alias both ${options}`)
    const command = ["ip", "netns", "exec", `ovl-${name}`, "python3", "-Sc", MEMBER, name, address]
    await node.machine.start(command).waitForOutput("listening")
  }

  /** Creates the service `web` for one test. */
  function web(options: string): Disposable {
    one.ovl(`service create web --network red --vip ${VIP} --vip ${VIP6} ${options}`)
    return { [Symbol.dispose]: () => void one.ovl("service rm web") }
  }

  function countsBecome(expected: Record<string, number>): Promise<void> {
    const counts = () => {
      const { members, formerMembers = [] } = two.json<ServiceView>("service inspect web")
      return Object.fromEntries([...members, ...formerMembers].map(({ name, connections }) => [name, connections]))
    }
    return until(
      () => Bun.deepEquals(counts(), expected),
      () => `the counts match: ${JSON.stringify(counts())}`,
    )
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65::/64 --closed")
    one.ovl("rule add red --from client --to web --port 80,2100-2199,3100-3199,3100-3199/udp")
    one.ovl("run -d --name client --network red")
    await runMember(two, "blue", "--ip 10.65.10.20 -p 7000:80", "10.65.10.20")
    await runMember(one, "green", "--ip 10.65.10.21 -p 7000:80", "0.0.0.0")
    client = { machine: one.machine, netns: "/run/netns/ovl-client" }
    outside = { machine: cluster.outside }
  })
  afterAll(() => cluster.close())

  test("each port of a range reaches its own target, at the address and where it is published", () => {
    const ports = "--port 3100-3199:2100-2199 --port 3100-3199:2100-2199/udp"
    using _ = web(`--select blue --check none ${ports} -p 4150-4199:3150-3199 -p 2100-2199:3100-3199/udp`)
    expect({
      first: ask(client, VIP, 3100),
      last: ask(client, VIP6, 3199, { protocol: "udp" }),
      beyond: ask(client, VIP, 3200),
      shifted: ask(outside, one.address, 4199),
      unshifted: ask(outside, one.address, 2150, { protocol: "udp" }),
      unpublished: ask(outside, one.address, 4149),
    }).toEqual({
      first: "blue 2100",
      last: "blue 2199",
      beyond: "ECONNREFUSED",
      shifted: "blue 2199",
      unshifted: "blue 2150",
      unpublished: "ECONNREFUSED",
    })
    expect(one.ovl("export")).toContain("4150-4199:3150-3199")
  })

  test("a range grows, and gets affinity, under an open connection", async () => {
    using _ = web("--select both --check none --port 2100-2150 -p 2100-2150:2100-2150")
    using flow = new Flow(outside, one.address, 2150)
    const before = await flow.ask()
    one.ovl("service update web --affinity client --port 80 --port 2100-2199 -p 8000:80 -p 2100-2199:2100-2199")
    const [member] = ask(outside, one.address, 8000).split(" ")
    expect({ open: await flow.ask(), added: ask(outside, two.address, 2199) }).toEqual({
      open: before,
      added: `${member} 2199`,
    })
  })

  test("a range without other targets has its members in turn, and leaves a host's program its port", async () => {
    const program = two.machine.start(["python3", "-Sc", MEMBER, "host", "127.0.0.1"])
    await program.waitForOutput("listening")
    using _ = web("--select both --check none --port 2100-2199 -p 2150-2249:2100-2199")
    const answers = {
      inside: [ask(client, VIP6, 2150), ask(client, VIP6, 2150)].sort(),
      taken: ask(outside, two.address, 2199),
      beside: ask(outside, two.address, 2200).split(" ")[1],
    }
    program.signal("SIGKILL")
    await program.ended
    expect(answers).toEqual({ inside: ["blue 2150", "green 2150"], taken: "host 2199", beside: "2150" })
    for (const node of [one, two]) expect(node.status().kernel).toMatchObject({ repairs: 0 })
  })

  test("a late member is out beside a healthy one, and used when all are late", async () => {
    using _ = web(
      "--select both --port 80 -p 8000:80 --check http:/ --interval 200ms --check-timeout 1s --check-failures 2",
    )
    const order = (node: TestNode, message: string) => ask(outside, node.address, 7000, { message })
    const answersBecome = (expected: string) =>
      until(
        () => [ask(client, VIP, 80), ask(client, VIP, 80)].sort().join() === expected,
        `the answers are ${expected}`,
      )
    await healthBecomes(one, "web", "blue passing, green passing")
    order(two, "slow")
    await answersBecome("green 80,green 80")
    order(one, "slow")
    await healthBecomes(one, "web", "blue critical, green critical")
    await answersBecome("blue 80,green 80")
    const catalog = one.machine.run("curl -s http://127.0.0.1:8500/v1/health/service/web?passing")
    expect(JSON.parse(catalog)).toHaveLength(2)
    for (const node of [one, two]) order(node, "fast")
    await healthBecomes(one, "web", "blue passing, green passing")
  })

  test("a member that listens only on its overlay address is named, and avoided by the published port", async () => {
    using _ = web("--select both --port 80:90 -p 8000:80")
    const why =
      "member blue passes, but published port 8000/tcp does not reach it: it listens on port 90 only at 10.65.10.20"
    await until(() => warningsOf(one, "service_member_unreachable").some((each) => each.includes(why)), why)
    await until(() => [1, 2, 3].every(() => ask(outside, two.address, 8000) === "green 90"), "only green is used")
    expect([ask(client, VIP, 80), ask(client, VIP, 80)].sort()).toEqual(["blue 90", "green 90"])
  })

  test("a member that listens only on its overlay address is named for a published range too", async () => {
    using _ = web("--select blue --port 90-91 -p 8090-8091:90-91")
    const why = "published port 8090/tcp does not reach it"
    await until(() => warningsOf(one, "service_member_unreachable").some((each) => each.includes(why)), why)
  })

  test("datagrams without an answer count as a connection", async () => {
    using _ = web("--select blue --check none --port 3101:514/udp")
    one.ovl(["exec", "client", "bash", "-c", `echo line > /dev/udp/${VIP}/3101`])
    await countsBecome({ blue: 1 })
  })

  test("a former member keeps its connections through a restart, until a switch without the option", async () => {
    using _ = web("--select blue --check none --port 80 -p 8000:80")
    using inner = new Flow(client, VIP, 80)
    using outer = new Flow(outside, one.address, 8000)
    const answers = async () => [await inner.ask(), await outer.ask()]
    expect(await answers()).toEqual(["blue 80", "blue 80"])
    one.ovl("service update web --select green --keep-connections")
    // The rules admit new connections to the former member until the last stage of the switch has ended.
    const rules = () => inNetns(two, two.hidden("red"), "nft list table inet ovl_rules").split("\n")
    await until(() => rules().every((line) => !line.includes("to blue") || line.includes("ct mark")), "the switch ends")
    await two.stop()
    await two.resume()
    expect({ open: await answers(), fresh: ask(outside, two.address, 8000) }).toEqual({
      open: ["blue 80", "blue 80"],
      fresh: "green 80",
    })
    await countsBecome({ green: 0, blue: 2 })
    one.ovl("service update web --select 10.65.10.21")
    expect(await answers()).toEqual(["ECONNRESET", "ECONNRESET"])
  })

  test("`drain --wait` ends with the last connection through the service that the member has not closed", async () => {
    using _ = web("--select blue --check none --port 80")
    using direct = new Flow(client, "10.65.10.20", 80)
    using last = new Flow(client, VIP6, 80)
    for (const flow of [direct, last]) await flow.ask()
    const drain = one.machine.start([...one.program, "service", "drain", "web", "BLUE", "--wait"])
    await until(() => serviceOf(one, "web")!.members[0]!.health === "draining", "the member is drained")
    await countsBecome({ blue: 1 })
    expect({ answer: await last.ask(), isWaiting: drain.running }).toEqual({ answer: "blue 80", isWaiting: true })
    await last.ask("bye")
    expect(await drain.ended).toMatchObject({ status: 0, stdout: "BLUE\n" })
  })

  testUnless(NO_CONNTRACK_LIST)(
    "half-closed connections are tracked for an hour on every way to a member",
    async () => {
      using _ = web("--select blue --check none --port 80 -p 8000:80")
      ask(client, VIP, 80, { message: "hold" })
      ask(outside, one.address, 8000, { message: "hold" })
      ask(outside, two.address, 7000, { message: "hold" })
      const listing = `cat ${CONNTRACK_LIST}`
      const isKept = (table: string, port: number) =>
        new RegExp(` 3\\d{3} CLOSE_WAIT (\\S+ ){3}dport=${port} `).test(table)
      await until(() => isKept(inNetns(one, one.hidden("red"), listing), 80), "the service's address keeps it")
      await until(() => [one, two].every(({ machine }) => isKept(machine.run(listing), 8000)), "both nodes keep it")
      await until(() => isKept(two.machine.run(listing), 7000), "the workload's port keeps it")
    },
  )
})
