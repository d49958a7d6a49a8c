/** A daemon whose files in the run directory are deleted by another program. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { existsSync } from "node:fs"
import type { DoctorView } from "../../src/model/diagnostics/doctor.ts"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"

describeAsRoot("deleted files in the run directory", () => {
  let cluster: TestCluster
  let node: TestNode
  let pid: string
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"] })
    node = cluster.node("n1")
    node.ovl("network create red")
    node.ovl("run -d --network red --name web -- sleep 1000")
    pid = node.machine.read("/run/ovl/ovl.pid").trim()
  })
  afterAll(() => cluster.close())

  const files = () => node.machine.sh("cd /run/ovl; cat ovl.pid data-dir kernel.json; ls workloads/*/workload.json")

  test("the daemon restores them, and goes on observing its names and its store", async () => {
    const before = files()
    // A running daemon could restore a file in a directory that `rm` has emptied and not yet removed.
    node.daemon?.signal("SIGSTOP")
    node.machine.sh("rm -r /run/ovl/*")
    node.daemon?.signal("SIGCONT")
    await until(() => node.try("status").status === 0, "the daemon answers again")
    await until(() => existsSync(node.machine.file("/run/ovl/workloads/web/workload.json")), "the record is back")
    expect(files()).toBe(before)
    expect(node.exec("web", "cat /etc/hostname")).toBe("web")
    const own = () => node.status().observations?.filter((each) => ["names", "store"].includes(each.function)) ?? []
    await until(() => own().filter(({ state }) => state === "working").length === 4, "names and writes work")
  })

  test.each(["/run/ovl/*", "/run/ovl"])("after `rm -r %s`, a workload's files in /etc get updates", async (deleted) => {
    // The file is read from outside, because `ovl exec` would restore it.
    const [workload] = node.json<WorkloadView[]>("ps")
    const hosts = () => node.machine.run(`nsenter -m -t ${workload!.pid} cat /etc/hosts`)
    node.daemon?.signal("SIGSTOP")
    node.machine.sh(`rm -r ${deleted}`)
    node.daemon?.signal("SIGCONT")
    await until(() => node.try("status").status === 0, "the daemon answers again")
    const network = `net${node.json<unknown[]>("network ls").length}`
    node.ovl(`network create ${network}`)
    node.ovl(`network connect ${network} web`)
    await until(() => hosts().includes(`web.${network}`), "/etc/hosts has the new network")
  })

  test("a stopped daemon without its files is named, and neither replaced nor torn down", () => {
    node.machine.sh(`kill -STOP ${pid}; rm -r /run/ovl`)
    const { checks, removed }: DoctorView = JSON.parse(node.try("doctor --fix --json").stdout)
    expect({
      removed,
      doctor: checks.find(({ name }) => name === "daemon")?.detail,
      status: node.try("status").stderr,
      serve: node.try("serve").stderr,
    }).toEqual({
      removed: [],
      doctor: `runs (pid ${pid}) but does not answer: it is stopped by a signal`,
      status: expect.stringContaining(`kill -CONT ${pid}`),
      serve: expect.stringContaining(`a daemon (pid ${pid}) already runs`),
    })
  })

  test("`down` ends that daemon and its workload", async () => {
    node.ovl("down")
    const namespaces = node.machine.run("ip netns ls")
    // The daemon's parent, nsenter, has stopped together with it.
    node.daemon?.signal("SIGCONT")
    await until(() => node.daemon?.running === false, "the daemon has ended")
    expect(namespaces).toBe("")
  })
})
