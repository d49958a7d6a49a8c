/** Requests that overlap with an attach in progress, which a stopped server holds open. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { OvlError } from "../../src/base/errors.ts"
import { createClient } from "../../src/client/client.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { hiddenNamespaces } from "../support/kernel-view.ts"
import { pace, until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"

/** For a step to take effect in the daemon. If it takes longer, the steps overlap less and the results are the same. */
const STEP_MS = 300

describeAsRoot("overlapping requests", () => {
  let cluster: TestCluster
  let node: TestNode
  let client: ReturnType<typeof createClient>
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    node = cluster.node("n2")
    client = createClient({ socket: node.machine.file("/run/ovl/ovl.sock") })
    for (const name of ["red", "green", "blue"]) await client.create("networks", { name })
  })
  afterAll(() => cluster.close())

  /** Starts the steps in order while the server is stopped. Returns `done` or the error code of each. */
  async function overlap(...steps: (() => Promise<unknown>)[]): Promise<string[]> {
    const server = cluster.node("n1").daemon!
    const results: Promise<string>[] = []
    server.signal("SIGSTOP")
    for (const step of steps) {
      results.push(
        step().then(
          () => "done",
          ({ code }: OvlError) => code,
        ),
      )
      await pace(STEP_MS)
    }
    server.signal("SIGCONT")
    return Promise.all(results)
  }

  const run = (name: string, network = "red") => client.run({ networks: [network], name, detach: true })
  const remove = (name: string) => client.removeWorkload(name, { force: true })
  const endpointsOf = (network: string) => node.network(network).endpoints.map(({ name }) => name)

  test("an attach with a taken name leaves the interfaces of its holder alone", async () => {
    node.machine.sh("ip netns add holder; ip netns add other")
    const attach = (netns: string) => client.attach({ network: "green", name: "db", netns: `/run/netns/${netns}` })
    await attach("holder")
    const { repairs } = node.status().kernel
    // Each change of the host has its egress bridge compared. Waiting for it could let the attach time out.
    const changes = [1, 2, 3, 4].map((n) => () => node.machine.start(`ip addr add 10.99.0.${n}/32 dev lo`).ended)
    expect((await overlap(() => attach("other"), ...changes))[0]).toBe("name_taken")
    expect(node.machine.run("ip -n holder -br link")).toMatch(/eth0.*eth1/s)
    expect(node.status().kernel.repairs).toBe(repairs)
  })

  test("a workload that is removed while it starts keeps its name until both have ended", async () => {
    const [started, removed, again] = await overlap(
      () => run("web"),
      () => remove("web"),
      () => run("web"),
    )
    const left = again === "done" ? ["web"] : []
    expect(endpointsOf("red")).toEqual(left)
    expect(node.get<{ name: string }[]>("workloads").map(({ name }) => name)).toEqual(left)
    expect([started, removed]).toEqual(["done", "done"])
  })

  test("a workload that is removed while it is connected leaves no endpoint", async () => {
    await run("job")
    const [, removed] = await overlap(
      () => client.connect("green", { workload: "job" }),
      () => remove("job"),
    )
    expect(removed).toBe("done")
    expect(endpointsOf("green")).not.toContain("job.green")
  })

  test("a failed start leaves no endpoint of a connect that reached its namespace", async () => {
    await run("task")
    await client.disconnect("red", "task")
    const connect = () => client.connect("green", { workload: "task" })
    const [, , again] = await overlap(
      connect,
      () => remove("task"),
      () => run("task", "green"),
    )
    if (again === "done") await remove("task")
    expect(endpointsOf("green")).not.toContain("task")
  })

  test("an endpoint without a namespace does not keep others off its network", async () => {
    await run("lost", "blue")
    node.machine.run("ip netns del ovl-lost")
    await until(() => !hiddenNamespaces(node).includes(node.hidden("blue")), "the network leaves the kernel", 40_000)
    await run("next", "blue")
    expect(node.machine.run("ip -n ovl-next -br link")).toContain("eth0")
  })
})
