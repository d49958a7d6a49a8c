/** The private writable memory of ovl's processes, which a host with `vm.overcommit_memory=2` charges in full. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { DAEMON_SWEEPS } from "../../src/base/runtime-memory.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"

/** A limit of the process stands for strict overcommit, which a test cannot set. Bun's own sizes would fit below it. */
const DATA_LIMIT_KIB = 32 * 2 ** 20
/** A daemon with any one of Bun's default sizes would have more. */
const DAEMON_MAX_MIB = 2_048
/** A supervisor with one of Bun's default sizes, or with the daemon's, would have more. */
const SUPERVISOR_MAX_MIB = 1_024

describeAsRoot("mapped memory", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"] })
    node = cluster.node("n1")
    node.ovl("network create red --internal")
  })
  afterAll(() => cluster.close())

  function statusField(pid: number, name: string): number {
    return Number(new RegExp(`^${name}:\\s+(\\d+)`, "m").exec(node.machine.run(`cat /proc/${pid}/status`))![1])
  }

  const mappedMib = (pid: number) => statusField(pid, "VmData") / 1_024

  /** Restarts the daemon with a data limit by a line of bash, in which "$@" is ovl. Resolves with the daemon's pid. */
  async function startBy(line: string): Promise<number> {
    await node.stop()
    node.daemon = node.machine.start([
      "bash",
      "-c",
      `ulimit -d ${DATA_LIMIT_KIB}; exec ${line} --advertise ${node.address}`,
      "-",
      ...ovlCommand(),
    ])
    await node.daemon.waitForOutput("is ready")
    return Number(node.machine.run("cat /run/ovl/ovl.pid"))
  }

  function runDetached(name: string): number {
    node.ovl(`run -d --network red --name ${name} -- sleep 1000`)
    return node.json<{ name: string; pid: number }[]>("ps").find((each) => each.name === name)!.pid
  }

  test("a daemon without a limit keeps Bun's mappings, and its allocator sweeps less often", async () => {
    await node.stop()
    await node.serve({ env: { MIMALLOC_VERBOSE: "1" } })
    const intervals = Array.from(node.daemon!.stderr.matchAll(/'purge_holes_min_interval': (\d+)/g), ([, ms]) => ms)
    expect(intervals).toContain(DAEMON_SWEEPS.MIMALLOC_PURGE_HOLES_MIN_INTERVAL)
    expect(mappedMib(Number(node.machine.run("cat /run/ovl/ovl.pid")))).toBeGreaterThan(DAEMON_MAX_MIB)
  })

  test("the daemon has smaller mappings, and keeps its name", async () => {
    const pid = await startBy('"$@" --no-color join')
    expect(mappedMib(pid)).toBeLessThan(DAEMON_MAX_MIB)
    expect(node.machine.run(`cat /proc/${pid}/comm`)).toBe("ovl\n")
  })

  test("the daemon starts under a limit that leaves no room for Bun's default space for code", async () => {
    await startBy(`prlimit --data=${1_900 * 2 ** 20} "$@" serve`)
    expect(node.ovl("network ls -q")).not.toBe("")
  })

  test("a size that the caller has set stays", async () => {
    expect(mappedMib(await startBy('env BUN_JSC_structureHeapSizeInKB=2097152 "$@" serve'))).toBeGreaterThan(2_048)
  })

  test("the daemon reads a file from a descriptor of its caller", async () => {
    await startBy(`env OVL_CONFIG=<(echo 'http: 127.0.0.1:8599') "$@" serve`)
    expect(node.machine.run("ss -Hltn")).toContain("127.0.0.1:8599")
  })

  test("a supervisor maps less than the daemon", () => {
    for (const name of ["first", "second"])
      expect(mappedMib(statusField(runDetached(name), "PPid"))).toBeLessThan(SUPERVISOR_MAX_MIB)
  })

  test("a workload's command inherits none of the sizes", () => {
    const detached = node.machine.run(`cat /proc/${runDetached("plain")}/environ`)
    for (const variables of [detached, node.ovl("run --network red -- env"), node.ovl("exec plain env")])
      expect(variables).not.toMatch(/BUN_JSC|MIMALLOC/)
  })
})
