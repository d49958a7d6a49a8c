/** What systemd's stop of the service and its shutdown of the host do to the workloads of `ovl run`. */
import { expect, setDefaultTimeout } from "bun:test"
import { ovlCommand, withCluster } from "../../support/cluster.ts"
import { addDebian13, STEP_TIMEOUT_MS, shell } from "../../support/debian-13.ts"
import { NOT_ROOT, testUnless } from "../../support/needs.ts"
import { rebootSystem } from "../../support/system-host.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(STEP_TIMEOUT_MS)

/** This program logs its signals to the file in its argument, and takes longer to stop than the unit allows. */
const PROGRAM = `trap 'echo TERM >>$1; exit' TERM
trap 'echo USR1 >>$1; sleep 15; echo done >>$1; exit' USR1
echo started >>$1
sleep 100000 & wait`

testUnless(NOT_ROOT)("workloads get their stop signal and timeout at a shutdown only, and return after it", () =>
  withCluster({ nodes: [], start: false }, async (cluster) => {
    const node = await addDebian13(cluster, "node")
    await Bun.write(node.machine.file("/root/program"), PROGRAM)
    await Bun.write(node.machine.file("/etc/systemd/system/ovl.service.d/test.conf"), "[Service]\nTimeoutStopSec=10\n")
    shell(node, `${ovlCommand().join(" ")} install serve --advertise ${node.address}; ovl network create red`)
    const options = "--network red --stop-signal USR1 --stop-timeout 60s"
    for (const [name, policy] of Object.entries({ once: "no", kept: "on-failure" }))
      node.ovl(`run -d ${options} --name ${name} --restart ${policy} -- sh /root/program /root/${name}`)
    // A script without stop options ends at once, and its child must still get systemd's SIGTERM.
    await Bun.write(node.machine.file("/root/wrapper"), "sh /root/program /root/child & wait")
    node.ovl("run -d --network red --name wrapped -- sh /root/wrapper")
    const logOf = (name: string) => shell(node, `xargs </root/${name}`)
    const { ip } = node.endpoint("kept")

    shell(node, "systemctl restart ovl")
    expect({ once: logOf("once"), kept: logOf("kept") }).toEqual({ once: "started", kept: "started" })

    await rebootSystem(cluster, node)
    await until(() => logOf("kept").endsWith(" started"), "the workload with a restart policy runs again")
    expect({ once: logOf("once"), kept: logOf("kept"), ip: node.endpoint("kept").ip }).toEqual({
      once: "started USR1 done",
      kept: "started USR1 done started",
      ip,
    })
    expect(logOf("child")).toBe("started TERM")
  }),
)
