/** The programs that the daemon runs fail or are killed. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { generateIdentity, identityToRecipient } from "age-encryption"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot, notInstalled, testUnless } from "../support/needs.ts"

/** Counts its runs in /run/runs, and waits while /run/closed exists. */
const SLOW_IPTABLES_RESTORE = `#!/bin/sh
echo >> /run/runs
while [ -e /run/closed ]; do sleep 0.05; done
exec /usr/sbin/iptables-restore "$@"`

describeAsRoot("failing programs", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeEach(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    node = cluster.node("n1")
  })
  afterEach(() => cluster.close())

  test("the daemon answers while iptables runs, the attach waits for it, and a further port needs no run", async () => {
    const { machine } = node
    machine.sh("mkdir /run/bin; cat > /run/bin/iptables-restore; chmod +x /run/bin/*", { input: SLOW_IPTABLES_RESTORE })
    await node.serve({ env: { PATH: `/run/bin:${process.env.PATH}` } })
    node.ovl("network create red")
    machine.sh(": > /run/runs; touch /run/closed")
    const run = machine.start([...node.program, ..."run -d --network red -p 8080:80".split(" ")])
    await until(() => machine.read("/run/runs") !== "", "iptables runs")
    node.ovl("kv put key value")
    expect([run.running, machine.run("ip netns list").includes("1-")]).toEqual([true, false])
    machine.run("rm /run/closed")
    expect((await run.ended).status).toBe(0)
    node.ovl("run -d --network red --name second -p 8081:80 -p 5300:53/udp")
    node.ovl("rm --force second")
    expect(machine.read("/run/runs")).toBe("\n")
    expect(node.daemon?.stderr).not.toContain("timed out")
  })

  test("a scheduled backup that cannot be written is a problem in status", async () => {
    node.machine.sh("mkdir /run/backups && mount -t tmpfs -o ro none /run/backups")
    const recipient = await identityToRecipient(await generateIdentity())
    await node.serve({
      extra: ["--backup-every", "1h", "--backup-dir", "/run/backups", "--backup-recipient", recipient],
    })
    const problem = () => node.status().problems.find(({ code }) => code === "backup_failed")
    await until(() => problem() !== undefined, "status reports the failure", 30_000)
    expect(problem()?.message).toEndWith("the disk is read-only")
  })

  testUnless(notInstalled("wireguard-go"))("down removes the socket of a killed wireguard-go", async () => {
    const { machine } = node
    await node.serve()
    node.ovl("network create vault --secure")
    node.ovl("run -d --network vault")
    await node.stop()
    // There is no process where the kernel has WireGuard.
    const pid = /ovl-wg\.sock.*pid=(\d+)/.exec(machine.run("ss --unix --listening --processes"))?.[1]
    machine.sh(pid ? `kill -9 ${pid}` : "ip link del ovl-wg")
    await until(() => machine.try("ip link show ovl-wg").status !== 0, "the device is gone")
    node.ovl("down")
    expect(machine.run("find /run -name ovl-wg*")).toBe("")
  })
})
