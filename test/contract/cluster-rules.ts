/** The contract of `Cluster`: closed networks and their rules. */
import { expect, test } from "bun:test"
import { changeCount } from "../../src/cluster/record-limits.ts"
import { allRecords, writeRecord } from "../../src/cluster/records.ts"
import { newRule } from "../../src/cluster/rules/rules.ts"
import { NETWORK_RULES_MAX } from "../../src/model/rules/settings.ts"
import { type Harness, networkSpec, outcome } from "./cluster-harness.ts"

async function withNetwork(harness: Harness) {
  const { cluster, local, store } = harness
  const id = (await local.createNetwork({ ...networkSpec("red"), labels: { a: "1", b: "2" } })).network.id
  const add = async (to: string, networkId = id) => (await cluster.addRule({ networkId, from: "web", to })).rule
  return { ...harness, id, add, stored: () => [...allRecords(store, "rules")] }
}

export function rulesContract(harness: () => Harness): void {
  test("equal rules of a network are one, also when they are added at the same time", async () => {
    const { cluster, add, stored } = await withNetwork(harness())
    const green = (await cluster.createNetwork(networkSpec("green"))).network.id
    const rules = await Promise.all([add("db"), add("DB"), add("db", green)])
    expect([rules[0], stored().length]).toEqual([rules[1], 2])
    await cluster.removeRule({ id: rules[0].id })
    expect(await outcome(cluster.removeRule({ id: rules[0].id }))).toContain("rule_not_found")
    expect(stored()).toEqual([rules[2]])
  })

  test("rules go with their network, and keep it from being pruned", async () => {
    const { cluster, id, add, stored } = await withNetwork(harness())
    await cluster.updateNetwork({ id, closed: true })
    const prune = (exceptNode: string | null) =>
      outcome(cluster.removeNetwork({ id, force: false, prune: { exceptNode } }))
    expect(await prune(harness().node)).toContain("is closed or has rules")
    await add("db")
    expect(await prune(null)).toContain("is closed or has rules")
    await cluster.removeNetwork({ id, force: false })
    expect(stored()).toEqual([])
    expect(await outcome(add("db"))).toContain("network_not_found")
  })

  test("a network with the most rules takes no more, and another network does", async () => {
    const { cluster, store, id, add } = await withNetwork(harness())
    const rules = Array.from({ length: NETWORK_RULES_MAX - 1 }, (_, at) =>
      newRule(id, { from: "a", to: `w${at}`, ports: [] }, ""),
    )
    const count = changeCount(store, "rules", rules.length)
    await store.transact({
      compare: [],
      operations: [...rules.flatMap((each) => writeRecord("rules", each)), count.operation],
    })
    await add("last")
    expect(await outcome(add("more"))).toContain("network red has 2000 rules, which is the limit")
    await add("more", (await cluster.createNetwork(networkSpec("green"))).network.id)
  })

  test("an update of a network keeps what it does not name, and writes nothing twice", async () => {
    const { cluster, id } = await withNetwork(harness())
    const first = await cluster.updateNetwork({
      id,
      closed: true,
      flows: true,
      labels: { c: "3" },
      removeLabels: ["a"],
    })
    expect(await cluster.updateNetwork({ id, closed: true })).toEqual(first)
    const { network } = await cluster.updateNetwork({ id, closed: false })
    expect([network.closed, network.flows, network.labels]).toEqual([undefined, true, { b: "2", c: "3" }])
  })

  test("the labels of a network of Compose stay those of its file", async () => {
    const { cluster } = await withNetwork(harness())
    const labels = { "com.docker.compose.network": "default", "ovl.created-by": "docker" }
    const { id } = (await cluster.createNetwork({ ...networkSpec("shop"), labels })).network
    expect(await outcome(cluster.updateNetwork({ id, labels: { team: "a" } }))).toContain("labels_invalid")
    expect((await cluster.updateNetwork({ id, closed: true, labels })).network.closed).toBe(true)
  })

  test("a network whose endpoints may forge addresses cannot be closed", async () => {
    const { cluster } = await withNetwork(harness())
    const spec = { ...networkSpec("open"), allowSpoof: true }
    expect(await outcome(cluster.createNetwork({ ...spec, closed: true }))).toContain("network_not_closable")
    const { id } = (await cluster.createNetwork(spec)).network
    expect(await outcome(cluster.updateNetwork({ id, closed: true }))).toContain("network_not_closable")
  })
}
