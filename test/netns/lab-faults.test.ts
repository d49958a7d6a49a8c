/** Delay, loss, rate and partitions in one lab. On a kernel without netem, this is the test of the delay process. */
import { afterAll, afterEach, beforeAll, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import type { LabView } from "../../src/lab/list.ts"
import type { TraceView } from "../../src/model/diagnostics/trace.ts"
import { ovlCommand } from "../support/cluster.ts"
import { TestHost } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { eventually, WAIT_TIMEOUT_MS } from "../support/wait.ts"
import { done, LabCommands } from "./lab-commands.ts"

const FILE = "/var/lib/faults.yaml"
const LAB = `name: faults
nodes: { n1: , n2: }
networks:
  red: { subnet: 10.1.0.0/24, multicast: true }
  blue: { subnet: 10.2.0.0/24 }
  wire: { subnet: none }
workloads:
  a: { node: n1, networks: [red, blue], ip: 10.1.0.10 }
  b: { node: n2, networks: [red, blue], ip: 10.1.0.11 }
  c: { node: n2, network: red, ip: 10.1.0.12 }
  left: { node: n1, network: wire }
  right: { node: n2, network: wire }
underlay:
  links:
    - { between: [left, right], delay: 30ms }
expect:
  - a reaches c
`
const NODES: Record<string, string> = { a: "n1", b: "n2", c: "n2", left: "n1", right: "n2", third: "n2" }
const A = "10.1.0.10"
const B = "10.1.0.11"
const C = "10.1.0.12"
const OF_FILE = "link left right: in force"

let machine: LabCommands
let before: string[]

async function lab(line: string): Promise<void> {
  expect(done(await machine.ovl("lab", ...line.split(" ")))).toBe("done")
}

/** Without ovl, which would take longer than the command. */
async function inside(workload: string, script: string): Promise<string> {
  const host = `--mount=/run/ovl-lab/faults/ns/${NODES[workload]}.mnt`
  return (await machine.run(["nsenter", host, "nsenter", `--net=/run/netns/ovl-${workload}`, "sh", "-c", script]))
    .stdout
}

async function roundTrips(from: string, to: string, options = "-c2 -i0.01 -W5"): Promise<number[]> {
  return [...(await inside(from, `ping ${options} ${to}`)).matchAll(/time=([\d.]+)/g)].map(([, ms]) => Number(ms))
}

async function expectDelay(from: string, to: string, ms: number): Promise<void> {
  const times = await roundTrips(from, to)
  expect(times).toHaveLength(2)
  expect(Math.min(...times)).toBeGreaterThanOrEqual(ms)
}

const reaches = async (from: string, to: string) => (await roundTrips(from, to, "-c1 -W5")).length === 1
const isSilent = async (from: string, to: string) => (await roundTrips(from, to, "-c1 -W0.2")).length === 0

async function echoesReceived(workload: string): Promise<number> {
  return Number(
    await inside(
      workload,
      "awk '/^IcmpMsg|^Icmp: I/ { for (i = 1; i <= NF; i++) if ($i == \"InEchos\") at = i } /^Icmp: [0-9]/ { print $at }' /proc/net/snmp",
    ),
  )
}

async function listed(): Promise<string[]> {
  const [{ faults }] = JSON.parse((await machine.ovl("lab", "ls", "--json")).stdout) as [LabView]
  return faults.map(({ kind, groups, problem }) => `${kind} ${groups.join(" ")}: ${problem ?? "in force"}`)
}

async function delayProcesses(): Promise<string[]> {
  return (await machine.run(["pgrep", "-f", "ovl __relay"])).stdout.split("\n").filter(Boolean)
}

async function trace(from: string, to: string): Promise<TraceView> {
  return JSON.parse((await machine.on(NODES[from]!, `ovl trace ${from} ${to} --json`)).stdout)
}

describeAsRoot("faults in a lab", () => {
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
    writeFileSync(machine.host.file(FILE), LAB)
    before = await machine.inventory()
    await lab(`up -q ${FILE}`)
  })
  afterEach(() => machine.ovl("lab", "heal"))
  afterAll(() => machine.host.close())

  test("the file's delay holds on a network without a subnet, also for frames with another source address", async () => {
    await inside("left", "ip link add inner link eth0 up type macvlan; ip addr add 10.9.0.0/31 dev inner")
    await inside("right", "ip addr add 10.9.0.1/31 dev eth0")
    await expectDelay("left", "10.9.0.1", 60)
    await inside("left", "ip link del inner")
    await inside("right", "ip addr flush dev eth0")
    expect(await listed()).toEqual([OF_FILE])
  })

  test("a delay between workloads holds on each shared network, keeps the order, and shows in a trace", async () => {
    await lab("link set a b --delay 20ms")
    await expectDelay("a", B, 40)
    await expectDelay("b", "10.2.0.2", 40)
    const numbers = (await inside("a", `ping -c50 -l50 ${B}`)).match(/(?<=icmp_seq=)\d+/g)!.map(Number)
    expect(numbers).toEqual(Array.from({ length: 50 }, (_, at) => at + 1))
    const delayed = await trace("a", "b")
    const other = await trace("a", "c")
    expect(delayed.warnings).toMatchObject([
      { code: "lab_fault", detail: expect.stringContaining("a and b: delay 20ms") },
    ])
    expect([delayed.ok, other.warnings]).toEqual([true, []])
  })

  test("other pairs are not affected, one way leaves the other, and 0 removes", async () => {
    await lab("link set a b --delay 60s")
    await lab("link set b c --delay 60s --one-way")
    expect([await reaches("a", C), await isSilent("a", B), await isSilent("b", C)]).toEqual([true, true, true])
    await lab("link set a b --delay 0 --one-way")
    expect(await listed()).toEqual([OF_FILE, "link b a: in force", "link b c: in force"])
    await inside("a", `ip neigh replace ${B} lladdr 02:42:0a:01:00:0b dev eth0 nud stale`)
    const echoes = await echoesReceived("b")
    expect([await isSilent("a", B), await echoesReceived("b")]).toEqual([true, echoes + 1])
    await lab("link set b a --delay 0")
    expect(await reaches("a", B)).toBe(true)
  })

  test("a loss takes its share of the packets", async () => {
    await reaches("a", B)
    await lab("link set a b --loss 30% --one-way")
    const answered = (await roundTrips("a", B, "-c500 -l100 -i0.001 -W0.3")).length
    // Seven standard deviations.
    expect(Math.abs(answered - 350)).toBeLessThan(72)
  })

  test("TCP carries its data through delay and rate between nodes, in frames of the wire's size", async () => {
    await lab("link set n1 n2 --delay 1ms --rate 40mbit")
    const receiver = inside("b", "busybox nc -l -p 9000 < /dev/zero | head -c 1000000 | wc -c")
    await eventually("the listener", async () => (await inside("b", "ss -Hlt")) !== "", WAIT_TIMEOUT_MS)
    const start = performance.now()
    await inside("a", `head -c 1000000 /dev/urandom | timeout 20 busybox nc ${B} 9000 > /dev/null`)
    expect(await receiver).toBe("1000000\n")
    // 200 ms, less the burst.
    expect(performance.now() - start).toBeGreaterThan(180)
    const show = ["nsenter", "--net=/run/ovl-lab/faults/ns/underlay.net", "ip", "-j", "-s", "link"]
    const links = JSON.parse((await machine.run(show)).stdout) as {
      ifname: string
      stats64: { rx: { packets: number } }
    }[]
    const frames = links.filter(({ ifname }) => ifname.startsWith("fault+")).map(({ stats64 }) => stats64.rx.packets)
    expect(Math.min(...frames)).toBeGreaterThan(1_000_000 / 1_450)
  })

  test("a rate alone needs no delay process", async () => {
    await eventually(
      "earlier delay processes have ended",
      async () => (await delayProcesses()).length <= 1,
      WAIT_TIMEOUT_MS,
    )
    const running = await delayProcesses()
    await lab("link set b c --rate 1mbit")
    // 60 kB, less a burst of 16 kB.
    expect((await roundTrips("b", C, "-c1 -W5 -s 20000"))[0]).toBeGreaterThan(25)
    expect(await delayProcesses()).toEqual(running)
  })

  test("a partition of workloads stops broadcasts too, and trace and verify name it", async () => {
    await lab("partition a b")
    const atB = await echoesReceived("b")
    const atC = await echoesReceived("c")
    await inside("a", "ping -b -c1 -W0.2 10.1.0.255")
    expect([await echoesReceived("b"), await echoesReceived("c")]).toEqual([atB, atC + 1])
    expect([await isSilent("b", "10.2.0.2"), await reaches("c", A), await reaches("c", B)]).toEqual([true, true, true])
    expect((await trace("a", "b")).hops.at(-1)).toMatchObject({
      code: "lab_fault",
      detail: "lost by a fault of the lab: a | b: partition",
    })
    expect((await machine.ovl("lab", "link", "up", "a", "b")).status).toBe(4)
    await lab("link set a c --loss 5% --delay 300ms")
    expect(await machine.failures()).toEqual([])
  })

  test("after a partition of nodes the first packet arrives, although ARP had failed", async () => {
    await lab("partition n1 n2,outside")
    await inside("a", "ip neigh flush all; sysctl -w net.ipv4.neigh.eth0.retrans_time_ms=60000")
    expect([await isSilent("a", B), await reaches("b", C)]).toEqual([true, true])
    expect(await machine.failures()).toEqual([
      "a reaches c: a to 10.1.0.12: no reply: at eth0 on n1: lost by a fault of the lab: n1 | n2,outside: partition (ovl lab heal)",
    ])
    await lab("heal")
    expect([await reaches("a", B), await listed()]).toEqual([true, [OF_FILE]])
    expect(await machine.failures()).toEqual([])
  })

  test("heal restores a fault of the file, and ends link down", async () => {
    await lab("link set right left --delay 0")
    await lab("link down b c")
    expect([await listed(), await isSilent("b", C)]).toEqual([["down b c: in force"], true])
    await lab("heal")
    expect([await listed(), await reaches("b", C)]).toEqual([[OF_FILE], true])
  })

  test.each([
    ["link set a n2 --delay 1ms", 2, "n2 is a host and a is a workload: name only hosts or only workloads"],
    ["link set a left --loss 1%", 2, "a and left: no network is shared, so no frame passes directly between them"],
    ["partition a,b b,c", 2, "b is named twice: it can be in one group only"],
    ["link set a nobody --rate 1Gbit", 3, "lab faults has no host or running workload nobody"],
  ])("%s is refused", async (line, status, message) => {
    const result = await machine.ovl("lab", ...line.split(" "))
    expect([result.status, result.stderr.split("\n")[0]]).toEqual([status, `ovl: ${message}`])
  })

  test("a workload that is run again by hand has its faults from its first packet, and no other inherits them", async () => {
    await lab("partition a c")
    await lab("link set b c --delay 20ms")
    await machine.on("n2", "ovl rm --force c")
    expect(await listed()).toEqual([OF_FILE, "partition a c: c does not run", "link b c: c does not run"])
    const run = async (options: string, pings: string) =>
      (await machine.on("n2", `ovl run --network red ${options} -- sh -c '${pings}'`)).stdout
    expect(await run(`--name other --ip ${C}`, `ping -c1 -W5 ${A}`)).toContain(" 1 received")
    const output = await run("--name c --ip 10.1.0.99", `ping -c1 -W5 ${B}; ping -c1 -W0.2 ${A}`)
    expect(output).toMatch(/ 1 received.* 0 received/s)
    expect(Number(/time=([\d.]+)/.exec(output)![1])).toBeGreaterThanOrEqual(40)
    await lab(`up -q ${FILE}`)
    await expectDelay("c", B, 40)
  })

  test("a cut on a network without a subnet stops frames with any source address, or warns", async () => {
    await machine.on("n2", "ovl run -d --name third --network wire")
    await inside("left", "ip link add inner link eth0 up type macvlan; ip addr add 10.9.0.1/24 dev inner")
    await inside("right", "ip addr add 10.9.0.2/24 dev eth0")
    await inside("third", "ip addr add 10.9.0.3/24 dev eth0; ip link add inner link eth0 up type macvlan")
    await inside("third", "ip addr add 10.9.0.4/24 dev inner")
    const broadcastsArrived = async () => {
      const echoes = await echoesReceived("left")
      await inside("third", "ping -b -c1 -W0.2 -I inner 10.9.0.255")
      return (await echoesReceived("left")) - echoes
    }
    expect(await broadcastsArrived()).toBeGreaterThan(0)
    expect((await machine.ovl("lab", "partition", "left", "third")).stderr).not.toContain("warning")
    expect([await broadcastsArrived(), await reaches("left", "10.9.0.2")]).toEqual([0, true])
    await machine.on("n1", "ovl run -d --name fourth --network wire")
    expect((await machine.ovl("lab", "partition", "left", "third")).stderr).toContain(
      "can still pass from: left, third",
    )
    await machine.on("n1", "ovl rm --force fourth")
    await machine.on("n2", "ovl rm --force third")
  })

  test("workloads stay apart while up starts a daemon or replaces a workload behind a cut", async () => {
    await lab("partition n1 n2")
    await inside("a", `ip neigh replace ${B} lladdr 02:42:0a:01:00:0b dev eth0 nud permanent`)
    const echoes = await echoesReceived("b")
    const pings = inside("a", `echo $$ > /run/ping.pid; exec ping -q -i0.01 ${B}`)
    const up = async () => {
      const result = await machine.ovl("lab", "up", FILE)
      expect(done(result)).toBe("done")
      return result.stderr
    }
    await machine.killDaemon("n2")
    const afterRestart = await up()
    expect(done(await machine.on("n2", "ovl rm --force c"))).toBe("done")
    const afterChange = await up()
    await inside("a", `kill -INT $(cat /run/ping.pid); ip neigh del ${B} dev eth0`)
    expect([await pings, await echoesReceived("b")]).toEqual([expect.stringContaining(" 0 received"), echoes])
    expect(afterRestart).not.toContain("own traffic")
    expect(afterChange).toContain("ovl's own traffic has passed the faults between nodes")
    expect([await listed(), await reaches("c", B)]).toEqual([[OF_FILE, "partition n1 n2: in force"], true])
  })

  test("up changes the cluster through a long delay, and says that it ends link down", async () => {
    await lab("link set n1 n2 --delay 60s")
    await lab("link down a b")
    await machine.on("n2", "ovl rm --force c")
    expect((await machine.ovl("lab", "up", FILE)).stderr).toContain("a and b: down: has ended")
    expect([await listed(), await isSilent("a", C)]).toEqual([[OF_FILE, "link n1 n2: in force"], true])
  })

  test("a command that is killed leaves no fault that is not listed", async () => {
    const isInKernel = "nsenter --net=/run/ovl-lab/faults/ns/underlay.net nft list tables | grep -q ovl-lab"
    // A pipe in the place of the new list stops the command where it saves.
    const list = "/var/lib/ovl-lab/faults/.faults.json"
    const withPipe = ["sh", "-c", `mkfifo ${list}.$$.new && exec "$@"`, "sh", ...ovlCommand()]
    await machine.run(["timeout", "-s", "KILL", "1", ...withPipe, "lab", "partition", "n1", "n2"])
    await machine.run(["sh", "-c", `rm ${list}.*.new`])
    expect([(await machine.run(["sh", "-c", isInKernel])).status, await listed()]).toEqual([1, [OF_FILE]])
  })

  test("without daemons ls and the dry run tell of lost devices; up restores them, and the daemons repair nothing", async () => {
    await lab("link set a b --delay 20ms")
    for (const node of ["n1", "n2"]) await machine.killDaemon(node)
    await lab("link set b c --delay 10ms")
    await machine.on(
      "n1",
      `for ns in $(ls /run/netns | grep ^1-); do
        ip -n $ns -br link | grep -o '^fault+[a-z0-9]*' | xargs -rn1 ip -n $ns link del; done`,
    )
    const lost = "its delay process has ended, and all frames are lost"
    expect(await listed()).toEqual([`link left right: ${lost}`, `link a b: ${lost}`, "link b c: in force"])
    const plan = await machine.ovl("lab", "up", FILE, "--dry-run")
    expect(plan.stdout).toContain("# Faults\novl lab link set --name faults left right --delay 30ms\n")
    await lab(`up -q ${FILE}`)
    expect(await listed()).toEqual([OF_FILE, "link a b: in force", "link b c: in force"])
    await expectDelay("a", B, 40)
    expect(JSON.parse((await machine.on("n2", "ovl status --json")).stdout).kernel).toMatchObject({ repairs: 0 })
    expect((await machine.on("n2", "ovl network inspect red --kernel")).stdout).toMatch(/^(?!.*fault\+).*vxlan1/s)
  })

  test("a killed delay process is replaced, and down leaves nothing", async () => {
    await lab("link set n1 n2 --delay 10ms")
    const killed = await delayProcesses()
    const isNew = (pid: string) => !killed.includes(pid)
    await machine.run(["kill", "-9", ...killed])
    await eventually("a new delay process", async () => (await delayProcesses()).some(isNew), WAIT_TIMEOUT_MS)
    const areInForce = async () => (await listed()).every((each) => each.endsWith(": in force"))
    await eventually("its filters", areInForce, WAIT_TIMEOUT_MS)
    await expectDelay("a", B, 20)
    await lab("down")
    expect(await machine.inventory()).toEqual(before)
  })
})
