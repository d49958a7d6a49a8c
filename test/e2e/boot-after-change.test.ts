/** A client node loses power or its daemon as soon as a command has returned, and starts while no server answers. */
import { afterEach, beforeEach, expect, setDefaultTimeout, test } from "bun:test"
import type { EndpointView } from "../../src/model/endpoints/endpoint.ts"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { OUTSIDE, ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { requestSync } from "../support/socket-request.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(60_000)

const CONNECT = "network connect back web --ifname back0"
const ATTACH_HOST = "attach --network back --host"
const ATTACH_GUEST = "attach --network back --tap vm0 --name vm"
const RUN_JOB = "run -d --network front --name job"

describeUnless(NOT_ROOT, notInstalled("nft"))("a boot without a server", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeEach(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    node = cluster.node("n2")
    node.ovl("network create front")
    node.ovl("network create back")
    node.ovl("run -d --network front --restart always --name web -- sleep 1000")
  })
  afterEach(() => cluster.close())

  async function bootAlone(): Promise<void> {
    await reboot(node)
    node.machine.sh("ip link del vm0 || true; ip link del ovlh-back || true; nft flush ruleset")
    await cluster.node("n1").stop()
    await node.resume()
  }
  async function loseAndRegainPower(): Promise<void> {
    await bootAlone()
    await until(() => node.get<WorkloadView[]>("workloads")[0]?.pid != null, "the workload runs")
  }
  /** Makes the node save its cluster state, as a daemon does when it stops. */
  async function restart(): Promise<void> {
    await node.stop()
    await node.resume()
  }
  const succeeds = (command: string) => node.machine.try(command).status === 0
  const isPublished = () => /\b18081\b/.test(node.machine.run("nft list ruleset"))

  test("filters the VXLAN of a running network that its saved cluster state lacks", async () => {
    await restart()
    node.machine.sh(`cp ${node.dataDir}/catalog.json /run/earlier.json`)
    node.ovl("network create late")
    node.ovl("run -d --network late --name job")
    const filter = () => node.machine.run("nft list chain inet ovl from-nodes")
    const before = filter()
    await node.stop("SIGKILL")
    await cluster.node("n1").stop()
    node.machine.sh(`cp /run/earlier.json ${node.dataDir}/catalog.json`)
    await node.resume()
    await until(() => node.status().kernel.lastReconcile !== null, "the daemon has compared the kernel")
    expect(filter()).toBe(before)
  })

  test("admits the packets of a tunnel that its saved cluster state lacks", async () => {
    await restart()
    node.machine.sh(`cp ${node.dataDir}/catalog.json /run/earlier.json`)
    node.ovl("network create late --secure")
    node.ovl("run -d --network late --name job")
    const admitted = () => node.machine.sh("iptables -S OVL-INPUT | grep -E 'ovl-wg|4794' || true")
    const before = admitted()
    expect(before).toContain("ovl-wg")
    await node.stop("SIGKILL")
    await cluster.node("n1").stop()
    node.machine.sh(`cp /run/earlier.json ${node.dataDir}/catalog.json`)
    await node.resume()
    await until(() => node.status().kernel.lastReconcile !== null, "the daemon has compared the kernel")
    expect(admitted()).toBe(before)
  })

  test.each([
    ["rm --force job", `${RUN_JOB} -- sleep 1000`],
    ["stop job", "start job"],
  ])("gives a workload its interface after `%s` with a saved cluster state that lacked it", async (end, start) => {
    await restart()
    node.machine.sh(`cp ${node.dataDir}/catalog.json /run/earlier.json`)
    node.ovl(`${RUN_JOB} -- sleep 1000`)
    await node.stop("SIGKILL")
    await cluster.node("n1").stop()
    node.machine.sh(`cp /run/earlier.json ${node.dataDir}/catalog.json`)
    await node.resume()
    node.ovl(end)
    await cluster.node("n1").resume()
    await until(() => node.try("status").status === 0, "the node has found its server")
    node.ovl(start)
    expect(node.exec("job", "ping -c1 -W5 web")).toContain("1 received")
  })

  const CHANGES = [
    { add: CONNECT, remove: "network disconnect back web", show: "ip -n ovl-web link show back0" },
    { add: ATTACH_HOST, remove: "detach n2", show: "ip link show ovlh-back" },
    { add: ATTACH_GUEST, remove: "detach vm", show: "ip link show vm0" },
  ]

  test.each(CHANGES)("has the interface of `$add`", async ({ add, show }) => {
    node.ovl(add)
    await loseAndRegainPower()
    expect(succeeds(show)).toBe(true)
  })

  const REMOVED_NETWORK = { ...CHANGES[1]!, remove: "network rm --force back" }

  test.each([...CHANGES, REMOVED_NETWORK])("lacks the interface after `$remove`", async ({ add, remove, show }) => {
    node.ovl(add)
    await restart()
    expect(succeeds(show)).toBe(true)
    node.ovl(remove)
    await loseAndRegainPower()
    expect(succeeds(show)).toBe(false)
  })

  test.each([
    { add: "network connect back plain --ifname back0", remove: "network disconnect back plain", netns: "ovl-plain" },
    { add: "attach --network back --netns mine --name mine --ifname back0", remove: "detach mine", netns: "mine" },
  ])("lacks the interface after `$remove` if only the daemon was killed", async ({ add, remove, netns }) => {
    const hasInterface = () => succeeds(`ip -n ${netns} link show back0`)
    node.machine.run("ip netns add mine")
    node.ovl("run -d --network front --name plain")
    node.ovl(add)
    await restart()
    expect(hasInterface()).toBe(true)
    node.ovl(remove)
    await node.stop("SIGKILL")
    await cluster.node("n1").stop()
    await node.resume()
    expect(hasInterface()).toBe(false)
  })

  test.each([
    { how: "`rm` and `run`", commands: ["rm --force job", RUN_JOB] },
    { how: "`run --replace`", commands: [`${RUN_JOB} --replace`] },
  ])("gives a workload no port of its predecessor after $how if only the daemon was killed", async ({ commands }) => {
    node.ovl(`${RUN_JOB} -p 18081:80`)
    await restart()
    expect(isPublished()).toBe(true)
    for (const command of commands) node.ovl(command)
    await node.stop("SIGKILL")
    await cluster.node("n1").stop()
    await node.resume()
    expect(isPublished()).toBe(false)
  })

  test("is foreseen by a forced removal of a network, which names only that network's silent nodes", () => {
    const server = cluster.node("n1")
    node.ovl(ATTACH_HOST)
    server.ovl("network create local")
    server.ovl("run -d --network local --name db")
    node.daemon!.signal("SIGSTOP")
    const local = server.try("network rm --force local")
    const back = server.try("network rm --force back")
    const api = requestSync(server.machine.file("/run/ovl/ovl.sock"), "DELETE", "/api/v1/networks/front?force=true")
    node.daemon!.signal("SIGCONT")
    const warning = /network back: (nodes have not confirmed|failed nodes lack) the change: n2/
    expect({ local, back, api }).toMatchObject({
      local: { status: 0, stderr: expect.not.stringContaining("n2") },
      back: { status: 0, stderr: expect.stringMatching(warning) },
      api: { status: 204 },
    })
  })

  test.each(["service update api --unpublish", "service rm api"])(
    "has no rule for the port after `%s`",
    async (close) => {
      node.ovl("service create api --network front --select web --port 80 --check none -p 18081:80")
      await restart()
      expect(isPublished()).toBe(true)
      node.ovl(close)
      await loseAndRegainPower()
      expect(isPublished()).toBe(false)
    },
  )

  test("sends nothing past a new default route", async () => {
    const reachesOutside = () => node.try(`exec web ping -c1 -W1 ${OUTSIDE}`).status === 0
    await restart()
    expect(reachesOutside()).toBe(true)
    node.ovl("route add front --to default --via vpn --from web")
    await loseAndRegainPower()
    expect(reachesOutside()).toBe(false)
  })

  async function fillDisk(): Promise<void> {
    const { machine, dataDir } = node
    await node.stop()
    machine.sh(
      `cp -a ${dataDir} /run/data && mount -t tmpfs -o size=4m,mode=700 small ${dataDir} && cp -a /run/data/. ${dataDir}`,
    )
    await node.resume()
    expect(machine.try(`cp /dev/zero ${dataDir}/filler`).stderr).toContain("No space left")
  }

  test("lacks an interface that was detached while the disk was full", async () => {
    node.ovl(ATTACH_HOST)
    await fillDisk()
    node.ovl("detach n2")
    await bootAlone()
    expect(succeeds("ip link show ovlh-back")).toBe(false)
  })

  test.each([
    { how: "was removed", commands: ["rm --force job"] },
    { how: "ended with the power", commands: [] },
  ])("restores workloads on a full disk, without the port of one that $how", async ({ commands }) => {
    node.ovl(`${RUN_JOB} -p 18081:80`)
    await fillDisk()
    for (const command of commands) node.ovl(command)
    await loseAndRegainPower()
    await until(() => !isPublished(), "the port is closed")
    await cluster.node("n1").resume()
    const names = () =>
      cluster
        .node("n1")
        .get<EndpointView[]>("endpoints")
        .map(({ name }) => name)
    await until(() => !names().includes("job"), "the cluster has freed the endpoint")
    expect(names()).toEqual(["web"])
  })

  // The full disk keeps the saved cluster state outdated for longer than the usual second.
  test("gives a workload no port of its predecessor if the daemon was killed in the middle of its start", async () => {
    node.ovl(`${RUN_JOB} -p 18081:80`)
    await fillDisk()
    node.ovl("rm --force job")
    const server = cluster.node("n1").daemon!
    server.signal("SIGSTOP")
    const run = node.machine.start([...node.program, ...RUN_JOB.split(" ")])
    await until(() => succeeds("test -e /run/netns/ovl-job"), "the new namespace exists")
    await node.stop("SIGKILL")
    server.signal("SIGKILL")
    server.signal("SIGCONT")
    await Promise.all([server.ended, run.ended])
    await node.resume()
    expect(isPublished()).toBe(false)
  })

  test("stops a workload on a full disk while no server answers, and refuses a detach that it cannot save", async () => {
    node.ovl(ATTACH_HOST)
    node.ovl(`${RUN_JOB} -p 18081:80`)
    await fillDisk()
    await cluster.node("n1").stop()
    node.ovl("rm --force job")
    expect(isPublished()).toBe(false)
    expect(node.try("detach n2")).toMatchObject({ status: 1, stderr: expect.stringContaining("no space left") })
  })

  /** Fills the disk so that deleting ovl's files frees nothing, as if another program took each free block at once. */
  async function keepDiskFull(): Promise<void> {
    await fillDisk()
    node.machine.sh(`cd ${node.dataDir}; for file in workloads/*.json catalog.json; do ln $file filler-$RANDOM; done`)
  }
  const web = () => node.get<WorkloadView[]>("workloads").find(({ name }) => name === "web")
  const unsavedWarnings = () => node.status().problems.filter(({ message }) => message.includes("is not saved"))
  async function freeDisk(): Promise<void> {
    node.machine.sh(`rm ${node.dataDir}/filler*`)
    await until(() => unsavedWarnings().length === 0, "the workloads are saved")
  }

  test("restarts a running workload on a full disk", async () => {
    await keepDiskFull()
    const before = web()!.pid
    node.ovl("restart web")
    expect(web()).toMatchObject({ status: "running", pid: expect.any(Number) })
    expect(web()!.pid).not.toBe(before)
  })

  test("starts a workload that was stopped on a full disk without a server, once a server answers", async () => {
    const savedState = () => node.machine.read(`${node.dataDir}/catalog.json`)
    node.ovl("run -d --network front --restart always --name other -- sleep 1000")
    const { id } = node.get<EndpointView[]>("endpoints").find(({ name }) => name === "web")!
    await keepDiskFull()
    await cluster.node("n1").stop()
    node.ovl("stop web")
    await freeDisk()
    const isSaved = () => succeeds(`test -e ${node.dataDir}/catalog.json`) && !savedState().includes(id)
    await until(isSaved, "the saved cluster state lacks the endpoint")
    await reboot(node)
    await node.resume()
    const isNamed = () => node.status().problems.some(({ message }) => message.startsWith("workload web has not"))
    await until(isNamed, "the status names the workload that waits for a server")
    await cluster.node("n1").resume()
    await until(
      () => web()?.pid != null,
      () => `the workload runs: ${node.ovl("ps -a")}`,
      30_000,
    )
    expect(isNamed()).toBe(false)
  })

  test("refuses a connect that a full disk cannot save, and changes nothing", async () => {
    await keepDiskFull()
    expect(node.try(CONNECT)).toMatchObject({ status: 1, stderr: expect.stringContaining("no space left") })
    expect(succeeds("ip -n ovl-web link show back0")).toBe(false)
    expect(succeeds(`test -e ${node.dataDir}/catalog.json`)).toBe(true)
    await freeDisk()
    node.ovl(CONNECT)
    await loseAndRegainPower()
    expect(succeeds("ip -n ovl-web link show back0")).toBe(true)
  })

  test("names a read-only disk as the cause, and removes a workload that has no file on it", async () => {
    const errorOf = (command: string) => JSON.parse(node.try(`${command} --json`).stderr).error.code
    node.ovl(ATTACH_HOST)
    node.ovl(RUN_JOB)
    await fillDisk()
    node.machine.sh(`rm ${node.dataDir}/filler && mount -o remount,ro ${node.dataDir}`)
    node.ovl("rm --force job")
    expect(errorOf("rm --force web")).toBe("data_read_only")
    await cluster.node("n1").stop()
    expect(errorOf("detach n2")).toBe("data_read_only")
  })

  test("has the former workload after `run --replace` has failed on a full disk", async () => {
    await keepDiskFull()
    const { stderr } = node.try("run -d --network front --restart always --name web --replace -- sleep 2000")
    expect(stderr).toContain("the former web runs again")
    expect(unsavedWarnings()).toMatchObject([{ code: "disk_full", message: expect.stringContaining("web") }])
    await freeDisk()
    await loseAndRegainPower()
    expect(web()?.command).toEqual(["sleep", "1000"])
  })

  test("has the former workload if only its own file fits after a failed `run --replace`", async () => {
    await fillDisk()
    node.machine.sh(`cd ${node.dataDir}; ln catalog.json filler-catalog`)
    const large = `-e LARGE=${"x".repeat(5_000)}`
    const { stderr } = node.try(`run -d --network front --restart always --name web --replace ${large} -- sleep 2000`)
    expect(stderr).toContain("the former web runs again")
  })

  test.each([false, true])(
    "has a workload that was asked to stop, and then restarted on a full disk (daemon restarted: %p)",
    async (restarts) => {
      const options = "--network front --restart unless-stopped --stop-timeout 1s --name web --replace"
      node.ovl(["run", "-d", ...options.split(" "), "--", "sh", "-c", "trap '' TERM; echo ready; sleep 1000"])
      await until(() => node.ovl("logs web") === "ready", "the workload ignores SIGTERM")
      node.ovl("kill -s TERM web")
      await keepDiskFull()
      node.ovl("restart web")
      if (restarts) await restart()
      expect(unsavedWarnings()).toHaveLength(1)
      expect(node.try(`down -q --dry-run --data-dir ${node.dataDir}`).stderr).toContain("workload web is not saved")
      await freeDisk()
      await loseAndRegainPower()
    },
  )

  test("leaves a workload stopped whose daemon was killed during `stop`", async () => {
    const options = "--network front --restart unless-stopped --stop-timeout 50s --name web --replace"
    const command = "trap 'echo asked' TERM; echo ready; while :; do sleep 0.1; done"
    node.ovl(["run", "-d", ...options.split(" "), "--", "sh", "-c", command])
    await until(() => node.ovl("logs web") === "ready", "the workload ignores SIGTERM")
    const stop = node.machine.start([...ovlCommand(), "stop", "web"])
    await until(() => node.ovl("logs web").includes("asked"), "the stop has begun")
    await node.stop("SIGKILL")
    await stop.ended
    await node.resume()
    await bootAlone()
    expect(web()?.status).toBe("exited")
  })

  test.each([false, true])(
    "has a workload that was stopped on a full disk (daemon restarted: %p)",
    async (restarts) => {
      node.ovl("run -d --network front --restart unless-stopped --name web --replace -- sleep 1000")
      await keepDiskFull()
      node.ovl("stop web")
      if (restarts) await restart()
      expect(node.try(`down --dry-run --data-dir ${node.dataDir}`).stderr).toContain("workload web is not saved")
      expect(unsavedWarnings()).toHaveLength(1)
      await freeDisk()
      await bootAlone()
      expect(web()?.status).toBe("exited")
    },
  )

  test("keeps the saved cluster state and the workload if `start` fails on a full disk", async () => {
    node.ovl(`${RUN_JOB} --restart unless-stopped -- sleep 1000`)
    node.ovl("stop job")
    await keepDiskFull()
    node.ovl("stop web")
    await cluster.node("n1").stop()
    expect([node.try("start web").status, node.try("start job").status]).not.toContain(0)
    expect(succeeds(`ls ${node.dataDir}/catalog.json ${node.dataDir}/workloads/job.json`)).toBe(true)
  })

  test("has the saved cluster state after changes of labels and workloads while the disk was full", async () => {
    node.ovl("run -d --network front --name job")
    await fillDisk()
    node.ovl("network update front --label team=a")
    node.ovl("rm --force job")
    expect(node.daemon!.stderr).not.toContain("deleted the outdated copy")
    expect(succeeds(`test -e ${node.dataDir}/catalog.json`)).toBe(true)
  })
})
