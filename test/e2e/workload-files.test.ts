/** Output and directories of workloads, on a node with a small, relative run directory, a strict umask and a log that cannot be written. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { existsSync } from "node:fs"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"

describeAsRoot("files of workloads", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    node = cluster.node("n1")
    node.machine.sh("mkdir -p /run/ovl && mount -t tmpfs -o size=32m,mode=700 none /run/ovl")
    const serve = [...node.program, "serve", "--advertise", node.address, "--run-dir", "ovl"]
    node.daemon = node.machine.start(["sh", "-c", 'cd /run && umask 077 && exec "$@" 2>/dev/full', "sh", ...serve])
    await node.daemon.waitForOutput("is ready")
    node.ovl("network create red")
  })
  afterAll(() => cluster.close())

  const runWords = (options: string, script: string) => [
    ...`run -d --network red ${options} -- sh -c`.split(" "),
    script,
  ]
  const logs = (name: string, text: string) =>
    until(
      () => node.ovl(`logs ${name}`).includes(text),
      () => `${text} in ${node.ovl(`logs ${name}`).slice(-300)}`,
    )

  test("any user can open /dev/stdout and /dev/stderr", async () => {
    node.ovl(runWords("--name web --user 1234", "echo one >/dev/stdout; echo two >/dev/stderr; echo three"))
    await logs("web", "one\ntwo\nthree")
  })

  test("the daemon's umask reaches the workload, but does not hide /etc/hosts and /etc/resolv.conf from a user", async () => {
    node.ovl(runWords("--name reader --user 1234", "cat /etc/hosts /etc/resolv.conf >/dev/null; echo $? $(umask) end"))
    await logs("reader", "end")
    expect(node.ovl("logs reader").trim()).toBe("0 0077 end")
  })

  test("ovl ignores BUN_OPTIONS, and passes it to a workload on request", () => {
    const env = { BUN_OPTIONS: "--preload=./x.ts" }
    const done = node.try("run --network red -e BUN_OPTIONS -e BUN_BE_BUN=1 -- printenv BUN_OPTIONS BUN_BE_BUN", {
      env,
    })
    expect(done).toMatchObject({ status: 0, stdout: "--preload=./x.ts\n1\n" })
  })

  test("--user drops the supplementary groups of root", () => {
    const withGroups = (...command: string[]) => node.machine.run(["setpriv", "--groups", "6,42", ...command]).trim()
    expect(withGroups("id", "-G")).toBe("0 6 42")
    expect(withGroups(...node.program, ..."run --network red --user 1234:5 -- id -G".split(" "))).toBe("5")
  })

  test("a workload may be named like the log of another", async () => {
    node.ovl(runWords("--name web.log", "echo own"))
    await logs("web.log", "own")
    expect(node.machine.read("/run/ovl/workloads/web.log.log")).toBe("own\n")
    node.ovl("rm --force web.log")
    expect(node.ovl("logs web")).toContain("three")
  })

  test("a short name does not remove the workload whose id begins with it", () => {
    const { id } = node.get<WorkloadView[]>("workloads")[0]!
    expect(node.try(`rm --force ${id.slice(0, 2)}`).status).toBe(3)
    expect(node.try(`rm --force ${id.slice(0, 4)}`).status).toBe(0)
  })

  test("a command whose directory is gone does not restart in the host's root", async () => {
    const run = [...node.program, ...runWords("--name site --restart always", 'echo "[$(ls)]"; rm -rf /run/site')]
    node.machine.run(["sh", "-c", 'mkdir -p /run/site/page && cd /run/site && exec "$@"', "sh", ...run])
    await logs("site", "[page]\novl: working directory /run/site is missing: starting in an empty one\n[]")
    node.ovl("rm --force site")
  })

  test("a command line of more than 128 KiB arrives whole", () => {
    const words = ["😀", "ä", "x"].map((character) => character.repeat(25_000))
    expect(node.ovl(["run", "--network", "red", "--", "echo", ...words])).toBe(words.join(" "))
  })

  test("a full run directory costs output, not the command", async () => {
    const wait = (file: string) => `until [ -e /run/${file} ]; do sleep 0.05; done`
    const script = `${wait("full")}; seq 200000 && touch /run/written; ${wait("free")}; echo alive`
    node.ovl(runWords("--name loud", script))
    node.machine.sh("cat /dev/zero >/run/ovl/fill; touch /run/full")
    await until(() => existsSync(node.machine.file("/run/written")), "the command has written its output")
    expect(JSON.parse(node.try(runWords("--json", "true")).stderr).error.code).toBe("disk_full")
    node.machine.sh("rm /run/ovl/fill; touch /run/free")
    await logs("loud", "alive")
  })
})
