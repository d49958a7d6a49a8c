/** The contract of `Cluster`: properties that hold for any order of calls and any concurrency. */
import { expect, test } from "bun:test"
import * as fc from "fast-check"
import { silentLog } from "../../src/base/log.ts"
import { systemRandom } from "../../src/linux/runtime/system-clock.ts"
import type { EndpointRecord } from "../../src/model/endpoints/endpoint.ts"
import { type LocalCluster, openCluster } from "../../src/cluster/local-cluster.ts"
import { FakeReplication } from "../../src/cluster/servers/replication-fake.ts"
import type { Store, Transaction } from "../../src/store/store.ts"
import { inconsistencies } from "./cluster-consistency.ts"
import { endpointSpec, type Harness, networkSpec, outcome, SERVER_ID, turn } from "./cluster-harness.ts"

const RUNS = 15

export function propertiesContract(harness: () => Harness): void {
  test("concurrent creations never share a VNI, name, address or MAC", async () => {
    const { cluster, local, store, node, otherNode } = harness()
    const ports = [cluster, local, anotherServer(harness())]
    const names = Array.from({ length: 24 }, (_, n) => `net${n % 16}`)
    const results = await Promise.allSettled(names.map((name, n) => ports[n % 3]!.createNetwork({ name })))
    const networks = results.flatMap((result) => (result.status === "fulfilled" ? [result.value.network] : []))
    expect(networks.length).toBe(16)
    expect(networks.map((network) => network.vni).sort()).toEqual(Array.from({ length: 16 }, (_, n) => 256 + n))
    expect(new Set(networks.map((network) => network.subnets[0]?.subnet)).size).toBe(16)
    const red = networks[0]!
    const specs = Array.from({ length: 48 }, (_, n) => {
      const spec = endpointSpec(red.id, n % 2 ? node : otherNode, `w${n % 40}`)
      return n % 8 === 0 ? { ...spec, ip: red.subnets[0]!.gateway!.replace(/\.1$/, ".9") } : spec
    })
    const created = await Promise.allSettled(
      specs.map((spec, n) => ports[spec.nodeId === node ? n % 3 : (n % 2) + 1]!.createEndpoints([spec])),
    )
    const endpoints = created.flatMap((result) => (result.status === "fulfilled" ? result.value.endpoints : []))
    expect(endpoints.filter((endpoint) => endpoint.ip!.endsWith(".9/24")).length).toBe(1)
    expect(new Set(endpoints.map((endpoint) => endpoint.ip)).size).toBe(endpoints.length)
    expect(new Set(endpoints.map((endpoint) => endpoint.mac)).size).toBe(endpoints.length)
    expect(new Set(endpoints.map((endpoint) => endpoint.name)).size).toBe(endpoints.length)
    expect(store.range("ovl/endpoints/").entries.length).toBe(endpoints.length)
  })

  test("concurrent requests for one name on two networks: one succeeds", async () => {
    const { cluster, node } = harness()
    const other = anotherServer(harness())
    const red = (await cluster.createNetwork(networkSpec("red"))).network.id
    const green = (await cluster.createNetwork(networkSpec("green"))).network.id
    for (let n = 0; n < 5; n++) {
      const outcomes = await Promise.all([
        outcome(cluster.createEndpoints([endpointSpec(red, node, `web${n}`)])),
        outcome(other.createEndpoints([endpointSpec(green, node, `web${n}`)])),
      ])
      expect(outcomes.map((words) => words.split(":")[0]).sort()).toEqual(["conflict name_taken", "ok"])
    }
  })

  test("an endpoint created while its network or node is removed does not remain", async () => {
    const { cluster, local, node, otherNode } = harness()
    const other = anotherServer(harness())
    const [leaver, creator] = node === SERVER_ID ? [otherNode, local] : [node, cluster]
    for (let n = 0; n < 8; n++) {
      const { network } = await cluster.createNetwork(networkSpec(`net${n}`))
      const create = () => outcome(creator.createEndpoints([endpointSpec(network.id, leaver, `w${n}`)]))
      const remove = () => outcome(other.removeNetwork({ id: network.id, force: n % 4 < 2 }))
      await Promise.all(n % 2 ? [create(), remove()] : [remove(), create()])
    }
    const [near, far] = [networkSpec("near"), networkSpec("far")].map((spec) => cluster.createNetwork(spec))
    const nearId = (await near!).network.id
    const farId = (await far!).network.id
    await Promise.all([
      outcome(other.createEndpoints([endpointSpec(farId, leaver, "far")])),
      outcome(local.createEndpoints([endpointSpec(nearId, leaver, "near")])),
      outcome(local.removeNode({ id: leaver, leave: false })),
      outcome(local.createEndpoints([endpointSpec(nearId, leaver, "late")])),
    ])
  })

  test("after random operations the indexes match the records", async () => {
    const small = { min: 0, max: 7 }
    const action = fc.oneof(
      fc.record({
        do: fc.constant("network" as const),
        n: fc.integer(small),
        vni: fc.option(fc.integer({ min: 256, max: 262 })),
      }),
      fc.record({ do: fc.constant("remove network" as const), n: fc.integer(small), force: fc.boolean() }),
      fc.record({
        do: fc.constant("attach" as const),
        n: fc.integer(small),
        workload: fc.integer(small),
        host: fc.option(fc.integer({ min: 0, max: 15 })),
        mac: fc.option(fc.integer(small)),
      }),
      fc.record({ do: fc.constant("detach" as const), which: fc.nat() }),
      fc.record({ do: fc.constant("update" as const), which: fc.nat() }),
    )
    type Action = typeof action extends fc.Arbitrary<infer T> ? T : never
    await fc.assert(
      fc.property(fc.array(fc.array(action, { maxLength: 4 }), { maxLength: 12 }), async (rounds) => {
        const { store } = harness()
        const other = { ...harness(), cluster: anotherServer(harness()) }
        for (const round of rounds) {
          await Promise.all(round.map((one: Action, n) => outcome(perform(n % 2 ? harness() : other, one))))
          expect(inconsistencies(store)).toEqual([])
        }
      }),
      { numRuns: RUNS },
    )
  })
}

/**
 * The same store as another server would use it: its transactions arrive a little later, and only their comparisons
 * keep them consistent with the first server's.
 */
function anotherServer({ store, clock, otherNode }: Harness): LocalCluster {
  const later = async (transaction: Transaction) => {
    await turn()
    return store.transact(transaction)
  }
  const far = new Proxy(store, {
    get: (target, property: keyof Store) => {
      const value = target[property]
      if (property === "transact") return later
      return typeof value === "function" ? value.bind(target) : value
    },
  })
  const replication = new FakeReplication(otherNode)
  return openCluster({ store: far, replication, clock, random: systemRandom, log: silentLog, self: otherNode })
}

interface AnyAction {
  do: "network" | "remove network" | "attach" | "detach" | "update"
  n?: number
  vni?: number | null
  force?: boolean
  workload?: number
  host?: number | null
  mac?: number | null
  which?: number
}

async function perform({ cluster, store, node }: Harness, action: AnyAction): Promise<unknown> {
  const records = <T>(prefix: string): T[] =>
    store.range(prefix).entries.map((entry) => JSON.parse(new TextDecoder().decode(entry.value)) as T)
  const networks = records<{ id: string; name: string }>("ovl/networks/")
  const network = networks.find(({ name }) => name === `n${action.n}`)
  const endpoints = records<EndpointRecord>("ovl/endpoints/")
  const endpoint = endpoints[(action.which ?? 0) % Math.max(1, endpoints.length)]
  switch (action.do) {
    case "network":
      return cluster.createNetwork(networkSpec(`n${action.n}`, "10.7.7.0/28", { vni: action.vni ?? undefined }))
    case "remove network":
      return cluster.removeNetwork({ id: network?.id ?? "none", force: action.force ?? false })
    case "attach": {
      const workload = `w${action.workload}`
      const name = network && action.host === null ? `${workload}.${network.name}` : workload
      const ip = typeof action.host === "number" ? `10.7.7.${action.host}` : null
      const mac = typeof action.mac === "number" ? `0e:00:00:00:00:0${action.mac}` : null
      return cluster.createEndpoints([endpointSpec(network?.id ?? "none", node, workload, { name, ip, mac })])
    }
    case "detach":
      return cluster.removeEndpoints(endpoint ? [endpoint.id] : [])
    case "update":
      return cluster.updateEndpoints(endpoint ? [{ id: endpoint.id, state: "up" }] : [])
  }
}
