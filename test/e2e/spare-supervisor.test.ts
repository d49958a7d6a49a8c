/** The supervisor that the daemon starts ahead for the next `ovl run -d` with a command. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { chmodSync, copyFileSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"

describeAsRoot("a spare supervisor", () => {
  let cluster: TestCluster
  let node: TestNode
  let installed: string
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    node = cluster.node("n1")
    installed = join(cluster.scratch, "ovl")
    copyFileSync(ovlCommand()[0]!, installed)
    node.program = [installed]
    await node.serve()
    node.ovl("network create red")
  })
  afterAll(() => cluster.close())

  const find = (name: string) => node.get<WorkloadView[]>("workloads").find((each) => each.name === name)!
  const run = (name: string, script: string, options = "", env = {}) => {
    const words = `run -d --network red --name ${name} ${options}`.trim().split(" ")
    node.ovl([...words, "--", "sh", "-c", script], { env })
    return find(name).pid
  }
  const waiting = () => node.machine.try(["pgrep", "-f", "__enter -$"]).stdout.trim()
  const isAlive = (pid: number) => /^[^ZX]/.test(node.machine.try(`ps -o stat= -p ${pid}`).stdout)

  /** Runs a workload and waits for the spare that follows it. Returns the spare's pid and that of its child. */
  async function spareAfter(name: string): Promise<{ supervisor: number; command: number }> {
    run(name, "exec sleep 1000")
    await until(() => waiting() !== "", "a spare waits")
    const command = Number(waiting())
    return { command, supervisor: Number(node.machine.run(`ps -o ppid= -p ${command}`)) }
  }

  test("the next run starts no process, and its command has the caller's settings and no other descriptor", async () => {
    const { command, supervisor } = await spareAfter("first")
    const script = "id -un; echo $LANG $COLOUR; hostname; readlink /proc/$$/fd/0; ls /proc/$$/fd; echo end >/dev/stdout"
    expect(run("second", `${script}; exec sleep 1000`, "-u nobody -e COLOUR=red", { LANG: "POSIX" })).toBe(command)
    await until(() => node.ovl("logs second").endsWith("end"), "the command has printed")
    expect(node.ovl("logs second")).toBe("nobody\nPOSIX red\nsecond\n/dev/null\n0\n1\n2\nend")
    expect(node.machine.run(`readlink /proc/${supervisor}/fd/2`)).toBe("/run/ovl/workloads/second.log\n")
  })

  test.each(["supervisor", "command"] as const)("a run succeeds after the spare's %s was killed", async (which) => {
    const pids = await spareAfter(`before-${which}`)
    node.machine.run(`kill -9 ${pids[which]}`)
    await until(() => !isAlive(pids[which]) && !isAlive(pids.command), "the waiting process ends")
    expect(run(`after-${which}`, "exec sleep 1000")).toBeGreaterThan(pids.command)
  })

  test("it ends with a daemon that is killed, and the running commands do not", async () => {
    const { supervisor } = await spareAfter("survivor")
    const { pid } = find("survivor")
    await node.stop("SIGKILL")
    await until(() => !isAlive(supervisor) && waiting() === "", "the spare ends")
    await node.resume()
    expect(find("survivor")).toMatchObject({ status: "running", pid })
  })

  /** Stops one process of the spare, begins a run with a restart policy, and kills the daemon that waits for the start. */
  async function killDuringRun(name: string, stopped: "supervisor" | "command") {
    const pids = await spareAfter(`before-${name}`)
    node.machine.run(`kill -STOP ${pids[stopped]}`)
    const options = `run -d --network red --name ${name} --restart always`.split(" ")
    node.machine.start([...node.program, ...options, "--", "sh", "-c", "echo started; exec sleep 1000"])
    const lastFile = `/run/ovl/workloads/${name}${stopped === "supervisor" ? "/start.json" : ".log"}`
    await until(() => node.machine.try(`test -e ${lastFile}`).status === 0, `${lastFile} exists`)
    // The daemon answers only after the turn in which it has handed the task over.
    find(name)
    await node.stop("SIGKILL")
    return { ...pids, output: () => node.machine.try(`cat /run/ovl/workloads/${name}.log`).stdout }
  }

  test("a command whose start a killed daemon has not recorded is not started a second time", async () => {
    const { command, output } = await killDuringRun("unrecorded", "command")
    node.machine.run(`kill -CONT ${command}`)
    await until(() => output() !== "", "the command has started")
    await node.resume()
    await until(() => find("unrecorded").pid !== null, "the workload has a process")
    expect({ pid: find("unrecorded").pid, output: output() }).toEqual({ pid: command, output: "started\n" })
  })

  test("such a command is still known to a later daemon after its log was rotated", async () => {
    const { command, output } = await killDuringRun("rotated", "command")
    node.machine.run(`kill -CONT ${command}`)
    await until(() => output() !== "", "the command has started")
    await node.resume()
    node.machine.run("mv /run/ovl/workloads/rotated.log /run/rotated.log.1")
    await node.resume()
    await until(() => find("rotated").pid !== null, "the workload has a process")
    expect(find("rotated").pid).toBe(command)
  })

  test("a spare that reads its task after the daemon was killed leaves the command to the next daemon", async () => {
    const { supervisor, output } = await killDuringRun("late", "supervisor")
    await node.resume()
    await until(() => output() !== "", "the next daemon has started the command")
    node.machine.run(`kill -CONT ${supervisor}`)
    await until(() => !isAlive(supervisor) || output() !== "started\n", "the spare has acted")
    expect(output()).toBe("started\n")
  })

  test("after the executable was replaced, a run starts the new one, in the form that every version takes", async () => {
    const { supervisor } = await spareAfter("before")
    const calls = join(cluster.scratch, "calls")
    const program = `#!/bin/sh\necho "$*" >>${calls}\nexec ${ovlCommand().join(" ")} "$@"\n`
    writeFileSync(`${installed}.new`, program, { mode: 0o755 })
    renameSync(`${installed}.new`, installed)
    node.program = ovlCommand()
    run("after", "exec sleep 1000")
    await until(() => !isAlive(supervisor), "the outdated spare ends")
    expect(readFileSync(calls, "utf8")).toBe("__supervise /run/ovl/workloads/after\n")
  })

  test("a run whose supervisor does not start says why, since its log is deleted", () => {
    const failure = () => node.try("run -d --network red --name none -- true").stderr
    writeFileSync(`${installed}.new`, "#!/bin/sh\necho out of memory >&2\n", { mode: 0o755 })
    renameSync(`${installed}.new`, installed)
    expect(failure()).toContain("the supervisor did not start the command: out of memory\n")
    chmodSync(installed, 0o644)
    expect(failure()).toMatch(/did not start the command: .*permission denied/i)
  })

  test("after the executable was deleted, a run starts the daemon's own", () => {
    rmSync(installed)
    expect(node.try("run -d --network red --name deleted -- sleep 1000").status).toBe(0)
  })
})
