/** `start`, `restart`, `kill`, `pause` and `unpause` on real daemons, here and from another node. */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { releasedProgram } from "../compat/released.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { healthBecomes } from "../support/service-health.ts"
import { until } from "../support/wait.ts"
import { upgradeAllAtOnce } from "../compat/replace-program.ts"

setDefaultTimeout(120_000)

/** Reports its start and the signals that it gets, and has a child. */
const SERVICE = `trap 'echo hup' HUP; trap 'echo term; exit 0' TERM; sleep 1000 & echo up; while :; do wait; done`

describeAsRoot("the life of a workload", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    one.ovl("network create red --subnet 10.65.10.0/24")
    one.ovl("network create green --subnet 10.65.20.0/24")
    one.ovl("run -d --network red --name home")
  })
  afterEach(() => void two.try("rm --force web"))
  afterAll(() => cluster.close())

  const web = () => two.get<WorkloadView[]>("workloads").find(({ name }) => name === "web")!
  const log = () => two.ovl("logs web").split("\n")
  const logBecomes = (...lines: string[]) =>
    until(
      () => Bun.deepEquals(log(), lines),
      () => `the log is ${lines}: ${log()}`,
    )
  const becomes = (wanted: Partial<WorkloadView>) =>
    until(
      () => Bun.deepMatch(wanted, web()),
      () => `${JSON.stringify(wanted)}: ${JSON.stringify(web())}`,
    )
  const runWith = (options: string, ...command: string[]) =>
    two.ovl([...`run -d --name web --network red ${options}`.trim().split(" "), "--", ...command])
  async function run(options = ""): Promise<void> {
    runWith(options, "sh", "-c", SERVICE)
    await logBecomes("up")
  }
  const refusal = (line: string, node = two) => {
    const { status, stderr } = node.try(`${line} --json`)
    return `${status} ${JSON.parse(stderr).error.code}`
  }
  const processes = (column: string) => {
    const pids = two.machine.try("ip netns pids ovl-web").stdout.trim().replaceAll("\n", ",")
    return two.machine.try(`ps -o ${column}= -p ${pids}`).stdout.trim().split("\n")
  }
  const states = () => processes("state")
  const interfaces = () =>
    ["link", "-4 addr"]
      .map((what) => two.exec("web", `ip -br ${what}`))
      .join("\n")
      .replace(/@if\d+ */g, " ")
  const isReached = () => one.try("exec home ping -c1 -W2 web").status === 0

  test("kill, stop and restart keep addresses, MACs and the log; the namespace is a new one", async () => {
    await run("--network green --restart always --sysctl net.ipv4.ip_default_ttl=33")
    const overlay = () =>
      interfaces()
        .split("\n")
        .filter((line) => /^eth[01] /.test(line))
    const before = overlay()
    expect(before).toHaveLength(4)
    const lines = ["up"]
    for (const [commands, logged] of [
      [["kill", "start"], ["up"]],
      [
        ["stop", "start"],
        ["term", "up"],
      ],
      [["restart"], ["term", "up"]],
      [
        ["stop", "restart"],
        ["term", "up"],
      ],
    ] as const) {
      const { pid, id } = web()
      two.exec("web", "ip addr add 192.0.2.1/32 dev lo")
      for (const command of commands) expect(two.try(`${command} web`)).toMatchObject({ stdout: "web\n", stderr: "" })
      expect(web()).toMatchObject({ id, status: "running", exitCode: null, restartCount: 0 })
      expect(two.machine.try(`kill -0 ${pid}`).status).not.toBe(0)
      expect([overlay(), isReached()]).toEqual([before, true])
      expect(interfaces()).not.toContain("192.0.2.1")
      expect(two.exec("web", "sysctl -n net.ipv4.ip_default_ttl")).toBe("33")
      lines.push(...logged)
      await logBecomes(...lines)
    }
    const { pid } = web()
    expect(two.json<object>("start web")).toEqual({ done: ["web"], failed: [] })
    expect(web().pid).toBe(pid)
  })

  test("a published port closes with kill, and answers after start and restart", async () => {
    runWith("-p 8080:80", "python3", "-m", "http.server", "80")
    const answers = () => one.machine.try(`curl -sfm2 -o /dev/null ${two.address}:8080`).status === 0
    await until(answers, "the port answers")
    two.ovl("restart web")
    await until(answers, "the port answers after a restart")
    two.ovl("kill web")
    expect([web().exitCode, answers()]).toEqual([137, false])
    two.ovl("run -d --network red --name other -p 8080:80")
    expect(refusal("start web")).toBe("4 port_taken")
    two.ovl("rm --force other")
    two.ovl("start web")
    await until(answers, "the port answers after a start")
  })

  test("a member of a service fails when it is paused, leaves when it is killed, and returns", async () => {
    one.ovl("service create front --network red --port 80 --select web --check http:/ --interval 500ms")
    runWith("", "python3", "-m", "http.server", "80")
    const isListed = () => one.try("exec home getent hosts tasks.front").status === 0
    const answers = () => one.try("exec home curl -sfm2 -o /dev/null front").status === 0
    await until(answers, "the service answers")
    for (const [away, back] of [
      ["pause", "unpause"],
      ["kill", "start"],
      ["pause", "restart"],
    ]) {
      two.ovl(`${away} web`)
      // A service still tries and lists its only member while that answers late.
      await healthBecomes(one, "front", away === "pause" ? "web critical" : "")
      await until(() => isListed() === (away === "pause"), `the name follows ${away}`)
      two.ovl(`${back} web`)
      await healthBecomes(one, "front", "web passing")
      await until(() => isListed() && answers(), `it is back after ${back}`)
    }
    one.ovl("service rm front")
  })

  test("KILL and TERM end the restart policy; other signals do not", async () => {
    await run("--restart always")
    two.ovl("kill -s sighup web")
    await logBecomes("up", "hup")
    two.ovl("kill -s USR1 web")
    await logBecomes("up", "hup", "up")
    two.ovl("kill -s 15 web")
    await becomes({ status: "exited", exitCode: 0, restartCount: 1 })
    expect(["kill web", "pause web", "exec web true"].map((line) => two.try(line).stderr)).toEqual(
      Array(3).fill(expect.stringContaining("ovl start web")),
    )
    two.ovl("start web")
    two.ovl("kill web")
    expect(web()).toMatchObject({ status: "exited", exitCode: 137, restartCount: 0 })
    expect(refusal("kill -s NOPE web")).toBe("2 signal_invalid")
  })

  test("a paused member without a check is critical until unpause, also after a restart of the daemon", async () => {
    await run("")
    one.ovl("service create before --network red --port 80 --select web --check none")
    two.ovl("pause web")
    await healthBecomes(one, "before", "web critical")
    expect(one.try("service ls").stderr).toContain("the workload is paused")
    await two.stop("SIGKILL")
    await two.resume()
    one.ovl("service create after --network red --port 80 --select web --check none")
    await healthBecomes(one, "after", "web critical")
    await healthBecomes(one, "before", "web critical")
    two.ovl("unpause web")
    await healthBecomes(one, "before", "web passing")
    one.ovl("service rm before after")
  })

  test("pause stops every process until unpause, also across a restart of the daemon", async () => {
    await run("--restart unless-stopped")
    expect(refusal("unpause web")).toBe("4 workload_not_paused")
    two.ovl("pause web")
    two.ovl("kill -s HUP web")
    await two.stop("SIGKILL")
    await two.resume()
    expect([states(), log(), isReached()]).toEqual([["T", "T"], ["up"], true])
    expect(two.ovl("ps")).toMatch(/ web .* paused /)
    expect(two.status().problems).toContainEqual(expect.objectContaining({ code: "workload_paused" }))
    for (const line of ["pause web", "start web", "kill -s CONT web"]) expect(refusal(line)).toBe("4 workload_paused")
    expect(two.try("exec web true")).toMatchObject({ status: 4, stderr: expect.stringContaining("ovl unpause web") })
    expect(refusal("rm web")).toBe("4 workload_running")
    two.ovl("unpause web")
    await logBecomes("up", "hup")
    expect(web().paused).toBe(false)
    await until(() => states().join() === "S,S", "the command and its child sleep again")
  })

  test("a paused workload handles the SIGTERM of stop and restart; its policy replaces a killed command", async () => {
    await run("--restart always")
    for (const line of ["pause", "restart --grace 1m"]) two.ovl(`${line} web`)
    await logBecomes("up", "term", "up")
    two.ovl("pause web")
    two.machine.run(`kill -9 ${web().pid}`)
    await logBecomes("up", "term", "up", "up")
    expect(web().paused).toBe(false)
    for (const line of ["pause", "stop --grace 1m"]) two.ovl(`${line} web`)
    expect(web()).toMatchObject({ status: "exited", exitCode: 0, paused: false })
  })

  test("pause, restart and kill reach a child in a network namespace of its own", async () => {
    runWith("", "sh", "-c", "unshare --net sleep 1001 & while :; do wait; done")
    const child = () => two.machine.try(["pgrep", "-fx", "sleep 1001"]).stdout.trim()
    const state = (pid: string) => two.machine.try(`ps -o state= -p ${pid}`).stdout.trim().replace("Z", "")
    for (const end of ["restart", "kill"]) {
      await until(() => child() !== "", "it has started its child")
      const pid = child()
      two.ovl("pause web")
      expect(state(pid)).toBe("T")
      two.ovl("unpause web")
      expect(state(pid)).not.toBe("T")
      two.ovl(`${end} web`)
      await until(() => state(pid) === "", `the child has ended with ${end}`)
    }
  })

  test("a shell with job control does not find its job stopped after a pause", async () => {
    // On one processor and with the higher priority, the job is the first to act on a signal that both get.
    const script = "set -m; while :; do echo up; nice -n -20 sleep 1000; done"
    runWith("", ..."taskset -c 0 bash -c".split(" "), script)
    await until(() => states().join() === "S,S", "the shell waits for its job")
    for (let round = 0; round < 10; round++) for (const verb of ["pause", "unpause"]) two.ovl(`${verb} web`)
    expect(log()).toEqual(["up"])
  })

  test("a program with one thread in the namespace, as another daemon of a lab, is not paused or killed", async () => {
    await run()
    const script = [
      "import ctypes, os, threading, time",
      "threading.Thread(target=time.sleep, args=[1000], daemon=True).start()",
      "ctypes.CDLL(None).setns(os.open('/run/netns/ovl-web', os.O_RDONLY), 0)",
      "time.sleep(1000)",
    ]
    two.machine.start(["python3", "-c", script.join("; ")])
    await until(() => processes("comm").includes("python3"), "it has entered")
    const pid = processes("pid")[processes("comm").indexOf("python3")]!.trim()
    const statesAfter = ["pause", "kill"].map((verb) => {
      two.ovl(`${verb} web`)
      return two.machine.try(`ps -o state= -p ${pid}`).stdout.trim()
    })
    two.machine.try(`kill -9 ${pid}`)
    expect(statesAfter).toEqual(["S", "S"])
  })

  test("a restart is no repair of the kernel", async () => {
    await run()
    const { repairs } = two.status().kernel
    two.ovl("restart web")
    expect([isReached(), two.status().kernel.repairs]).toEqual([true, repairs])
  })

  test("start says what to do when the requested address is taken", async () => {
    await run("--ip 10.65.10.200")
    two.ovl("kill web")
    one.ovl("run -d --network red --name other --ip 10.65.10.200")
    const { status, stderr } = two.try("start web")
    one.ovl("rm --force other")
    expect([status, stderr]).toEqual([4, expect.stringMatching(/in use by other.*\nhint: .*`ovl start web`/)])
    two.ovl("start web")
  })

  test("without a command", () => {
    runWith("")
    const { ip } = two.endpoint("web")
    expect(refusal("kill -s HUP web")).toBe("4 workload_without_process")
    for (const commands of [["kill", "start"], ["kill -s TERM", "start"], ["restart"], ["pause", "unpause"]]) {
      for (const command of commands) two.ovl(`${command} web`)
      expect([two.endpoint("web").ip, isReached(), two.exec("web", "hostname")]).toEqual([ip, true, "web"])
    }
  })

  test("in the foreground: paused and killed, but not restarted", async () => {
    const caller = two.machine.start([...two.program, ..."run --name web --network red -- sleep 1000".split(" ")])
    await until(() => processes("comm").join() === "sleep", "it runs")
    expect(refusal("restart web")).toBe("4 workload_in_foreground")
    two.ovl("pause web")
    expect(states()).toEqual(["T"])
    two.ovl("kill web")
    expect((await caller.ended).status).toBe(137)
    expect(web()).toBeUndefined()
  })

  test("a failed start leaves an exited workload with its log; a taken address is reported", async () => {
    two.machine.run("cp /bin/sh /run/own-sh")
    runWith("", "/run/own-sh", "-c", SERVICE)
    await logBecomes("up")
    const ip = two.endpoint("web").ip!.split("/")[0]
    two.machine.run("mv /run/own-sh /run/moved-sh")
    expect(refusal("restart web")).toBe("3 command_not_found")
    expect([web().status, log().slice(0, 2), isReached()]).toEqual(["exited", ["up", "term"], false])
    two.machine.run("mv /run/moved-sh /run/own-sh")
    one.ovl(`run -d --network red --name other --ip ${ip}`)
    const { status, stderr } = one.try("start --node n2 web")
    one.ovl("rm --force other")
    expect([status, isReached()]).toEqual([0, true])
    expect(stderr).toContain(`on red: ${ip} is not available any more`)
  })

  test("commands that overlap leave one process, or nothing", async () => {
    await run("--restart always")
    const together = (...lines: string[]) =>
      Promise.all(lines.map((line) => two.machine.start([...two.program, ...line.split(" "), "web"]).ended))
    for (let round = 0; round < 4; round++) {
      await together("restart", "stop", "restart", "kill", "start", "pause")
      two.ovl("restart web")
      await until(() => states().join() === "S,S", "the command and its child run")
      expect([web().status, isReached()]).toEqual(["running", true])
    }
    await together("restart", "rm --force", "restart")
    expect([web(), two.machine.run("ls /run/netns /run/ovl/workloads")]).toEqual([
      undefined,
      expect.not.stringContaining("web"),
    ])
  })

  test("from another node, with audit records on the workload's node", async () => {
    await run()
    expect(one.try("kill web")).toMatchObject({ status: 3, stderr: expect.stringContaining("give --node n2") })
    const remote = () =>
      one.json<WorkloadView[]>("ps --node n2").map(({ name, status, paused }) => [name, status, paused])
    for (const [verb, status, paused] of [
      ["pause", "running", true],
      ["unpause", "running", false],
      ["restart", "running", false],
      ["kill", "exited", false],
      ["start", "running", false],
    ] as const) {
      expect(one.json<object>(`${verb} --node n2 web`)).toEqual({ done: ["web"], failed: [] })
      expect(remote()).toEqual([["web", status, paused]])
      await until(
        () => new RegExp(` audit (?=.*from=n1)(?=.*what=${verb} )`).test(two.daemon!.stderr),
        `the record of ${verb}`,
      )
    }
    expect(one.ovl("__complete restart --node n2 w")).toContain("web\trunning")
  })

  test("restart needs no server", async () => {
    await run()
    const before = interfaces()
    await one.stop()
    two.ovl("restart web")
    expect(interfaces()).toBe(before)
    await one.resume()
    await until(isReached, "it is reached")
  })

  test("a reboot leaves a killed workload exited, and brings back a started one, also if it was paused", async () => {
    await run("--restart unless-stopped")
    two.ovl("kill web")
    await reboot(two)
    await two.resume()
    expect(web().status).toBe("exited")
    two.ovl("start web")
    two.ovl("pause web")
    await reboot(two)
    await two.resume()
    await logBecomes("up")
    expect(web()).toMatchObject({ status: "running", paused: false })
  })

  test("down lets a paused workload handle SIGTERM", async () => {
    runWith("", "sh", "-c", `exec > /run/own.log; ${SERVICE}`)
    await until(() => two.machine.try("cat /run/own.log").stdout === "up\n", "it has started its child")
    two.ovl("pause web")
    two.ovl("down")
    expect(two.machine.read("/run/own.log")).toBe("up\nterm\n")
    await two.resume()
  })

  test("a limited node acts on its own workloads only", async () => {
    one.ovl("tenant create acme")
    one.ovl("network create --tenant acme lan")
    const limited = await cluster.addNode("n4")
    await limited.join(one)
    one.ovl("node update n4 --access limited --tenant acme")
    await until(() => limited.try("ps --node n1").status === 5, "it is limited")
    for (const [node, name] of [
      [one, "far"],
      [limited, "near"],
    ] as const)
      node.ovl(`run -d --tenant acme --network lan --name ${name} -- sleep 1000`)
    for (const verb of ["pause", "unpause", "restart", "kill", "start"]) {
      expect(refusal(`${verb} --tenant acme --node n1 far`, limited)).toBe("5 node_limited")
      limited.ovl(`${verb} --tenant acme --node n4 near`)
    }
    one.ovl("restart --tenant acme --node n4 near")
    one.ovl("tenant rm --force acme")
  })

  test("workloads that 0.3.0 has started", async () => {
    const released = releasedProgram("0.3.0")
    if ("missing" in released) throw new Error(released.missing)
    const old = await cluster.addNode("n3")
    old.program = [released.path]
    await old.serve()
    old.ovl("network create red")
    const names = ["a", "b", "c"]
    for (const name of names)
      old.ovl([...`run -d --network red --restart always --name ${name} -- sh -c`.split(" "), SERVICE])
    const logs = () => names.map((name) => old.ovl(`logs ${name}`)).join()
    await until(() => logs() === "up,up,up", logs)
    const addresses = () => names.map((name) => old.endpoint(name).ip)
    const before = addresses()
    old.ovl("stop c")
    await upgradeAllAtOnce([old])
    for (const line of ["pause a", "unpause a", "restart a", "kill b", "start b c"]) old.ovl(line)
    await until(() => logs() === "up\nterm\nup,up\nup,up\nterm\nup", logs)
    expect(addresses()).toEqual(before)
  })
})
