/**
 * Sysctls that new namespaces inherit. Only the machine's first namespace passes them on, and a test must not change
 * that: so these tests change a new namespace before ovl uses it. The scenario `sysctls` of `make vm` has the real thing.
 */
import { expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { setDefaultSysctls } from "../../src/kernel/default-sysctls.ts"
import type { DoctorView } from "../../src/model/diagnostics/doctor.ts"
import { withCluster } from "../support/cluster.ts"
import { hostsOfGroup } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { eventually, until, WAIT_TIMEOUT_MS } from "../support/wait.ts"
import { done, LabCommands } from "./lab-commands.ts"

/** `mtu` of `all` and `default` has no effect, and a `stable_secret` cannot be taken back. */
const FILES = "$(find /proc/sys/net/ipv?/conf -type f -writable ! -name mtu ! -name stable_secret | sort)"
const LIST = `grep . ${FILES} /proc/sys/net/ipv4/tcp_?mem`
const CHANGE_ALL = `for file in ${FILES}; do echo $(($(cat $file) == 0)) > $file; done; sysctl -w net.ipv4.tcp_rmem=8192`

/** Sets values in the namespace that the daemon keeps for its next workload: its only one without a file. */
const presetSpare = (settings: string) => `
  pid=$(cat /run/ovl/ovl.pid)
  spare() { find /proc/$pid/fd -lname 'net:*' ! -lname "$(readlink /proc/$pid/ns/net | tr '[]' '??')"; }
  for fd in $(spare); do
    [ "$(nsenter --net=$fd ip -o link | wc -l)" = 1 ] && nsenter --net=$fd sysctl -w ${settings} && exit 0
  done; exit 1`

describeAsRoot("inherited sysctls", () => {
  const startHost = hostsOfGroup()

  test("every value of the devices is replaced by a default", async () => {
    const plain = await startHost("plain")
    const changed = await startHost("changed")
    changed.sh(CHANGE_ALL)
    expect(changed.sh(LIST)).toContain("ipv4/conf/all/rp_filter")
    expect(changed.sh(LIST)).not.toBe(plain.sh(LIST))
    for (const host of [plain, changed]) host.enter(setDefaultSysctls)
    expect(changed.sh(LIST)).toBe(plain.sh(LIST))
    expect(changed.run("sysctl -n net.ipv4.ip_forward net.ipv4.conf.default.rp_filter")).toBe("0\n0\n")
  })

  test("a lab's hosts and workloads have the defaults", async () => {
    const machine = new LabCommands(await startHost("machine"))
    const lab = "name: same\nnodes: { n1: }\nnetworks: { red: }\nworkloads: { a: { node: n1, network: red } }"
    writeFileSync(machine.host.file("/var/lib/lab.yaml"), lab)
    try {
      expect(done(await machine.ovl("lab", "up", "-q", "/var/lib/lab.yaml"))).toBe("done")
      const preset = presetSpare("net.ipv4.ip_forward=1 net.ipv4.conf.default.arp_ignore=2")
      const isPreset = async () => (await machine.on("n1", preset)).status === 0
      await eventually("the daemon has a spare namespace", isPreset, WAIT_TIMEOUT_MS)
      const read = "sysctl -n net.ipv4.ip_forward net.ipv4.conf.eth0.arp_ignore net.ipv4.tcp_rmem"
      const { stdout } = await machine.on("n1", `ovl run --network red -- ${read}; sysctl -n net.ipv4.tcp_rmem`)
      expect(stdout).toBe(`0\n0\n${"4096\t131072\t6291456\n".repeat(2)}`)
    } finally {
      await machine.ovl("lab", "down")
    }
  }, 120_000)

  test(
    "outside labs a workload inherits, and doctor names those that forward only for that reason",
    () =>
      withCluster({ nodes: ["n1"] }, async (cluster) => {
        const node = cluster.node("n1")
        const run = async (inherited: number, options: string) => {
          const preset = ["sh", "-c", presetSpare(`net.ipv4.ip_forward=${inherited}`)]
          await until(() => node.machine.try(preset).status === 0, "the daemon has a spare namespace")
          node.ovl(`run -d --network lan ${options}`)
        }
        node.ovl("network create lan --subnet 10.1.0.0/24 --router 10.1.0.254")
        node.ovl("run -d --network lan --name first --sysctl net.ipv4.ip_forward=0")
        await run(1, "--name relies --ip 10.1.0.254")
        await run(1, "--name idle")
        await run(1, "--name asks --sysctl net.ipv4.ip_forward=1")
        await run(1, "--name switched-off")
        node.exec("switched-off", "sysctl -w net.ipv4.ip_forward=0")
        await run(0, "--name switched-on")
        node.exec("switched-on", "sysctl -w net.ipv4.ip_forward=1")
        expect(node.exec("relies", "sysctl -n net.ipv4.ip_forward")).toBe("1")
        const { checks } = JSON.parse(node.try("doctor --json").stdout) as DoctorView
        expect(checks.filter(({ name }) => name === "forwarding")).toMatchObject([
          { level: "warning", detail: expect.stringMatching(/ip_forward=1\): relies$/) },
          { level: "ok", detail: expect.stringMatching(/ip_forward=1\): idle;/) },
        ])
      }),
    120_000,
  )
})
