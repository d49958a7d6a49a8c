/** `make test SUITE=rules`: a frame has the same fate with and without the fast path, and while it comes and goes. */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { readFileSync } from "node:fs"
import { SWEEP_DELAY_MS } from "../../../src/agent/dataplane/fast-paths.ts"
import { LAST_RELEASE, releasedProgram } from "../../compat/released.ts"
import { ovlCommand, TestCluster, type TestNode } from "../../support/cluster.ts"
import { flowsOf } from "../../support/flows.ts"
import { ethernet, ipv4, ipv6, tagged, udp } from "../../support/frames.ts"
import { inNetns } from "../../support/kernel-view.ts"
import { describeAsRoot, testUnless } from "../../support/needs.ts"
import { ServicePeer, type Target, targetsOf } from "../../support/service-peer.ts"
import { bridgedFrames, forwardingOf, hasFastPath } from "../../support/fast-path.ts"
import { eventually, until, WAIT_TIMEOUT_MS } from "../../support/wait.ts"

setDefaultTimeout(180_000)
const CHECKSUMS = `${import.meta.dir}/../../support/transmit-checksums.ts`
const release = releasedProgram(LAST_RELEASE)
const at = (host: number) => [`10.65.10.${host}`, `fd00:65::${host}`] as [string, string]
const WEB = at(2)
const NEAR = at(3)
const FAR = at(4)
const VIP = at(100)
const tcp = (addresses: string[], port: number) => addresses.map((address): Target => [address, port, "tcp"])
const SERVICE = `service create api --network red --select far --port 80:8080 --check none --vip ${VIP[0]} --vip ${VIP[1]}`

/** Each line of its input is a statement. */
const STATEMENTS = `import socket, struct, sys
def dial(address, port, own=0, seconds=5):
    flow = socket.socket()
    flow.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    flow.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    flow.settimeout(seconds)
    flow.bind(("", own))
    flow.connect((address, port))
    return flow
def talk(flow): flow.send(b"?"); return flow.recv(99).split()[0].decode()
for number, line in enumerate(sys.stdin):
    result = None
    try: exec(line)
    except OSError as error: result = type(error).__name__
    print(f"{number}={result};", flush=True)`

/**
 * Until its input ends: a message on an open connection and on a new one to each allowed port, and a SYN to the refused
 * one. Prints the rounds, the segments that its kernel had to repeat, and the refused connections that passed.
 */
const TRAFFIC = `import select, socket, sys
allowed, refused = [(address, int(port)) for address, port in (each.split() for each in sys.argv[2:])], (sys.argv[1], 23)
def talk(flow): flow.send(b"?"); assert flow.recv(99)
def repeated():
    names, values = [line.split() for line in open("/proc/net/netstat") if line.startswith("TcpExt")]
    return int(dict(zip(names, values))["TCPTimeouts"])
flows, rounds, leaks, lost = [socket.create_connection(each, 20) for each in allowed], 0, 0, repeated()
while not select.select([sys.stdin], [], [], 0)[0]:
    for flow in flows: talk(flow)
    for each in allowed:
        with socket.create_connection(each, 20) as flow: talk(flow)
    with socket.socket() as flow:
        flow.settimeout(0.005)
        leaks += flow.connect_ex(refused) in (0, 111)
    rounds += 1
    if rounds == 1: print("sending", flush=True)
print(rounds, repeated() - lost, leaks)`

describeAsRoot("the fast path", () => {
  let cluster: TestCluster
  let server: TestNode
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "n1", "n2"] })
    ;[server, one, two] = cluster.nodes as [TestNode, TestNode, TestNode]
  })
  afterEach(async () => {
    for (const node of [one, two]) {
      const isOther = node.program[0] !== ovlCommand()[0]
      node.program = ovlCommand()
      if (!node.daemon || isOther) await node.resume()
      for (const name of node.ovl("ps -q").split("\n")) if (name) node.ovl(`rm -f ${name}`)
    }
    server.ovl("network rm --force red")
  })
  afterAll(() => cluster.close())

  /** `web` and `near` on n1, `far` on n2. */
  async function setUp(options = "", ...commands: string[]) {
    server.ovl(`network create red --internal --subnet 10.65.10.0/24 --subnet fd00:65::/64 ${options}`.trim())
    const start = (node: TestNode, name: string, [ip, ip6]: string[]) =>
      ServicePeer.run(node, name, `--network red --ip ${ip} --ip6 ${ip6}`, [8080, 8081, 22, 50_051])
    const web = await start(one, "web", WEB)
    await start(one, "near", NEAR)
    await start(two, "far", FAR)
    for (const command of commands) server.ovl(command)
    await hasFastPath([one, two], "red")
    const netns = one.hidden("red")
    const bridged = (traffic: () => Promise<unknown>) => bridgedFrames([one, two], netns, traffic)
    return { web, netns, bridged }
  }

  /** Returns a function that runs a statement of Python in the workload, and returns its `result` or its error. */
  function scripted(node: TestNode, workload: string): (statement: string) => Promise<string> {
    const program = node.machine.start(["ip", "netns", "exec", `ovl-${workload}`, "python3", "-Sc", STATEMENTS])
    let count = 0
    return async (statement) => {
      const answer = new RegExp(`^${count++}=(.*);$`, "m")
      program.write(`${statement}\n`)
      await program.waitForOutput(answer)
      return answer.exec(program.stdout)![1]!
    }
  }

  const restart = async (signal: NodeJS.Signals = "SIGTERM") => {
    for (const node of [one, two]) await node.stop(signal)
    for (const node of [one, two]) await node.resume()
    await hasFastPath([one, two], "red")
  }
  const entries = (node: TestNode, netns: string) =>
    inNetns(node, netns, "cat /proc/net/nf_conntrack").match(/ tcp /g)?.length ?? 0

  test("passes no frame with another source or a VLAN tag", async () => {
    await setUp("", SERVICE)
    const macOf = (name: string) => server.endpoint(name).mac
    const sender = scripted(one, "web")
    await sender(`raw = socket.socket(socket.AF_PACKET, socket.SOCK_RAW); raw.bind(("eth0", 0))`)
    for (const [node, name, to] of [[one, "near", NEAR] as const, [two, "far", FAR] as const]) {
      const receiver = scripted(node, name)
      await receiver(`tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0x0300); tap.bind(("eth0", 3))`)
      const own = { from: macOf("web"), to: macOf(name) }
      const forged = { ...own, from: "02:42:0a:41:0a:09" }
      const datagram = (family: 0 | 1, from: string[], text: string) =>
        [ipv4, ipv6][family]!(from[family]!, to[family], 17, udp(9, text))
      const frames = ([0, 1] as const).flatMap((family) => {
        const type = [0x0800, 0x86dd][family]!
        return [
          ethernet(own, type, datagram(family, at(9), "<address>")),
          ethernet(forged, type, datagram(family, WEB, "<mac>")),
          tagged(own, type, datagram(family, WEB, "<tag>")),
          ethernet(own, type, datagram(family, WEB, `<own${family}>`)),
        ]
      })
      await sender(`[raw.send(bytes.fromhex(each)) for each in ${JSON.stringify(frames.map((each) => each.toHex()))}]`)
      const read = `import re; tap.settimeout(0.5); got = []\\ntry:\\n  while True: got += re.findall(rb'<[a-z0-9]{3,}>', tap.recv(2000))\\nexcept TimeoutError: result = b' '.join(sorted(set(got))).decode()`
      expect(await receiver(`exec("${read}")`)).toBe("<own0> <own1>")
    }
  })

  test("leaves fragments to the bridge, and follows endpoints that come and go", async () => {
    const { web, bridged } = await setUp("", SERVICE)
    const datagrams = targetsOf([...NEAR, ...FAR], 22).filter(([, , protocol]) => protocol === "udp")
    for (const target of datagrams) expect((await web.ask(target, 1, 5_000))[0]).toMatch(/^(near|far) /)
    two.ovl("rm -f far")
    await ServicePeer.run(one, "moved", `--network red --ip ${FAR[0]} --ip6 ${FAR[1]}`, [22])
    one.ovl("rm -f near")
    await ServicePeer.run(two, "away", `--network red --ip ${NEAR[0]} --ip6 ${NEAR[1]}`, [22])
    await hasFastPath([one, two], "red")
    const exchange = await web.open(tcp([...FAR, ...NEAR], 22))
    expect(await bridged(async () => expect(await exchange()).toEqual(["moved", "moved", "away", "away"]))).toEqual([
      0, 0,
    ])
  })

  test("delivers packets whose checksum the kernel has verified itself", async () => {
    const { web } = await setUp("", SERVICE)
    const setOffload = (state: string) => {
      for (const { machine } of [one, two])
        expect(machine.run([process.execPath, CHECKSUMS, "eth0", state]).trim()).toBe(state)
    }
    setOffload("off")
    try {
      // The kernel verifies up to 76 bytes in another way.
      for (const target of targetsOf(FAR, 22))
        expect(await web.ask(target, 1, 1_000), target.join()).toEqual([expect.stringMatching(/^far /)])
    } finally {
      setOffload("on")
    }
  })

  test("keeps a connection to a former target through a restart, and takes that port when it has ended", async () => {
    const { web, netns, bridged } = await setUp("", SERVICE)
    const client = scripted(one, "web")
    await client(`flow = dial("${VIP[0]}", 80)`)
    server.ovl("service update api --port 80:8081")
    await until(
      () => inNetns(one, netns, "nft list map inet ovl ports4").includes(": 8081"),
      "the new target is in force",
    )
    await restart("SIGKILL")
    expect(await client("result = talk(flow)")).toBe("far")
    await client("flow.close()")
    const direct = await web.open(tcp([FAR[0]], 8080))
    expect((await bridged(direct))[0]).toBeGreaterThan(0)
    const isRemoved = () => !inNetns(one, netns, "nft list set netdev ovl targets").includes("8080")
    await until(isRemoved, "the former target is removed", 3 * SWEEP_DELAY_MS)
    expect(await bridged(direct)).toEqual([0, 0])
  })

  test("gives way to the table of another program, and comes back", async () => {
    const { web, netns } = await setUp("", SERVICE)
    const table = "table bridge mine { chain f { type filter hook forward priority 0; tcp dport 22 drop; }; }"
    one.machine.run(["ip", "netns", "exec", netns, "nft", table])
    await until(() => forwardingOf(one, "red")?.via === "bridge")
    expect(one.ovl("status")).toMatch(/^frames +by the bridge, which is slower: red \(the table bridge mine must/m)
    expect(await web.briefly(() => web.ask([NEAR[0], 22, "tcp"]))).toEqual(["timeout"])
    inNetns(one, netns, "nft delete table bridge mine")
    await hasFastPath([one], "red")
    expect(one.status()).toMatchObject({ health: "ok", kernel: { repairs: 0 } })
  })

  test.each(["ip link del veth2", "ip link del vxlan1", "nft flush ruleset", "nft delete table inet ovl_handover"])(
    "works again after `%s`, and a removed rule still resets",
    async (damage) => {
      const { web, netns, bridged } = await setUp("--closed", "rule add red --from web --to far --port 22")
      await web.ask([FAR[0], 22, "tcp"], 2)
      const { repairs } = one.status().kernel
      inNetns(one, netns, damage)
      await until(() => one.status().kernel.repairs > repairs && forwardingOf(one, "red")?.via === "shortcut")
      await web.ask([FAR[0], 22, "tcp"])
      const exchange = await web.open(tcp([FAR[0]], 22))
      expect(await bridged(async () => expect(await exchange()).toEqual(["far"]))).toEqual([0, 0])
      server.ovl(`rule rm ${server.ovl("rule ls -q")}`)
      expect(await web.briefly(exchange)).toEqual(["ECONNRESET"])
    },
  )

  test("ends with its namespace, also if another program removes that", async () => {
    const { web, netns, bridged } = await setUp("", SERVICE)
    const { repairs } = one.status().kernel
    one.machine.run(`ip netns del ${netns}`)
    await until(() => one.status().kernel.repairs > repairs && forwardingOf(one, "red")?.via === "shortcut")
    const exchange = await web.open(tcp(FAR, 22))
    expect(await bridged(async () => expect(await exchange()).toEqual(["far", "far"]))).toEqual([0, 0])
  })

  test("resets a silent connection whose rule was removed while the daemons were dead", async () => {
    const { web, bridged } = await setUp("--closed", "rule add red --from web --to any --port 22")
    const targets = tcp([...NEAR, ...FAR], 22)
    for (const target of targets) await web.ask(target)
    let exchange = async () => [""]
    expect(await bridged(async () => (exchange = await web.open(targets)))).toEqual([0, 0])
    for (const node of [one, two]) await node.stop("SIGKILL")
    server.try(`rule rm ${server.ovl("rule ls -q")}`)
    await restart()
    expect(await web.briefly(exchange)).toEqual(Array(4).fill("ECONNRESET"))
  })

  test("takes an open connection again after each narrowing, and leaves no entry of it in conntrack", async () => {
    const { web, netns, bridged } = await setUp("--closed", "rule add red --from web --to far --port 22")
    const exchange = await web.open(tcp(FAR, 22))
    for (let round = 0; round < 3; round++) {
      server.ovl(`rule rm ${server.json<{ id: string }>("rule add red --from near --to far").id}`)
      expect(await bridged(exchange)).not.toContain(0)
      await exchange()
      expect(await bridged(async () => expect(await exchange()).toEqual(["far", "far"]))).toEqual([0, 0])
    }
    // It stays in the bridge, and only its entry tells the client from the server.
    await scripted(one, "web")(`flow = dial("${FAR[0]}", 22, 1000)`)
    expect(entries(one, netns)).toBeGreaterThan(1)
    const isSwept = () => entries(one, netns) <= 1 && entries(two, netns) <= 1
    await until(isSwept, "the entries are gone", 2 * SWEEP_DELAY_MS)
    for (const node of [one, two]) expect(inNetns(node, netns, "cat /proc/net/nf_conntrack")).toContain("sport=1000 ")
    expect(flowsOf(server, "red").lines).toEqual(["web far 22/tcp allowed 3"])
  })

  test("counts each connection once: from one port, with a repeated SYN, and across a restart", async () => {
    const { bridged } = await setUp("--closed", "rule add red --from web --to far --port 22-23")
    const client = scripted(one, "web")
    const call = (count: number) => client(`for _ in range(${count}): dial("${FAR[0]}", 22, 40000).close()`)
    await call(1)
    expect(await bridged(() => call(20))).toEqual([0, 0])
    inNetns(two, "ovl-far", "iptables -A INPUT -p tcp --syn -j DROP")
    expect(await client(`dial("${FAR[0]}", 22, 0, 2.5)`)).toBe("TimeoutError")
    inNetns(two, "ovl-far", "iptables -F INPUT")
    await restart()
    await client(`for _ in range(30): dial("${FAR[0]}", 22).close()`)
    expect(flowsOf(server, "red")).toMatchObject({ complete: true, lines: ["web far 22/tcp allowed 52"] })
  })

  test("does not count an open connection again when it returns to the bridge, but notes its segment", async () => {
    const { web, bridged } = await setUp("--closed", "rule add red --from web --to any --port 22")
    const targets = tcp([...NEAR, ...FAR], 22)
    for (const target of targets) await web.ask(target)
    const client = scripted(one, "web")
    let exchange = async () => [""]
    expect(await bridged(async () => (exchange = await web.open(targets)))).toEqual([0, 0])
    await client(`flow = dial("${FAR[0]}", 22)`)
    server.ovl(`rule rm ${server.json<{ id: string }>("rule add red --from near --to far").id}`)
    const lastOfFar = () => flowsOf(server, "red").flows.find(({ to }) => to === "far")!.last
    const before = lastOfFar()
    // The server does not read urgent data, so the client sends a single segment.
    await client(`flow.send(b"?", socket.MSG_OOB)`)
    expect(Date.parse(lastOfFar())).toBeGreaterThan(Date.parse(before))
    expect(await exchange()).toEqual(["near", "near", "far", "far"])
    expect(flowsOf(server, "red").lines.sort()).toEqual(["web far 22/tcp allowed 5", "web near 22/tcp allowed 4"])
  })

  test("lists the flow of an address's next owner after the daemon was killed", async () => {
    await setUp("--closed", "rule add red --from any --to far --port 22")
    await scripted(one, "near")(`talk(dial("${FAR[0]}", 22))`)
    one.ovl("rm -f near")
    const saved = `${one.dataDir}/flows/${server.network("red").id}.json`
    await until(() => readFileSync(saved, "utf8").includes('"rows":[{'), "the former owner's flow is saved")
    const next = await ServicePeer.run(one, "next", `--network red --ip ${NEAR[0]}`, [])
    await next.ask([FAR[0], 22, "tcp"])
    await restart("SIGKILL")
    expect(flowsOf(server, "red").lines.sort()).toEqual(["near far 22/tcp allowed 1", "next far 22/tcp allowed 1"])
  })

  test("learns nothing from the replies to a client with a low port", async () => {
    await setUp("--closed", "rule add red --from web --to any --port 50051")
    const client = scripted(one, "web")
    for (const [node, name, to] of [[one, "near", NEAR] as const, [two, "far", FAR] as const]) {
      expect(await client(`flow = dial("${to[0]}", 50051, 1000); talk(flow); result = talk(flow)`)).toBe(name)
      expect(await scripted(node, name)(`dial("${WEB[0]}", 1000, 0, 0.3)`)).toBe("TimeoutError")
    }
  })

  test("learns nothing from a connection that only stays because it was open", async () => {
    const direct = "service create api --network red --select near --port 80:8080 --check none"
    const { bridged } = await setUp("--closed", direct, "rule add red --from web --to api --port 80")
    const client = scripted(one, "web")
    await client(`flow = dial("${NEAR[0]}", 8080); talk(flow)`)
    server.ovl("service update api --port 80:8081")
    const isRefused = async () => (await client(`dial("${NEAR[0]}", 8080, 0, 0.3).close()`)) === "TimeoutError"
    await eventually("the former target is closed", isRefused, WAIT_TIMEOUT_MS)
    // No entry is translated, so the port is no target of the new fast path.
    await restart()
    const talk = async () => expect(await client("talk(flow); result = talk(flow)")).toBe("near")
    for (let round = 0; round < 2; round++) expect((await bridged(talk))[0]).toBeGreaterThan(0)
    expect(await isRefused()).toBe(true)
  })

  test("nft lists its tables, and loads the one that outlasts the daemon", async () => {
    const { web, netns } = await setUp("--closed", SERVICE, "rule add red --from web --to far --port 22")
    await web.ask([FAR[0], 22, "tcp"], 2)
    const listed = inNetns(one, netns, "nft list table netdev ovl")
    expect(listed).toContain(`${WEB[0]} . ${FAR[0]} . tcp . 22`)
    expect(listed).toContain(`${server.endpoint("near").mac} . ${NEAR[0]} : "veth3"`)
    expect(JSON.parse(inNetns(one, netns, "nft -j list ruleset")).nftables.length).toBeGreaterThan(0)
    await one.stop()
    expect(inNetns(one, netns, "nft list tables")).not.toContain("netdev")
    const input = `delete table inet ovl_handover\n${inNetns(one, netns, "nft list table inet ovl_handover")}`
    one.machine.run(`ip netns exec ${netns} nft -f -`, { input })
  })

  for (const signal of ["SIGTERM", "SIGKILL"] as const)
    testUnless("missing" in release ? release.missing : null)(
      `the way to ${LAST_RELEASE} and back by ${signal} loses no segment and opens nothing`,
      async () => {
        const rules = ["--to any --port 22", "--to api --port 80"].map((each) => `rule add red --from web ${each}`)
        const { web } = await setUp("--closed", SERVICE, ...rules)
        const allowed = [...[...NEAR, ...FAR].map((ip) => `${ip} 22`), ...VIP.map((ip) => `${ip} 80`)]
        const traffic = one.machine.start([
          "ip",
          "netns",
          "exec",
          "ovl-web",
          "python3",
          "-Sc",
          TRAFFIC,
          FAR[0],
          ...allowed,
        ])
        await traffic.waitForOutput("sending")
        const older = ["path" in release ? release.path : ""]
        for (const program of [older, ovlCommand(), older])
          for (const node of [one, two]) {
            await node.stop(signal)
            node.program = program
            await node.resume()
            await until(() => node.status().health === "ok")
          }
        traffic.closeInput()
        const { stdout, stderr } = await traffic.ended
        const [rounds, ...faults] = stdout.trim().split("\n").at(-1)!.split(" ").map(Number)
        expect([stderr, rounds! > 10, ...faults]).toEqual(["", true, 0, 0])
        server.ovl(`rule rm ${server.ovl("rule ls -q").replaceAll("\n", " ")}`)
        expect(await web.briefly(() => web.ask([FAR[0], 22, "tcp"]))).toEqual(["timeout"])
      },
    )
})
