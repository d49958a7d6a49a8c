/** A lab whose workloads route and run commands: `lab up` with commands that fail, and `lab verify` through routers. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { resolve } from "node:path"
import { TestHost } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { done, LabCommands } from "./lab-commands.ts"
import { eventually, WAIT_TIMEOUT_MS } from "../support/wait.ts"

/** Shared by the machine and all workloads. */
const DIR = "/var/lib/shared"
const FILE = `${DIR}/lab.yaml`

/** pc - west - r1 - wire - r2 - east - web. The wire has a smaller MTU, and r1 a firewall. */
const LAB = `name: routed
nodes: { n1: , n2: }
networks:
  west: { subnet: 10.1.0.0/24, allow-spoof: true }
  wire: { subnet: none, mtu: 1300 }
  east: { subnet: [10.2.0.0/24, "fd00:2::/64"], gateway: none, router: 10.2.0.254 }
  chosen:
workloads:
  pc: { node: n2, network: west, routes: [default via 10.1.0.254] }
  r1:
    node: n1
    networks: { west: { ip: 10.1.0.254 }, wire: {}, chosen: }
    sysctls: { net.ipv4.ip_forward: 1, net.ipv4.ping_group_range: 0 100 }
    routes: [10.2.0.0/24 via 10.9.0.1, 10.255.0.2 via 10.9.0.1]
    exec:
      - ip addr add 10.9.0.0/31 dev eth1; echo first >> ${DIR}/r1
      - sleep 1000 &
      - echo one; test -e ${DIR}/ready || { printf 'not \\033ready' >&2; exit 3; }
      - iptables -A FORWARD -p udp --dport 54 -j DROP; iptables -A FORWARD -p tcp --dport 22 -j DROP
    command: ip route show 10.2.0.0/24 >> ${DIR}/r1; exec sleep 1000
  r2:
    node: n2
    networks: { wire: , east: { ip: 10.2.0.254 } }
    sysctls: { net.ipv4.ip_forward: 1 }
    routes: [default via 10.9.0.0]
    exec:
      - ip addr add 10.9.0.1/31 dev eth0; ip addr add 10.255.0.2/32 dev lo
      - iptables -t nat -A PREROUTING -p tcp --dport 8080 -j DNAT --to 10.2.0.1:81
      - iptables -A INPUT -d 10.255.0.2 -p udp -j DROP
  web:
    node: n1
    network: east
    command: |
      exec python3 -c 'import socket, time
      silent = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(2)]
      for at, each in enumerate(silent): each.bind(("", 53 + at))
      time.sleep(1000)'
  job: { node: n1, network: chosen, command: "true" }
expect:
  - pc reaches r2
  - pc reaches 10.255.0.2 tcp 80
  - pc reaches 10.2.0.1 with 1300 bytes
  - pc does not reach web with 1301 bytes
  - pc does not reach 10.2.0.1 tcp 22
  - pc reaches web udp 53
  - pc does not reach web udp 54
  - all of wire reach each other
  - pc reaches web tcp 81
  # Forwarded to that port.
  - pc reaches r2 tcp 8080
  # By ping only.
  - pc reaches 10.255.0.2
`

/** `lab up` with a limit of one second for a command of `exec`. */
const IMPATIENT_UP = `
  const { finishWorkloads } = require("${resolve(import.meta.dir, "../../src/lab/cluster/startup.ts")}")
  const { LabPaths } = require("${resolve(import.meta.dir, "../../src/lab/paths.ts")}")
  Bun.main = "${resolve(import.meta.dir, "../../src/main.ts")}"
  const paths = new LabPaths("routed")
  await finishWorkloads(paths, paths.loadTopology(), [], () => {}, 1000).catch((error) => console.log(error.message))`

let machine: LabCommands

function write(text: string): string {
  writeFileSync(machine.host.file(FILE), text)
  return FILE
}

const up = (text: string) => machine.ovl("lab", "up", "-q", write(text))
const withWorkload = (entry: string) => LAB.replace("  job:", `  ${entry}\n  job:`)

async function addresses(): Promise<string[]> {
  const endpoints = JSON.parse((await machine.on("n1", "ovl endpoint ls --json")).stdout) as Record<string, string>[]
  const lasting = endpoints.filter(({ name }) => name !== "job")
  return lasting.map(({ name, ip, ip6, mac }) => `${name} ${ip} ${ip6} ${mac}`).sort()
}

describeAsRoot("a lab with routers", () => {
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
    machine.host.sh(`mkdir ${DIR}`)
  })
  afterAll(() => machine.host.close())

  test("a failed exec is named, and the next up continues with it", async () => {
    const failed = await up(LAB)
    expect([failed.status, ...failed.stderr.split("\n").slice(0, 3)]).toEqual([
      1,
      expect.stringMatching(/^ovl: lab routed: workload r1: exec\[2\] `echo one; .*` exited with status 3:$/),
      "    one",
      "    not \u00b7ready",
    ])
    machine.host.sh(`touch ${DIR}/ready`)
    expect(done(await up(LAB))).toBe("done")
    expect(machine.host.read(`${DIR}/r1`)).toBe("first\n10.2.0.0/24 via 10.9.0.1 dev eth1 \n")
  })

  test("verify passes, and follows the routes", async () => {
    expect(await machine.failures()).toEqual([])
  })

  test("verify names a lost route and sysctl, and up sets them again", async () => {
    const harm =
      "ip route del 10.255.0.2; sysctl -qw net.ipv4.ping_group_range='0 5'; iptables -F; ip link set eth2 down"
    expect(done(await machine.on("n1", `ovl exec r1 sh -ec "${harm}"`))).toBe("done")
    const failures = await machine.failures()
    expect(failures).toEqual([
      "r1: exec, routes, sysctls, command of the file: net.ipv4.ping_group_range is 0\t5, not 0 100; the route 10.255.0.2/32 via 10.9.0.1 is missing",
      expect.stringMatching(
        /^pc reaches 10.255.0.2 tcp 80: .*no connection at tcp 80: .*r1 routes 10.255.0.2 to the outside/,
      ),
      "pc does not reach 10.2.0.1 tcp 22: pc to 10.2.0.1: web at tcp 22",
      "pc does not reach web udp 54: pc to 10.2.0.1: delivered at udp 54",
      expect.stringMatching(/^pc reaches 10.255.0.2: .*no reply: .*r1 routes 10.255.0.2 to the outside/),
    ])
    expect(done(await up(LAB))).toBe("done")
    const repaired = await machine.on(
      "n1",
      "ovl exec r1 sh -c 'ip route show 10.255.0.2; sysctl -n net.ipv4.ping_group_range'",
    )
    expect(repaired.stdout).toBe("10.255.0.2 via 10.9.0.1 dev eth1 \n0\t100\n")
  })

  test("`does not reach` fails for a forwarded port, for a ping, and for a route that is learned later", async () => {
    const learners = `late:
    node: n2
    network: west
    exec: ip route del default; ln -s /bin/sleep ${DIR}/bird
    command: ${DIR}/bird 1000 & until test -e ${DIR}/learn; do sleep 0.05; done; sleep 1; ip route add default via 10.1.0.254; wait
  # Ends while the expectations are repeated.
  brief:
    node: n1
    network: west
    command: python3 -c 'import socket; socket.create_server(("", 7)).accept()'; touch ${DIR}/learn`
    const expectations =
      "pc reaches brief tcp 7, pc reaches web tcp 81, pc does not reach r2 tcp 8080, pc does not reach 10.255.0.2"
    const file = withWorkload(learners).replace(/expect:.*/s, `expect: [${expectations}, late does not reach 10.2.0.1]`)
    expect(done(await up(file))).toBe("done")
    await machine.on("n1", "until ovl exec brief ss -ltn | grep -q ':7 '; do sleep 0.05; done")
    expect(await machine.failures()).toEqual([
      expect.stringMatching(/^pc does not reach r2 tcp 8080: .*: web at tcp 8080$/),
      "pc does not reach 10.255.0.2: pc to 10.255.0.2: a reply to ping, none to UDP",
      expect.stringMatching(/^late does not reach 10.2.0.1: .*: (web|a reply to ping)/),
    ])
  })

  test("addresses on all networks stay when workloads are stopped and moved", async () => {
    const before = (await addresses()).filter((line) => !line.startsWith("late "))
    expect(done(await machine.on("n1", "ovl stop r1"))).toBe("done")
    expect(done(await up(LAB.replace("web:\n    node: n1", "web:\n    node: n2")))).toBe("done")
    expect(await addresses()).toEqual(before)
  })

  test("a command that fails at once is named by up and by verify", async () => {
    const broken = withWorkload("bad: { node: n1, network: west, command: echo starting; env no-such-daemon }")
    const failed = await up(
      broken.replace(/expect:.*/s, "expect: [pc does not reach bad, pc does not reach 10.2.0.99]"),
    )
    const exit = "command `echo starting; env no-such-daemon` exited with status 127"
    expect([failed.status, failed.stderr]).toEqual([
      1,
      expect.stringContaining(`workload bad: ${exit}:\n    starting\n`),
    ])
    expect(await machine.failures()).toEqual([
      expect.stringContaining(`bad: has exited: ${exit}: starting | `),
      "pc does not reach bad: bad has exited",
      "pc does not reach 10.2.0.99: nothing in the lab has the address 10.2.0.99",
    ])
  })

  test("an exec that was interrupted runs again, and one that hangs ends at the limit", async () => {
    const file = write(
      withWorkload(`slow: { node: n1, network: west, command: date, exec: echo run >> ${DIR}/slow; sleep 2000 }`),
    )
    const interrupt = `ovl lab up -q ${file} & until test -e ${DIR}/slow; do sleep 0.05; done; kill -9 $!; wait`
    await machine.run(["sh", "-c", interrupt])
    const { stdout } = await machine.run([process.execPath, "-e", IMPATIENT_UP])
    expect(stdout).toMatch(/workload slow: exec\[0\] `.*` did not end within the limit of 1 s/)
    expect(machine.host.read(`${DIR}/slow`)).toBe("run\nrun\n")
    // A killed process is listed until it has had a processor to exit on.
    const hasEnded = async () => !/^sleep 2000/m.test((await machine.run(["ps", "-eo", "args"])).stdout)
    await eventually("both runs of the command have ended", hasEnded, WAIT_TIMEOUT_MS)
  })

  test("a workload whose command still waits for exec ends by SIGTERM", async () => {
    const { stdout } = await machine.on("n1", "ovl stop --grace 2s slow; ovl ps")
    expect(stdout).toMatch(/ slow .* exited \(143\)/)
  })

  test("routers with the key need no options, and have files of their own", async () => {
    machine.host.sh(`echo own >${DIR}/a.conf`)
    const short = `name: routed
nodes: { n1: , n2: }
networks: { a: , link: , b: }
workloads:
  h1: { node: n1, network: a }
  h2: { node: n2, network: b }
  g1: { node: n1, router: true, networks: { a: 10.1.0.1/24, link: 10.0.0.1/30 }, routes: [default via 10.0.0.2] }
  g2:
    node: n2
    router: true
    networks: { b: 10.2.0.1/24, link: 10.0.0.2/30 }
    routes: [default via 10.0.0.1]
    loopback: 10.255.0.2
    files: [a.conf:/etc/none/a.conf]
expect: [h1 reaches h2, h1 reaches 10.255.0.2]
`
    expect(done(await up(short))).toBe("done")
    expect(await machine.failures()).toEqual([])
    expect((await machine.on("g2", "cat /etc/none/a.conf")).stdout).toBe("own\n")
    expect((await machine.on("n2", "ovl ps")).stdout).toMatch(/ g2 .* -$/m)
  })
})
