/** labs/sites.yaml: repaired, changed in place and removed. docs/labs/sites.md runs as a test of its paths and faults. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { availableImplementation } from "../../src/kernel/tunnel/wireguard.ts"
import { ovlCommand } from "../support/cluster.ts"
import { describeAsRoot, testUnless } from "../support/needs.ts"
import { done } from "./lab-commands.ts"
import { SITES_FILE, SitesLab } from "./sites-lab.ts"

describeAsRoot("a lab with sites", () => {
  let lab: SitesLab
  beforeAll(async () => {
    lab = await SitesLab.start()
  })
  afterAll(() => lab.machine.host.close())

  test("up repairs a router, and then has nothing to do", async () => {
    expect(done(await lab.machine.on("home", "nft flush ruleset; ip link del eth0"))).toBe("done")
    expect(done(await lab.machine.on("office", "ip link del lan; sysctl -w net.ipv4.ip_forward=0"))).toBe("done")
    await lab.up()
    expect(await lab.plan()).toBe("lab sites matches its file: nothing to do\n")
  })

  test("a node moves and a site gets another address, while all daemons and workloads keep running", async () => {
    const before = await lab.processes()
    await lab.up(
      ["laptop: { site: home }", "laptop: { site: office }"],
      ["198.51.100.20", "198.51.100.21"],
      ["  - laptop reaches hub by wireguard\n  - laptop reaches nas by wireguard\n", "  - laptop reaches nas by tls\n"],
      ["  - laptop reaches desk by tls\n", "  - outside reaches 198.51.100.21 tcp 8080\n"],
    )
    await lab.verify()
    expect(await lab.processes()).toEqual(before)
  })

  testUnless(availableImplementation() === "kernel" ? "the kernel has WireGuard" : null)(
    "without WireGuard, up creates nothing",
    async () => {
      const up = [...ovlCommand(), "lab", "up", SITES_FILE, "--name", "bare", "--json"]
      const { stderr } = await lab.machine.run(["env", "PATH=/nowhere", ...up])
      expect(JSON.parse(stderr).error.code).toBe("wireguard_missing")
      expect((await lab.machine.ovl("lab", "ls", "-q")).stdout).toBe("sites\n")
    },
  )

  test("a fault that a router cannot apply to one node is refused", async () => {
    const { status, stderr } = await lab.machine.ovl("lab", "link", "down", "laptop", "hub")
    expect([status, stderr]).toEqual([2, expect.stringContaining("name office instead")])
  })

  test("down leaves nothing", () => lab.down())
})
