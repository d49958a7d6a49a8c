/** The logs of workloads on a host whose /run is small. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { releasedProgram } from "../compat/released.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { freeInRun, LOUD_NAMES, ROOM_BYTES, SMALL_RUN, startLoud, writeLoudly } from "../support/loud-workloads.ts"
import { describeAsRoot, testUnless } from "../support/needs.ts"
import { until } from "../support/wait.ts"

describeAsRoot("logs in a small /run", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeEach(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    node = cluster.node("n1")
    node.machine.run(SMALL_RUN)
  })
  afterEach(() => cluster.close())

  async function serve(): Promise<void> {
    await node.serve()
    node.ovl("network create red")
  }
  const run = (options: string, script: string) =>
    node.ovl([...`run -d --network red ${options} -- sh -c`.split(" "), script])
  const logOf = (name: string) => node.machine.read(`/run/ovl/workloads/${name}.log`)
  const find = (name: string) => node.get<WorkloadView[]>("workloads").find((each) => each.name === name)!

  test("loud workloads leave room and a quiet one's lines, also without a daemon", async () => {
    await serve()
    run("--name quiet", "seq 1000")
    await until(() => find("quiet").status === "exited", "quiet has ended")
    const quiet = logOf("quiet")
    startLoud(node, "--network red")
    await node.stop()
    await writeLoudly(node)
    expect(freeInRun(node)).toBeGreaterThan(ROOM_BYTES)
    await until(() => LOUD_NAMES.every((name) => logOf(name).endsWith("last\n")), "each log has its last line")
    for (const name of LOUD_NAMES)
      expect([...new Set(logOf(name).split("\n"))]).toEqual(["GET /index.html 200", "last", ""])
    expect(logOf("quiet")).toBe(quiet)
  })

  test("a log that others trim loses only its oldest lines, and `logs -f` misses none", async () => {
    await serve()
    const count = "i=400000; until [ -e /run/end ]; do echo $((i += 1)); sleep 0.01; done; echo end"
    run("--name counter", `seq 400000; ${count}`)
    await until(() => logOf("counter").includes("400001"), "the counter counts slowly")
    const follower = node.machine.start([...node.program, "logs", "-f", "--tail", "1", "counter"])
    await follower.waitForOutput("\n")
    startLoud(node, "--network red")
    await writeLoudly(node)
    node.machine.run("touch /run/end")
    const { stdout } = await follower.ended
    expect(logOf("counter")).not.toStartWith("1\n")
    for (const text of [stdout, logOf("counter")]) {
      const lines = text.trimEnd().split("\n")
      expect(lines.filter((line, at) => Number(line) !== Number(lines[0]) + at)).toEqual(["end"])
    }
  })

  test("a command restarts, and its exit status is kept, while another program has filled /run", async () => {
    await serve()
    run("--name web --restart on-failure:1", "trap 'exit 7' USR1; touch /run/started.$$; sleep 1000 & wait")
    const crash = async () => {
      await until(() => node.machine.try(`test -e /run/started.${find("web").pid}`).status === 0, "web has started")
      const { pid } = find("web")
      node.machine.sh(`cat /dev/zero >> /run/fill; kill -USR1 ${pid}`)
      await until(() => find("web").pid !== pid, "web has another process, or none")
    }
    await crash()
    await crash()
    await until(() => find("web").status === "exited", "web has ended")
    expect(find("web")).toMatchObject({ exitCode: 7, restartCount: 1 })
  })

  test("in a nearly full /run the daemon uses its unpacked library, but not that of another release", async () => {
    await node.serve()
    const restart = async (damage: string) => {
      await node.stop()
      node.machine.sh(`${damage}; cat /dev/zero >> /run/fill; truncate -s -256K /run/fill`)
      await node.resume()
      return node.machine.try(["test", "-e", `${node.dataDir}/tmp/lmdb.node`]).status === 0 ? "data directory" : "/run"
    }
    expect(await restart("true")).toBe("/run")
    expect(await restart("echo other > /run/ovl/tmp/lmdb.node")).toBe("data directory")
  })

  const released = releasedProgram("0.5.0")
  testUnless("missing" in released ? released.missing : null)(
    "the daemon starts although supervisors of 0.5.0 have filled /run, and keeps trimming their logs",
    async () => {
      node.program = "path" in released ? [released.path] : []
      await serve()
      startLoud(node, "--network red")
      run("--name later", "until [ -e /run/later ]; do sleep 0.2; done; seq 1300000; exec sleep 1000")
      await node.stop()
      await writeLoudly(node)
      await until(() => freeInRun(node) === 0, "/run is full")
      node.program = ovlCommand()
      await node.resume()
      node.machine.run("touch /run/later")
      const isTrimmed = (log: string) => log.length > 0 && !log.startsWith("1\n")
      await until(() => isTrimmed(logOf("later")), "the daemon has trimmed a log below 10 MB")
      expect(freeInRun(node)).toBeGreaterThan(ROOM_BYTES)
    },
  )
})
