/**
 * After a reboot a node has lost its kernel state and all workloads. Its next start frees their records on all nodes,
 * so that they do not block the removal of a network.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { fdbRows, hiddenNamespaces, neighbourRows } from "../support/kernel-view.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"

describeAsRoot("a reboot", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    one = cluster.node("n1")
    two = cluster.node("n2")
    for (const name of ["red", "green"]) one.ovl(`network create ${name} --subnet 10.65.10.0/24`)
    for (const node of cluster.nodes) node.ovl(`run -d --network red --name w_${node.name}`)
    two.ovl("run -d --network green --name only_here")
    two.machine.run("ip netns add guest")
    two.ovl("attach --network red --netns guest --name guest")
  })
  afterAll(() => cluster.close())

  test("frees what was lost with it: endpoints, rows on other nodes, addresses, networks (pain 29) (pain 11)", async () => {
    const hidden = one.hidden("red")
    expect(neighbourRows(one, hidden).length).toBe(2)
    await reboot(two)
    await two.resume()
    await until(
      () => one.json<unknown[]>("endpoint ls").length === 1,
      () => one.ovl("endpoint ls"),
    )
    expect(neighbourRows(one, hidden)).toEqual([])
    expect(fdbRows(one, hidden).filter((row) => row.includes("192.168.1."))).toEqual([])
    expect(hiddenNamespaces(two)).toEqual([])
    expect(two.machine.sh("iptables-save | grep -c OVL || true").trim()).toBe("0")
    expect(two.machine.sh("ip -o link | grep -c ovl || true").trim()).toBe("0")
    one.ovl("network rm green")
    two.ovl("run -d --network red --name again --ip 10.65.10.3")
    one.exec("w_n1", "ping -c1 -W1 10.65.10.3")
    expect([one.try("status").status, two.try("status").status]).toEqual([0, 0])
  })
})
