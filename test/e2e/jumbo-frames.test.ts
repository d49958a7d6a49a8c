/** The advice of `join` and `doctor` on jumbo frames, followed step by step. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { DoctorView } from "../../src/model/diagnostics/doctor.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"

const DOCTOR_TIMEOUT_MS = 60_000

describeAsRoot("jumbo frames", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"] })
    one = cluster.node("n1")
    one.ovl("network create red")
    two = await cluster.addNode("n2")
    for (const port of ["p51", "p52"]) cluster.underlay.run(`ip link set ${port} mtu 9000`)
  })
  afterAll(() => cluster.close())

  const advice = (node: TestNode) => {
    const { checks } = JSON.parse(node.try("doctor --json", { timeoutMs: DOCTOR_TIMEOUT_MS }).stdout) as DoctorView
    return checks.find(({ name }) => name === "jumbo frames")
  }

  test("a single node follows the MTU of its device", async () => {
    one.machine.run("ip link set eth0 mtu 9000")
    await until(() => one.network("red").mtu === 8950, "the network has MTU 8950")
  })

  test("join advises them, and the doctor names the node that lacks them", async () => {
    await two.join(one)
    await until(
      () => two.daemon!.stderr.includes("eth0 has MTU 1500 and supports 9000"),
      () => two.daemon!.stderr,
    )
    expect(advice(one)?.detail).toStartWith("eth0 has MTU 9000, but a smaller one is used with n2;")
  })

  test("after the command of the hint they pass", async () => {
    const { level, hint } = advice(two)!
    expect(level).toBe("ok")
    two.machine.run(hint.split("`")[1]!)
    await until(() => two.network("red").mtu === 8950, "the network has MTU 8950")
    expect(advice(two)).toMatchObject({ detail: "jumbo frames pass to and from every node that answers", hint: "" })
  })
})
