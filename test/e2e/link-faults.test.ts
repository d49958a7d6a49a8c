/** Faults on single links, without a carrier, and with a duration. */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { faultText } from "../../src/lab/faults/fault.ts"
import type { LabView } from "../../src/lab/list.ts"
import type { StatusView } from "../../src/model/nodes/node.ts"
import { releasedProgram } from "../compat/released.ts"
import { done, LabCommands } from "../netns/lab-commands.ts"
import { ROOT } from "../support/environment.ts"
import { TestHost } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { becomesTrue, WAIT_TIMEOUT_MS } from "../support/wait.ts"

setDefaultTimeout(180_000)

const FILE = "/var/lib/links.yaml"
const LAB = `name: links
nodes: { n1: , n2: }
networks:
  red: { subnet: 10.1.0.0/24 }
  blue: { subnet: 10.2.0.0/24 }
workloads:
  a: { node: n1, networks: { red: { ip: 10.1.0.10 }, blue: { ip: 10.2.0.10 } } }
  b: { node: n2, networks: { red: { ip: 10.1.0.11 }, blue: { ip: 10.2.0.11 } } }
  c: { node: n1, network: red, ip: 10.1.0.12 }
`
const NODES: Record<string, string> = { a: "n1", b: "n2", c: "n1" }
const B_RED = "10.1.0.11"
const B_BLUE = "10.2.0.11"
const C = "10.1.0.12"
const D = "10.1.0.13"

let machine: LabCommands

const tryLab = (line: string) => machine.ovl("lab", ...line.split(" "))

async function lab(line: string): Promise<void> {
  expect(done(await tryLab(line))).toBe("done")
}

/** Needs no daemon. */
async function inside(workload: string, script: string): Promise<string> {
  const host = `--mount=/run/ovl-lab/links/ns/${NODES[workload]}.mnt`
  const command = ["nsenter", host, "nsenter", `--net=/run/netns/ovl-${workload}`, "sh", "-c", script]
  return (await machine.run(command)).stdout
}

/** The shortest one; Infinity without an answer. */
async function roundTrip(from: string, to: string, options = "-c3 -i0.01 -W5"): Promise<number> {
  const times = (await inside(from, `ping ${options} ${to}`)).matchAll(/time=([\d.]+)/g)
  return Math.min(...times.map(([, ms]) => Number(ms)))
}

const reaches = async (from: string, to: string) => (await roundTrip(from, to, "-c1 -W5")) < Infinity
const isSilent = async (from: string, to: string) => (await roundTrip(from, to, "-c1 -W0.3")) === Infinity

/** Those that are up, and have no carrier. */
async function unplugged(): Promise<string[]> {
  const ofWorkload = async (name: string) =>
    [...(await inside(name, "ip -br link")).matchAll(/^(eth\d).*<NO-CARRIER,.*,UP>/gm)].map(([, it]) => `${name} ${it}`)
  return (await Promise.all(Object.keys(NODES).map(ofWorkload))).flat()
}

async function listed(): Promise<string[]> {
  const [{ faults }] = JSON.parse((await tryLab("ls --json")).stdout) as [LabView]
  return faults.map((fault) => `${faultText(fault)}: ${fault.problem ?? "in force"}`)
}

const status = async (node: string) => JSON.parse((await machine.on(node, "ovl status --json")).stdout) as StatusView
const timers = async () => (await machine.run(["pgrep", "-f", "ovl __fault-timer"])).stdout.split("\n").filter(Boolean)
const signalDaemons = (signal: string) =>
  machine.run(["sh", "-c", `kill -${signal} $(cut -d' ' -f1 /run/ovl-lab/links/n?.pid)`])

async function becomes(read: () => Promise<unknown>, wanted: unknown): Promise<void> {
  await becomesTrue(async () => Bun.deepEquals(await read(), wanted), WAIT_TIMEOUT_MS)
  expect(await read()).toEqual(wanted)
}

async function up(underlay = "{}"): Promise<string> {
  writeFileSync(machine.host.file(FILE), `${LAB}underlay: ${underlay}\n`)
  const result = await tryLab(`up -q ${FILE}`)
  expect([result.status, result.stderr]).toEqual([0, expect.any(String)])
  return result.stderr
}

describeAsRoot("faults on single links", () => {
  let before: string[]
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
    writeFileSync(machine.host.file(FILE), LAB)
    before = await machine.inventory()
    await up()
  })
  afterEach(() => tryLab("heal"))
  afterAll(() => machine.host.close())

  test("a cut on one network leaves the other, and only a trace on that network names it", async () => {
    await lab("link down a b --network blue")
    expect([await isSilent("a", B_BLUE), await reaches("a", B_RED), await unplugged()]).toEqual([true, true, []])
    expect((await machine.on("n1", "ovl trace a b --network blue")).stdout).toContain("lab: a and b on blue: down")
    expect((await machine.on("n1", "ovl trace a b --network red --json")).stdout).not.toContain("lab_fault")
    await lab("link up b a --network BLUE")
    await lab("partition a,c b --network red")
    expect([await reaches("a", B_BLUE), await isSilent("a", B_RED)]).toEqual([true, true])
  })

  test("an interface delays what it sends and receives, and the delays of one path add up", async () => {
    await lab("link set a red --delay 100ms")
    await lab("link set a b --network red --delay 200ms")
    expect(await roundTrip("a", B_RED)).toBeGreaterThanOrEqual(600)
    expect(await roundTrip("a", C)).toBeGreaterThanOrEqual(200)
    expect(await listed()).toEqual([
      "a and network red: delay 100ms: in force",
      "a and b on red: delay 200ms: in force",
    ])
    // A ping that is delayed by this much gets no answer.
    await lab("link set a b --network red --delay 60s")
    expect([await isSilent("a", B_RED), await reaches("a", C)]).toEqual([true, true])
    await lab("link set a red --delay 60s")
    expect([await isSilent("a", C), await reaches("a", B_BLUE), await reaches("c", B_RED)]).toEqual([true, true, true])
  })

  test("both ends lose the carrier, through repairs and restarts, until the link is up", async () => {
    await lab("link down a b --network blue --carrier")
    expect(await unplugged()).toEqual(["a eth1", "b eth1"])
    expect((await machine.on("n1", "ovl trace a b --network blue")).stdout).toContain("a and b on blue: no carrier")
    await signalDaemons("KILL")
    await lab("link down a b --network blue --carrier --duration 1h")
    await up()
    for (const line of ["restart a", "kill a", "start a"]) {
      expect(done(await machine.on("n1", `ovl ${line}`))).toBe("done")
      expect(await unplugged()).toEqual(line === "kill a" ? ["b eth1"] : ["a eth1", "b eth1"])
    }
    for (const node of ["n1", "n2"])
      expect(await status(node)).toMatchObject({ health: "ok", kernel: { inSync: true } })
    await lab("link up a b")
    expect([await unplugged(), await reaches("a", B_BLUE), await listed()]).toEqual([[], true, []])
  })

  test("one interface loses the carrier, and the others of its network go on", async () => {
    await lab("link down red a")
    expect([await unplugged(), await isSilent("a", C), await reaches("c", B_RED)]).toEqual([["a eth0"], true, true])
    expect((await machine.on("n2", "ovl trace b a")).stdout).toContain("a and network red: no carrier")
    const refused = await tryLab("link up a c")
    expect([refused.status, refused.stderr]).toEqual([4, expect.stringContaining("link up --name links a network:red")])
    await lab("link up --name links a network:red")
    expect(await reaches("a", C)).toBe(true)
  })

  test("link up does not say up while another fault holds the link down", async () => {
    const others = [
      ["a b --network blue --carrier", "a blue", "a and b on blue: no carrier"],
      ["n1 underlay", "n1 n2", "n1 and underlay: down"],
    ]
    for (const [other, ends, text] of others) {
      await lab(`link down ${other}`)
      await lab(`link down ${ends}`)
      const { status, stderr } = await tryLab(`link up ${ends}`)
      expect([status, stderr]).toEqual([0, expect.stringContaining(`another fault still applies: ${text}`)])
      expect([stderr.includes(": up"), await listed()]).toEqual([false, [`${text}: in force`]])
      await lab("heal")
    }
    await lab("link down a b --network blue --carrier")
    const refused = await tryLab("link up a blue")
    expect([refused.status, refused.stderr]).toEqual([4, expect.stringContaining("links a b --network blue")])
  })

  test("a daemon that was stopped while it held the lock of the faults blocks no command, and stays stopped", async () => {
    await lab("link set a b --delay 1ms")
    const pids = (await machine.run(["sh", "-c", "cut -d' ' -f1 /run/ovl-lab/links/n?.pid"])).stdout.trim().split("\n")
    // Stops them all at the first moment at which one of them has the lock.
    const script = `import os, re, signal, sys, time
lab = os.stat("/var/lib/ovl-lab/links")
file = "%02x:%02x:%d" % (os.major(lab.st_dev), os.minor(lab.st_dev), lab.st_ino)
held = re.compile("FLOCK.* (%s) %s " % ("|".join(sys.argv[1:]), file))
def send(number):
    for pid in sys.argv[1:]: os.kill(int(pid), number)
while True:
    while not held.search(open("/proc/locks").read()): time.sleep(0.001)
    send(signal.SIGSTOP)
    while any(") T " not in open("/proc/%s/stat" % pid).read() for pid in sys.argv[1:]): pass
    if held.search(open("/proc/locks").read()): break
    send(signal.SIGCONT)`
    try {
      expect(done(await machine.run(["python3", "-c", script, ...pids]))).toBe("done")
      await lab("link down c red")
      await becomes(async () => (await machine.run(["ps", "-o", "state=", "-p", pids.join()])).stdout, "T\nT\n")
      expect(await unplugged()).toEqual(["c eth0"])
    } finally {
      await signalDaemons("CONT")
    }
  })

  test("a restarted workload has its delay from its first packet", async () => {
    const times = async () =>
      [...(await tryLab("exec n1 ovl logs d")).stdout.matchAll(/time=([\d.]+)/g)].map(([, ms]) => Number(ms))
    await machine.on("n1", `ovl run -d --name d --network red --ip ${D} -- sh -c 'ping -c1 ${C}; exec sleep 1000'`)
    // Otherwise c probes its neighbour after 5 s, from which d would learn the address without an ARP exchange of its own.
    await inside("c", `ip neigh replace ${D} lladdr 02:42:0a:01:00:0d dev eth0 nud permanent`)
    await becomes(async () => (await times()).length, 1)
    await lab("link set c d --delay 100ms")
    for (const count of [2, 3, 4]) {
      await lab("exec n1 ovl restart d")
      await becomes(async () => (await times()).length, count)
    }
    const afterRestarts = (await times()).slice(1)
    await lab("exec n1 ovl rm --force d")
    // ARP and the echo, each in both directions. The delay guarantees this lower bound.
    expect(Math.min(...afterRestarts)).toBeGreaterThanOrEqual(400)
  })

  test("a fault ends by itself while no daemon runs, and the one that it replaced comes back", async () => {
    await lab("link set a b --delay 1ms")
    await lab("link down n1 n2 --duration 1h")
    expect((await tryLab("ls")).stdout).toMatch(/n1 and n2 .* in force, (1h|59m\d+s) left/)
    expect((await status("n1")).problems.map(({ message }) => message).join()).toMatch(/n1 and n2: down, \w+ left/)
    await lab("link up n1 n2")
    await signalDaemons("STOP")
    try {
      await lab("link set a b --loss 100% --duration 5s")
      await lab("link down c red --duration 5s")
      expect([await isSilent("a", B_BLUE), await unplugged()]).toEqual([true, ["c eth0"]])
      await becomes(unplugged, [])
      expect([await reaches("a", B_BLUE), await listed()]).toEqual([true, ["a and b: delay 1ms: in force"]])
    } finally {
      await signalDaemons("CONT")
    }
    await becomes(timers, [])
  })

  test("a daemon ends a fault whose timer was killed", async () => {
    await lab("link down n2 underlay --duration 3s")
    expect(done(await machine.run(["kill", "-9", ...(await timers())]))).toBe("done")
    await becomes(listed, [])
    await becomes(() => reaches("a", B_RED), true)
  })

  test("up keeps a partition, and says which link it restores, also with -q", async () => {
    await lab("partition a c")
    await lab("link down b blue")
    expect(await up()).toMatch(/b and network blue: no carrier: has ended.*\nhint: .*ovl lab link down --name links b/)
    expect([await listed(), await unplugged()]).toEqual([["a | c: partition: in force"], []])
  })

  test.each([
    ["link down a b --carrier", "--network blue"],
    ["link down a b --carrier --network red", "ovl lab link down a red"],
    ["link down n1 n2 --carrier", "ovl lab link down n1 underlay"],
    ["link down a c --network blue", "its networks: red"],
    ["link down n1 red", "name workloads of red"],
    ["link down a red --network blue", "leave out one of them"],
    ["link down a b --network green", "ovl network ls"],
    ["link down red blue", "name its workloads"],
    ["link set a b --delay 0 --duration 1s", "leave it out"],
    ["partition a,b b,c", "ovl lab partition a c"],
  ])("%s is refused with a remedy", async (line, hint) => {
    const { status, stderr } = await tryLab(line)
    expect([status, stderr.split("\n")[1], await listed()]).toEqual([2, expect.stringContaining(hint), []])
  })

  test("in the file; verify passes, and heal does not bring back a fault whose time is over", async () => {
    const links = [
      "{ between: [a, b], network: blue, carrier: down }",
      "{ between: [c, red], state: down }",
      "{ between: [a, b], network: red, delay: 5ms }",
      "{ between: [n1, n2], delay: 1ms, duration: 100ms }",
    ]
    await up(`{ links: [${links}] }`)
    const lasting = ["a and b on blue: no carrier", "c and network red: no carrier", "a and b on red: delay 5ms"]
    await becomes(
      listed,
      lasting.map((each) => `${each}: in force`),
    )
    await lab("heal")
    expect([await unplugged(), (await listed()).length]).toEqual([["a eth1", "b eth1", "c eth0"], 3])
    const verified = await tryLab("verify")
    expect([verified.status, verified.stdout]).toEqual([0, expect.stringContaining(" 0 failed")])
    await up()
    expect(await unplugged()).toEqual([])
  })

  test("down leaves no timer", async () => {
    await lab("partition a b --duration 1h")
    await lab("down")
    expect([await timers(), await machine.inventory()]).toEqual([[], before])
  })

  test("OSPF takes the second path without its dead timer, and returns after a restart of a router", async () => {
    const patient = `cp -r ${ROOT}/labs /var/lib/labs && sed -i 's/dead 4/dead 3600/' /var/lib/labs/ospf/bird.conf`
    expect(
      done(await machine.run(["sh", "-c", `${patient} && grep -q 'dead 3600' /var/lib/labs/ospf/bird.conf`])),
    ).toBe("done")
    await lab("up -q /var/lib/labs/ospf.yaml")
    const nextHop = async () => /via (\S+)/.exec((await tryLab("exec r1 ip route show 10.2.0.0/24")).stdout)?.[1]
    const answers = async () => (await tryLab("exec pc1 ping -c1 -W1 10.2.0.10")).status === 0
    await becomes(nextHop, "10.0.12.2")
    await lab("link down r1 r2 --carrier")
    await becomes(nextHop, "10.0.13.3")
    await becomes(answers, true)
    await lab("heal")
    await lab("exec n1 ovl restart r1")
    await becomes(nextHop, "10.0.12.2")
    await becomes(answers, true)
    await lab("down")
  })

  test("a workload with exec that a lab of 0.3.0 has started is not restarted into a stopped shell", async () => {
    const released = releasedProgram("0.3.0")
    if ("missing" in released) throw new Error(released.missing)
    // A running lab would keep the daemons of this build.
    await tryLab("down")
    writeFileSync(
      machine.host.file(FILE),
      `${LAB}  d: { node: n1, network: red, exec: [ip link], command: sleep 1000 }\n`,
    )
    expect(done(await machine.run([released.path, "lab", "up", "-q", FILE]))).toBe("done")
    await signalDaemons("KILL")
    await lab(`up -q ${FILE}`)
    const { status, stderr } = await tryLab("exec n1 ovl restart d")
    expect([status, stderr]).toEqual([4, expect.stringContaining("`ovl rm --force d`")])
    await lab("exec n1 ovl rm --force d")
    await lab(`up -q ${FILE}`)
    await lab("exec n1 ovl restart d")
    await lab("down")
  })
})
