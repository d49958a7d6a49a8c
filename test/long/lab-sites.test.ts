/** labs/sites.yaml through further changes of its file, each verified. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { done } from "../netns/lab-commands.ts"
import { SitesLab } from "../netns/sites-lab.ts"
import { describeAsRoot } from "../support/needs.ts"

const TIMEOUT_MS = 180_000

const server = (name: string, site: string) => `  ${name}: { site: ${site}, role: server, public-address: auto }\n`

describeAsRoot("changes of a lab with sites", () => {
  let lab: SitesLab
  beforeAll(async () => {
    lab = await SitesLab.start()
  }, TIMEOUT_MS)
  afterAll(() => lab.machine.host.close())

  test(
    "verify finds frames of the tunnel that also leave a node in plain",
    async () => {
      await lab.verify()
      const mirror = "tc filter add dev ovl-wg egress u32 match u32 0 0 action mirred egress mirror dev eth0"
      expect(done(await lab.machine.on("nas", `tc qdisc add dev ovl-wg clsact; ${mirror}`))).toBe("done")
      const failures = await lab.machine.failures()
      expect(done(await lab.machine.on("nas", "tc qdisc del dev ovl-wg clsact"))).toBe("done")
      expect(failures).toEqual([expect.stringMatching(/^no plain frame .*files to wiki: answered, readable in [1-9]/)])
    },
    TIMEOUT_MS,
  )

  test(
    "trace and ping name a fault whose ends are sites",
    async () => {
      expect(done(await lab.machine.ovl("lab", "link", "set", "home", "cloud", "--delay", "5ms"))).toBe("done")
      const trace = await lab.machine.on("hub", "ovl trace wiki files 2>&1")
      expect(done(await lab.machine.ovl("lab", "link", "down", "home", "cloud"))).toBe("done")
      const ping = await lab.machine.on("hub", "ovl ping wiki files -c 1 2>&1")
      expect(done(await lab.machine.ovl("lab", "heal"))).toBe("done")
      expect({ trace: trace.stdout, ping: ping.stdout }).toEqual({
        trace: expect.stringContaining("the lab has a fault on this path"),
        ping: expect.stringContaining("lost by a fault of the lab"),
      })
    },
    TIMEOUT_MS,
  )

  /** Replaces the expectations too. No workload may be replaced. */
  function change(title: string, expectations: string, ...replacements: [string | RegExp, string][]): void {
    const run = async () => {
      const { endpoints } = await lab.processes()
      await lab.up(...replacements, [/^expect:.*/ms, `expect: [${expectations}]\n`])
      await lab.verify()
      expect((await lab.processes()).endpoints).toEqual(expect.arrayContaining(endpoints))
      expect(await lab.plan()).toContain("nothing to do")
    }
    test(title, run, TIMEOUT_MS)
  }

  change(
    "random ports at both ends need the relay",
    "laptop reaches desk by relay, desk reaches hub by wireguard, desk reaches outside",
    ["allow: [tcp 443]", "nat: random-ports"],
    ["198.51.100.20", "198.51.100.20, nat: random-ports"],
  )
  change("a firewall without UDP", "desk reaches hub by tls, desk does not reach outside", [
    "198.51.100.30, nat: random-ports",
    "198.51.100.30, block: udp",
  ])
  change("the only server gets another public address", "outside reaches 198.51.100.12 tcp 443", ["100.11", "100.12"])
  change(
    "a site is removed, and its node is on the underlay",
    "outside reaches desk, desk reaches hub by wireguard",
    [/^ {2}office:.*\n/m, ""],
    ["desk: { site: office }", "desk:"],
  )
  change(
    "further servers, behind a forwarded port and on the underlay",
    "outside reaches attic tcp 8300, outside does not reach laptop tcp 8300",
    [
      "  desk:",
      "  attic: { site: home, role: server, forward: [tcp 8300, udp 4794-4795] }\n  vps: { role: server }\n  desk:",
    ],
  )
  change(
    "two servers have the same private address",
    "left reaches right by wireguard",
    ["sites:\n", "sites:\n  east: { subnet: 10.2.0.0/24 }\n  west: { subnet: 10.2.0.0/24 }\n"],
    ["  desk:", `${server("left", "west")}${server("right", "east")}  desk:`],
    ["workloads:\n", "workloads:\n  l: { node: left, network: team }\n  r: { node: right, network: team }\n"],
  )
  change(
    "a node leaves while another one moves",
    "laptop reaches hub",
    [/^ {2}attic:.*\n/m, ""],
    ["laptop: { site: home }", "laptop: { site: cloud }"],
  )

  test(
    "verify fails for a path that the file does not expect",
    async () => {
      await lab.up([/^expect:.*/ms, "expect: [nas reaches hub by tls]\n"])
      expect(await lab.machine.failures()).toEqual([expect.stringContaining("nas to hub: WireGuard")])
    },
    TIMEOUT_MS,
  )

  test("a delay between a site and a node applies to the site's nodes", async () => {
    expect(done(await lab.machine.ovl("lab", "link", "set", "home", "desk", "--delay", "100ms"))).toBe("done")
    const address = (await lab.machine.on("desk", "hostname -I")).stdout.match(/198\.51\.100\.\d+/)![0]
    const { stdout } = await lab.machine.on("nas", `ping -c1 ${address}`)
    expect(Number(/time=(\d+)/.exec(stdout)![1])).toBeGreaterThanOrEqual(200)
  })

  test("down leaves nothing", () => lab.down(), TIMEOUT_MS)
})
