/** Attaches that arrive together share a commit and a plan, and still succeed or fail one by one. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { OvlError } from "../../src/base/errors.ts"
import { createClient } from "../../src/client/client.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { run } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"

/** Counts the Unix sockets of this process with a request that the other side has not read. */
function unreadRequests(): number {
  const own = run("ss -Hxp")
    .split("\n")
    .filter((line) => line.includes(`pid=${process.pid},`))
  return own.filter((line) => /^u_str +ESTAB +\d+ +[1-9]/.test(line)).length
}

describeAsRoot("attaches at the same time", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    node = cluster.node("n2")
    node.ovl("network create red --subnet 10.65.10.0/24")
    cluster.node("n1").ovl("run -d --network red --name far")
  })
  afterAll(() => cluster.close())

  /** Starts a workload for each last byte of an address. Returns `up` or the error code of each. */
  async function runTogether(hosts: readonly number[]): Promise<string[]> {
    const client = createClient({ socket: node.machine.file("/run/ovl/ovl.sock") })
    node.daemon!.signal("SIGSTOP")
    const runs = hosts.map((host) =>
      client.run({ networks: ["red"], name: `w${host}`, ip: `10.65.10.${host}`, detach: true }).then(
        () => "up",
        ({ code }: OvlError) => code,
      ),
    )
    await until(() => unreadRequests() >= hosts.length, "all requests wait at the stopped daemon")
    node.daemon!.signal("SIGCONT")
    return Promise.all(runs)
  }

  function expectConnected(hosts: readonly number[]): void {
    for (const host of hosts)
      for (const to of ["10.65.10.2", "127.0.0.1", OUTSIDE])
        expect(node.machine.run(`ip netns exec ovl-w${host} ping -c1 -W5 ${to}`)).toContain("1 received")
  }

  test("share commits, also as the first ones of the node", async () => {
    const hosts = [10, 11, 12, 13, 14, 15, 16, 17]
    const index = () => cluster.node("n1").status().cluster.index
    const before = index()
    expect(await runTogether(hosts)).toEqual(hosts.map(() => "up"))
    expect(index() - before).toBeLessThan(hosts.length)
    expectConnected(hosts)
  })

  test("one that the cluster refuses fails alone", async () => {
    expect(await runTogether([20, 2, 21])).toEqual(["up", "address_taken", "up"])
    expectConnected([20, 21])
  })

  test("one that the kernel refuses fails alone, and leaves nothing", async () => {
    node.machine.run(`ip -n ${node.hidden("red")} link add veth31 type veth peer theirs`)
    expect(await runTogether([30, 31, 32])).toEqual(["up", "ifname_taken", "up"])
    expectConnected([30, 32])
    expect(node.network("red").endpoints.map(({ name }) => name)).not.toContain("w31")
    expect(node.machine.run("ip netns")).not.toContain("ovl-w31")
  })
})
