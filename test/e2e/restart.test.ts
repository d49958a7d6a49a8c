/** Killed and restarted daemons: the data plane continues, and only differences are repaired. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { OUTSIDE, ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { hiddenNamespaces, kernelText, links, rulesOf } from "../support/kernel-view.ts"
import type { Background } from "../support/host.ts"
import { delayFault, holdFault, until } from "../support/wait.ts"
import { withTrace, tracedWrites } from "../support/netlink-writes.ts"
import { describeAsRoot } from "../support/needs.ts"

const TRACE = "/run/netlink-trace"

describeAsRoot("a killed daemon", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    one = cluster.node("n1")
    two = cluster.node("n2")
    for (const name of ["red", "green"]) one.ovl(`network create ${name} --subnet 10.65.10.0/24`)
    for (const node of cluster.nodes)
      for (const network of ["red", "green"]) node.ovl(`run -d --network ${network} --name ${network}_${node.name}`)
  })
  afterAll(() => cluster.close())

  /** Restarts it under strace; returns its writes to the kernel, a line each. */
  const restartTraced = async (node: TestNode) => {
    node.daemon = node.machine.start([...withTrace(TRACE), ...ovlCommand(), "join", "--advertise", node.address])
    await node.daemon.waitForOutput("is ready")
    return tracedWrites(node.machine, TRACE)
  }
  /** The daemon gives a new namespace an id shortly after the attach. A daemon that is killed earlier leaves that to the next. */
  const watchesAll = (node: TestNode) =>
    node.machine
      .run("ip netns list")
      .trim()
      .split("\n")
      .every((line) => line.includes("(id: "))
  /** Stops strace with the daemon, and starts the daemon without it. */
  const endTraced = async (node: TestNode) => {
    node.machine.run(["sh", "-c", "kill -9 $(cat /run/ovl/ovl.pid)"])
    await node.daemon?.ended
    await node.resume()
  }

  test("loses no ping when it restarts on both sides, and writes nothing to the kernel (pain 9)", async () => {
    const ping = pinging(one, "ovl-red_n1", "10.65.10.3", 400)
    await ping.waitForOutput("bytes from")
    for (const node of cluster.nodes) await until(() => watchesAll(node))
    await two.stop("SIGKILL")
    await one.stop("SIGKILL")
    await holdFault(300)
    expect(await restartTraced(one)).toEqual([])
    expect(await restartTraced(two)).toEqual([])
    const { stdout } = await ping.ended
    expect(stdout).toContain("400 packets transmitted, 400 received, 0% packet loss")
    for (const node of cluster.nodes) {
      expect(node.status().kernel).toMatchObject({ inSync: true, repairs: 0 })
      await endTraced(node)
    }
  })

  test("repairs what was changed while it was down, and nothing else", async () => {
    const hidden = one.hidden("red")
    const untouched = () =>
      links(one, "ovl-green_n1").map((link) =>
        `${link.ifname} ${JSON.stringify(link)}`.replace(/"(gc|hello)_timer":[^,]+/g, ""),
      )
    const before = kernelText(one)
    const wasUntouched = untouched()
    await one.stop("SIGKILL")
    one.machine.run(`ip netns exec ${hidden} bridge fdb del 02:42:0a:41:0a:03 dev vxlan1 dst ${two.address} self`)
    one.machine.run(
      `ip netns exec ${hidden} bridge fdb add 02:42:0a:41:0a:77 dev vxlan1 dst 192.168.1.99 self permanent`,
    )
    one.machine.run(`ip -n ${hidden} neigh replace 10.65.10.3 lladdr 02:00:00:00:00:01 dev vxlan1 nud permanent`)
    one.machine.run(`ip -n ${hidden} neigh add 10.65.10.88 lladdr 02:00:00:00:00:01 dev vxlan1 nud permanent`)
    one.machine.run("ip -n ovl-red_n1 link del eth0")
    one.machine.run("ip -n ovl-red_n1 link del eth1")
    one.machine.run("iptables -D FORWARD 1")
    one.machine.run("nft flush chain inet ovl from-nodes")
    one.machine.run("ip addr del 172.18.0.1/16 dev ovl_gwbridge")
    // Proves that the trace shows writes, in the node's namespace and in a hidden one.
    const writes = (await restartTraced(one)).join("\n")
    for (const kind of [/RTM_NEWLINK/, /NFT_MSG_NEWRULE/, /nlmsg_type=0x1c/]) expect(writes).toMatch(kind)
    expect(kernelText(one)).toEqual(before)
    expect(untouched()).toEqual(wasUntouched)
    expect(one.status().kernel.repairs).toBeGreaterThan(5)
    one.exec("red_n1", "ping -c1 -W1 red_n2")
    one.exec("red_n1", `ping -c1 -W1 ${OUTSIDE}`)
    await endTraced(one)
  })

  test("recreates a deleted hidden namespace with its objects", async () => {
    const before = kernelText(one)
    await one.stop("SIGKILL")
    one.machine.run(`ip -n ${hiddenNamespaces(one)[0]} link del vxlan1`)
    for (const name of hiddenNamespaces(one)) one.machine.run(`ip netns del ${name}`)
    one.machine.run("iptables -t nat -F OVL-POSTROUTING")
    await one.resume()
    expect(kernelText(one)).toEqual(before)
    one.exec("red_n1", "ping -c1 -W1 red_n2")
    one.exec("green_n1", "ping -c1 -W1 green_n2")
  })

  test("recreates a deleted egress bridge with its ports", async () => {
    const before = kernelText(one)
    await one.stop("SIGKILL")
    one.machine.run("ip link del ovl_gwbridge")
    await one.resume()
    expect(kernelText(one)).toEqual(before)
    one.exec("red_n1", `ping -c1 -W1 ${OUTSIDE}`)
  })

  test("reports a foreign link with a name it needs, keeps its rules, and repairs when the name is free", async () => {
    const before = kernelText(one)
    const port = `ovl${one.endpoint("red_n1").id.slice(0, 12)}`
    await one.stop("SIGKILL")
    one.machine.run(`ip link del ${port}`)
    one.machine.run(`ip link add ${port} type bridge`)
    const foreignLink = () => one.machine.run(`ip -details link show ${port}`).replace(/\w+_timer +[\d.]+/g, "")
    const asCreated = foreignLink()
    await one.resume()
    const status = one.status()
    expect([status.health, status.kernel.inSync]).toEqual(["degraded", false])
    expect(status.problems[0]).toMatchObject({ code: "kernel_not_in_sync", message: expect.stringContaining(port) })
    await until(() => two.try("status").status === 0, "the other node finds its server again")
    two.ovl("run -d --network green --name passing")
    two.ovl("rm --force passing")
    expect(rulesOf(one)).toBe(JSON.stringify((JSON.parse(before) as unknown[]).at(-1)))
    const { lastReconcile } = one.status().kernel
    await until(() => one.status().kernel.lastReconcile !== lastReconcile, "the daemon has tried again")
    expect(foreignLink()).toBe(asCreated)
    one.machine.run(`ip link del ${port}`)
    await until(() => one.try("status").status === 0, "it repairs by itself")
    expect(kernelText(one)).toBe(before)
    one.exec("red_n1", `ping -c1 -W1 ${OUTSIDE}`)
  })

  test("a client without its server keeps the data plane, reports it, and continues when the server is back (pain 26)", async () => {
    await one.stop("SIGKILL")
    await two.stop("SIGKILL")
    const ping = pinging(two, "ovl-red_n2", "10.65.10.2", 100)
    expect(await restartTraced(two)).toEqual([])
    expect((await ping.ended).stdout).toContain("100 received, 0% packet loss")
    const degraded = two.try("status --json")
    expect(degraded.status).toBe(7)
    expect(JSON.parse(degraded.stdout)).toMatchObject({ health: "degraded", problems: [{ code: "no_leader" }] })
    expect(two.try("network create blue --subnet 10.1.1.0/24").status).toBe(6)
    await one.resume()
    await until(() => two.try("status").status === 0, "the client finds its server again")
    expect(two.status().kernel).toMatchObject({ inSync: true, repairs: 0 })
    await endTraced(two)
  })

  test("SIGTERM stops it with status 0 and keeps the data plane", async () => {
    const before = kernelText(two)
    expect((await two.stop("SIGTERM"))?.status).toBe(0)
    expect(two.try("status").status).toBe(6)
    expect(kernelText(two)).toBe(before)
    one.exec("red_n1", "ping -c1 -W1 10.65.10.3")
    await two.resume()
  })

  test("workloads continue: output, exit status, and an exit while no daemon ran", async () => {
    const go = (name: string) => `${cluster.scratch}/go-${name}`
    const wait = (name: string) => `until [ -e ${go(name)} ]; do sleep 0.02; done`
    const run = (name: string, script: string) =>
      one.ovl(["run", "-d", "--network", "red", "--name", name, "--", "sh", "-c", script])
    const row = (name: string) => one.json<WorkloadView[]>("ps").find((each) => each.name === name)
    run("long", `echo first; ${wait("long")}; echo second; exit 7`)
    run("short", `${wait("short")}; echo done; exit 3`)
    const supervisor = one.machine.run(`ps -o ppid= -p ${row("short")!.pid}`).trim()
    await one.stop("SIGKILL")
    writeFileSync(go("short"), "")
    await until(() => !/^[^Z]/.test(one.machine.try(`ps -o stat= -p ${supervisor}`).stdout), "its supervisor ends")
    await one.resume()
    expect(row("short")).toMatchObject({ status: "exited", exitCode: 3, pid: null })
    expect(one.ovl("logs short")).toBe("done")
    expect(row("long")).toMatchObject({ status: "running" })
    expect(one.exec("long", "ping -c1 -W1 red_n2")).toContain("1 received")
    writeFileSync(go("long"), "")
    await until(() => row("long")?.status === "exited", "the longer one ends")
    expect(row("long")).toMatchObject({ exitCode: 7 })
    expect(one.ovl("logs long")).toBe("first\nsecond")
    expect(two.json<{ name: string }[]>("endpoint ls").map((each) => each.name)).not.toContain("long")
    one.ovl("rm long short")
  })

  test("killed during an attach, the endpoint is complete or absent after the next start", async () => {
    const before = kernelText(one)
    for (const delay of [0, 4, 8, 14, 22, 35]) {
      one.machine.run("ip netns add guest")
      const attaching = attachByApi(one)
      await delayFault(delay)
      await one.stop("SIGKILL")
      await attaching
      await one.resume()
      const listed = one.json<{ name: string; state: string }[]>("endpoint ls").filter((each) => each.name === "guest")
      if (listed.length > 0) {
        expect(listed[0]?.state).toBe("up")
        // The other node may have missed it, and receives it when it reconnects.
        const reaches = () => one.machine.try("ip netns exec guest ping -c1 -W1 10.65.10.3").status === 0
        await until(reaches, "guest reaches the other node")
        one.ovl("detach guest")
      }
      expect(links(one, "guest").map((link) => link.ifname)).toEqual(["lo"])
      expect(kernelText(one)).toBe(before)
      one.machine.run("ip netns del guest")
    }
  })
})

function pinging(node: TestNode, netns: string, target: string, count: number): Background {
  return node.machine.start(`ip netns exec ${netns} ping -n -i 0.01 -W1 -c ${count} ${target}`)
}

/** Starts an attach of `guest` through the socket; its outcome does not matter. */
async function attachByApi(node: TestNode): Promise<void> {
  try {
    await fetch("http://localhost/api/v1/endpoints", {
      unix: node.machine.file("/run/ovl/ovl.sock"),
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ network: "red", name: "guest", netns: "/run/netns/guest" }),
    })
  } catch {
    // The daemon was killed.
  }
}
