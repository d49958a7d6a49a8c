/** What `lab verify` and `ping` say about a lab that is broken, cut or paused. */
import { afterAll, afterEach, beforeAll, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import type { LabCheck, LabVerify } from "../../../src/lab/verify/check.ts"
import { done, LabCommands } from "../../netns/lab-commands.ts"
import { TestHost } from "../../support/host.ts"
import { describeAsRoot } from "../../support/needs.ts"

const FILE = "/var/lib/lab.yaml"
const REPORT = "/var/lib/reports/lab.xml"
const TIMEOUT_MS = 240_000

const ROUTED = `name: routed
nodes: { n1: }
networks:
  west: { subnet: 10.1.0.0/24, internal: true, allow-spoof: true }
  east: { subnet: 10.2.0.0/24, internal: true, allow-spoof: true }
workloads:
  pc1: { node: n1, network: west, ip: 10.1.0.10, routes: [default via 10.1.0.254] }
  pc2: { node: n1, network: east, ip: 10.2.0.10, routes: [default via 10.2.0.254] }
  lost: { node: n1, network: east, ip: 10.2.0.11 }
  gw:
    node: n1
    networks: { west: { ip: 10.1.0.254 }, east: { ip: 10.2.0.254 } }
    sysctls: { net.ipv4.ip_forward: 1 }
    exec: [iptables -A FORWARD -p tcp --dport 22 -j DROP]
expect: [pc1 reaches pc2, pc1 reaches lost, pc1 reaches pc2 on 22/tcp]
`

const TRIO = `name: trio
nodes: { n1: , n2: }
networks:
  lan: { subnet: 10.30.0.0/24 }
  shut: { subnet: 10.31.0.0/24, closed: true }
workloads:
  m1: { node: n1, network: lan }
  m2: { node: n2, network: lan, command: "socat TCP-LISTEN:80,fork,reuseaddr SYSTEM:true" }
  m3: { node: n2, network: lan }
  s1: { node: n1, network: shut }
  s2: { node: n2, network: shut }
expect: [m3 reaches m2 tcp 80, m1 reaches m3, s1 does not reach s2]
`

const CRASHING = `name: crashing
nodes: { n1: , n2: }
networks: { west: { subnet: 10.1.0.0/24 }, east: { subnet: 10.2.0.0/24 }, lan: }
workloads:
  pc1: { node: n1, network: west }
  pc2: { node: n1, network: east }
  gw: { node: n1, networks: [west, east], router: true, command: sleep 1d, exec: [iptables -A FORWARD -p tcp -j DROP] }
  web: { node: n1, network: lan, ports: ["8080:80"], command: sleep 1d }
  m1: { node: n1, network: lan }
  m2: { node: n2, network: lan }
expect:
  - pc1 does not reach pc2 tcp 22
  - outside reaches n1 tcp 8080
  - outside reaches n2 tcp 8080
  - outside reaches m1
  - m1 reaches m2
`

const OSPF = join(import.meta.dir, "../../../labs/ospf.yaml")

let machine: LabCommands

async function lab(line: string): Promise<void> {
  expect(done(await machine.ovl("lab", ...line.split(" ")))).toBe("done")
}

async function up(text: string): Promise<void> {
  writeFileSync(machine.host.file(FILE), text)
  await lab(`up ${FILE}`)
}

async function verify(...options: string[]): Promise<Map<string, LabCheck>> {
  const { stdout } = await machine.ovl("lab", "verify", "--json", ...options)
  return new Map((JSON.parse(stdout) as LabVerify).checks.map((check) => [check.name, check]))
}

/** The test cases of the report as Python's parser reads them: name, outcome and message. */
async function report(): Promise<string[][]> {
  const script = `import json, sys, xml.etree.ElementTree as tree
print(json.dumps([[case.get("name"), case[0].tag, case[0].get("message")] for case in tree.parse(sys.argv[1]).iter("testcase")]))`
  return JSON.parse((await machine.run(["python3", "-c", script, REPORT])).stdout)
}

async function ping(node: string, words: string): Promise<string> {
  return (await machine.on(node, `ovl ping -c 1 ${words}`)).stderr
}

describeAsRoot("verify and ping name causes", () => {
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
  })
  afterEach(() => machine.ovl("lab", "down"), TIMEOUT_MS)
  afterAll(() => machine.host.close())

  test(
    "a missing route back, a firewall's rule, and a router that does not forward",
    async () => {
      await up(ROUTED)
      const checks = await verify("--junit", REPORT)
      expect(checks.get("pc1 reaches pc2")).toMatchObject({ ok: true })
      const { detail } = checks.get("pc1 reaches lost")!
      expect(detail).toContain("lost has no route back to 10.1.0.10")
      expect(checks.get("pc1 reaches pc2 on 22/tcp")!.detail).toMatch(/in gw, the rule .* of chain FORWARD .* drops/)
      const cases = await report()
      expect(cases.map(([name]) => name)).toEqual([...checks.keys()])
      expect(cases).toContainEqual(["pc1 reaches lost", "failure", detail])

      expect(await ping("n1", "pc1 lost")).toMatch(/lost has no route back to 10.1.0.10\nhint: on n1: ip .* route /)

      await up(ROUTED.replace("ip_forward: 1", "ip_forward: 0"))
      expect(await ping("n1", "pc1 pc2")).toMatch(/gw .*ip_forward is 0\nhint: on n1: .*ip_forward=1/)
      const { status, stdout } = await machine.ovl("lab", "verify", FILE)
      expect([status, stdout]).toEqual([7, expect.stringMatching(/^FAIL +pc1 reaches pc2: .*gw .*ip_forward is 0/m)])

      await lab(`down ${FILE}`)
      expect((await machine.ovl("lab", "verify", "--junit", REPORT)).status).toBe(3)
      expect(await report()).toEqual([["ovl lab verify runs to its end", "error", "no lab is up"]])
    },
    TIMEOUT_MS,
  )

  test(
    "partitions of workloads and of nodes, and a paused program",
    async () => {
      await up(TRIO)
      expect([...(await verify()).values()].filter(({ ok, unknown }) => !ok || unknown)).toEqual([])
      expect(await ping("n1", "s1 s2")).toContain("hint: ovl rule add shut --from s1 --to s2")

      await lab("partition m1,s1 m2,m3,s2")
      const checks = await verify("--junit", REPORT)
      expect(checks.has("lan: all pairs reach each other")).toBe(false)
      expect(checks.get("lan: all pairs reach each other (not across faults)")).toMatchObject({ ok: true })
      expect(checks.get("m1 reaches m3")!.detail).toMatch(/lost by a fault of the lab: .*partition \(ovl lab heal\)$/)
      expect(checks.get("s1 does not reach s2")!.unknown).toContain("partition")
      const skipped = (await report())
        .filter(([, outcome]) => outcome === "skipped")
        .map(([name, , why]) => [name, why])
      expect(skipped).toContainEqual(["lan: pairs across a fault", "not tried: m1 and m2, m1 and m3"])
      expect(skipped.map(([name]) => name)).toContainEqual(expect.stringMatching(/^shut: is closed/))
      for (const words of ["m1 m2", "--all-pairs lan"])
        expect(await ping("n1", words)).toMatch(/lost by a fault of the lab: .*partition\nhint: ovl lab heal\n$/)

      await lab("heal")
      await lab("link down m3 lan --duration 10m")
      const unplugged = await verify()
      expect(unplugged.get("m1 reaches m3")!.detail).toMatch(
        /fault of the lab: m3 and network lan: no carrier, .* left/,
      )
      expect(unplugged.get("lan: pairs across a fault")!.unknown).toBe("not tried: m1 and m3, m2 and m3")
      for (const words of ["m1 m3", "m3 m1"]) expect(await ping("n1", words)).toContain("no carrier")

      await lab("heal")
      await lab("partition n2 outside")
      expect((await verify()).get("egress across a fault")!.unknown).toStartWith("not tried: m2, m3")

      await lab("heal")
      expect(done(await machine.on("n2", "ovl pause m2; ovl exec m3 sysctl -w net.ipv4.icmp_echo_ignore_all=1"))).toBe(
        "done",
      )
      expect(await machine.failures()).toEqual([
        expect.stringMatching(/^m2: is paused/),
        expect.stringMatching(/^m3 reaches m2 tcp 80: m2 is paused/),
      ])
      expect(await ping("n1", "m1 m3")).toMatch(/not answered: at eth0 on n2: /)
    },
    TIMEOUT_MS,
  )

  test(
    "packets of hosts, and workloads that have crashed",
    async () => {
      await up(CRASHING)
      expect(await machine.failures()).toEqual([
        expect.stringMatching(/^outside reaches n2 tcp 8080: .*: the file publishes no tcp 8080 on n2$/),
        expect.stringMatching(/^outside reaches m1: .*: outside is on no network of m1, and no route leads there$/),
      ])

      expect(done(await machine.on("n1", "ovl kill gw web"))).toBe("done")
      await machine.on("n1", "while ovl endpoint ls | grep -E '^(gw|web)'; do sleep 0.1; done")
      const checks = await verify()
      expect(checks.get("outside reaches n1 tcp 8080")!.detail).toBe("web has exited")
      expect(checks.get("pc1 does not reach pc2 tcp 22")!.unknown).toBe("a router may be the reason: gw has exited")
      expect([...checks.keys()]).toContain("lan: all pairs reach each other (without exited web)")
      for (const command of ["ping m2 web", "trace web m2"]) {
        const { status, stderr } = await machine.on("n2", `ovl ${command}`)
        expect([status, stderr]).toEqual([3, expect.stringMatching(/web has exited on n1 .*\nhint: .*ovl start web/)])
      }
    },
    TIMEOUT_MS,
  )

  test(
    "a node that is cut off, and a daemon that is stopped",
    async () => {
      await up(TRIO)
      await lab("link down n1 n2")
      const cut = await verify()
      expect(cut.get("m1 reaches m3")?.detail).toContain("lost by a fault of the lab: n1 and n2: down")
      expect(cut.get("m3 reaches m2 tcp 80")).toMatchObject({ ok: true })
      await lab("heal")

      const signal = (name: string) =>
        machine.run(["sh", "-c", `kill -${name} $(ovl lab ls | awk '$2 == "n2" { print $3 }')`])
      await signal("STOP")
      await verify("--junit", REPORT).finally(() => signal("CONT"))
      expect(await report()).toEqual([
        ["the lab is complete", "failure", expect.stringMatching(/^the daemon of n2 is stopped \(`kill -CONT \d+`/)],
        ["the remaining checks and expectations", "skipped", "not tried"],
      ])
    },
    TIMEOUT_MS,
  )

  test(
    "a workload whose way out is a route is not counted as having reached the outside",
    async () => {
      await up(`name: routes
nodes: { n1: }
networks: { lan: { routes: [{ to: default, via: vpn, from: inner }] } }
workloads: { plain: { node: n1, network: lan }, inner: { node: n1, network: lan }, vpn: { node: n1, network: lan } }
`)
      expect(done(await machine.on("n1", "ovl stop vpn"))).toBe("done")
      const egress = [...(await verify()).values()].filter(({ name }) => name.startsWith("the outside is reached"))
      expect(egress).toEqual([
        { name: expect.stringContaining("(without inner)"), ok: true, detail: expect.not.stringContaining("inner") },
      ])
    },
    TIMEOUT_MS,
  )

  test(
    "OSPF gets its time where a way is left, and none where no way is",
    async () => {
      await lab(`up ${OSPF}`)
      expect(await machine.failures()).toEqual([])
      await lab("link down r1 r2")
      const rerouted = await verify()
      expect([...rerouted.values()].filter(({ ok }) => !ok)).toEqual([])
      expect(rerouted.get("r1-r2: pairs in IPv4")!.unknown).toContain("a fault is between them: r1 and r2: down")

      const withoutWaiting = async (cause: RegExp) => {
        const { stdout, stderr } = await machine.ovl("lab", "verify")
        expect(/^FAIL +pc1 reaches pc2: .*/m.exec(stdout)?.[0]).toMatch(cause)
        expect(stderr).not.toContain("pc1 reaches pc2: waiting")
      }
      await lab("link down r3 r2 --carrier --duration 1h")
      await withoutWaiting(/no way is left by the faults|lost by a fault/)
      await lab("heal")
      expect(done(await machine.on("n2", "ovl exec r2 sysctl -w net.ipv4.ip_forward=0"))).toBe("done")
      await withoutWaiting(/r2 .*ip_forward is 0|ip_forward is 0 in r2/)

      // The cabling has a way, so the wait goes on; but the cause is shown meanwhile.
      expect(done(await machine.on("n2", "ovl exec r2 sysctl -w net.ipv4.ip_forward=1; ovl pause r2"))).toBe("done")
      await machine.on("n1", "while ovl exec r1 ip route get 10.2.0.10; do sleep 0.2; done")
      const { stderr } = await machine.ovl("lab", "verify")
      expect(stderr).toMatch(/^pc1 reaches pc2: waiting up to \d+ s .* r1 has no route to 10.2.0.10/m)
    },
    TIMEOUT_MS,
  )
})
