/**
 * The real Debian packages, on a machine with /usr, /etc and /var of its own: installed, upgraded from the released build,
 * removed and purged while a workload there is pinged. `make test SUITE=dist` runs this file.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { join } from "node:path"
import { version } from "../../package.json"
import { ROOT } from "../support/environment.ts"
import { LAST_RELEASE } from "../compat/released.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import type { Background } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { OWN_SYSTEM } from "../support/own-system.ts"
import { replaceSystemctl } from "../support/systemctl.ts"
import { requireRelease } from "../support/harness.ts"
import { holdFault } from "../support/wait.ts"

const PACK_TIMEOUT_MS = 300_000
const OVERLAYS = `${OWN_SYSTEM}
rm -f /usr/sbin/policy-rc.d
mkdir -p /run/systemd/system /var/lib/dpkg`

describeAsRoot("the Debian package", () => {
  let cluster: TestCluster
  let server: TestNode
  let node: TestNode
  let ping: Background
  let before = ""
  let now = ""

  const pack = (program: string, version: string): string => {
    const to = join(cluster.scratch, version)
    const done = Bun.spawnSync(
      [process.execPath, join(ROOT, "scripts/dist.ts"), "--program", program, "--version", version, "--to", to],
      { stdout: "ignore", stderr: "pipe" },
    )
    if (done.exitCode !== 0) throw new Error(done.stderr.toString())
    const [name] = new Bun.Glob("*.deb").scanSync({ cwd: to })
    return join(to, name!)
  }

  beforeAll(async () => {
    const released = requireRelease(LAST_RELEASE)
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], start: false })
    server = cluster.node("n1")
    node = cluster.node("n2")
    before = pack(released, LAST_RELEASE)
    now = pack(ovlCommand()[0]!, version)
    await server.serve()
    node.machine.sh(OVERLAYS)
    replaceSystemctl(node.machine, join(cluster.scratch, "n2", "bin"))
    delete node.machine.env.OVL_DATA_DIR
    node.program = ["/usr/bin/ovl"]
  }, PACK_TIMEOUT_MS)
  afterAll(() => cluster?.close())

  const sh = (command: string) => node.machine.sh(command, { timeoutMs: 120_000 }).trim()
  const dpkg = (action: string) => sh(`dpkg ${action} 2>&1`)
  /** Paths with ovl's name that are not those of the untouched system. */
  const leftovers = () =>
    sh(`cd /run/own && find usr etc var -name '*ovl*' ! -type c ! -path '*/dpkg/*'; ls -d /run/ovl /run/netns/* 2>/dev/null;
      ip -o link | grep -o 'ovl[^:@]*'; iptables-save | grep OVL; true`)

  test("installing starts nothing, and its only file below /etc is that for needrestart", () => {
    dpkg(`-i ${before}`)
    expect(node.ovl("version")).toStartWith(`ovl ${LAST_RELEASE}`)
    expect(sh("cat /run/systemctl.log")).not.toMatch(/start/)
    expect(sh("find /run/own/etc -name '*ovl*' ! -type c")).toBe("/run/own/etc/needrestart/conf.d/ovl-package.conf")
  }, 120_000)

  test("a service of the released package joins", () => {
    const token = server.ovl("token create")
    const options = ["--prefix", "/usr", "--name", "n2", "--advertise", node.address]
    node.ovl(["install", "join", server.address, "--token", "-", ...options], { input: token, timeoutMs: 60_000 })
    sh("echo '# mine' >> /etc/ovl/config.yaml")
    server.ovl("network create red --subnet 10.65.10.0/24")
    server.ovl("run -d --network red --name a")
    node.ovl("run -d --network red --name b")
    ping = server.machine.start("ip netns exec ovl-a ping -i 0.1 10.65.10.3")
  }, 120_000)

  test("an upgrade replaces the running daemon, and keeps data and settings", () => {
    dpkg(`-i ${now}`)
    expect(node.ovl("version")).toStartWith(`ovl ${version}`)
    expect(node.json<{ node: object }>("status").node).toMatchObject({ name: "n2", version, state: "alive" })
    expect(node.json<{ name: string }[]>("ps").map(({ name }) => name)).toEqual(["b"])
    expect(sh("tail -n 1 /etc/ovl/config.yaml")).toBe("# mine")
  }, 120_000)

  test("`ovl install` runs the package's program and copies none", () => {
    node.ovl("install", { timeoutMs: 60_000 })
    expect(sh("grep ExecStart= /etc/systemd/system/ovl.service")).toStartWith("ExecStart=/usr/bin/ovl join ")
    expect(sh("ls /usr/local/bin")).not.toContain("ovl")
  }, 120_000)

  test("after removal the traffic continues; a new installation finds data and settings", async () => {
    dpkg("-r ovl")
    expect(node.machine.try("systemctl is-active ovl.service").status).not.toBe(0)
    expect(node.machine.try("test -e /usr/bin/ovl").status).toBe(1)
    await holdFault(500)
    dpkg(`-i ${now}`)
    sh("systemctl start ovl.service")
    expect(node.json<{ name: string }[]>("ps").map(({ name }) => name)).toEqual(["b"])
    ping.signal("SIGINT")
    const answered = [...(await ping.ended).stdout.matchAll(/icmp_seq=(\d+) ttl/g)].map(([, each]) => Number(each))
    expect(answered.length).toBeGreaterThan(20)
    expect(answered).toEqual(answered.map((_, at) => at + 1))
  }, 120_000)

  test("`ovl uninstall` leaves the package's files", () => {
    node.ovl("uninstall", { timeoutMs: 60_000 })
    expect(node.ovl("version")).toStartWith(`ovl ${version}`)
    expect(sh("dpkg -V ovl")).toBe("")
  }, 120_000)

  test("purge leaves nothing", () => {
    node.ovl(["install", "--name", "n2", "--advertise", node.address], { timeoutMs: 60_000 })
    node.ovl("run -d --network red --name c")
    expect(leftovers()).not.toBe("")
    dpkg("-P ovl")
    expect(leftovers()).toBe("")
  }, 120_000)
})
