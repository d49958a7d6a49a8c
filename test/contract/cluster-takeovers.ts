/** The contract of `Cluster`: endpoints that are taken from a failed node. A node without a heartbeat has failed. */
import { expect, test } from "bun:test"
import type { EndpointSpec } from "../../src/cluster/cluster.ts"
import { takenByRequests, takeover } from "../../src/cluster/endpoints/takeover.ts"
import { ignoreUnknownLease } from "../../src/cluster/nodes/heartbeat.ts"
import { allRecords, writeRecord } from "../../src/cluster/records.ts"
import { nodeLease } from "../../src/model/store/keys.ts"
import { TAKEOVERS_MAX } from "../../src/model/endpoints/takeover.ts"
import { endpointSpec, type Harness, joinRequest, networkSpec, outcome } from "./cluster-harness.ts"
import { announcementOf } from "../support/heartbeat.ts"

const WEB = { ip: "10.1.0.7", takeOver: "web" }

/** The failed node `old` has `web` on a dual-stack network and a second one, and `db` on the first. */
async function withFailedNode(harness: Harness) {
  const { cluster, local, store, node } = harness
  const joined = await local.join(await joinRequest(local, { name: "old", address: "192.168.1.60" }))
  const old = joined.node.id
  await store.revokeLease(nodeLease(old)).catch(ignoreUnknownLease)
  const subnets = [{ subnet: "10.1.0.0/24" }, { subnet: "fd00:1::/64" }]
  const red = (await local.createNetwork({ name: "red", subnets })).network.id
  const green = (await local.createNetwork(networkSpec("green", "10.2.0.0/24"))).network.id
  const { endpoints } = await local.createEndpoints([
    endpointSpec(red, old, "web", { ip: WEB.ip, ip6: "fd00:1::77" }),
    endpointSpec(green, old, "web", { name: "web.green" }),
    endpointSpec(red, old, "db", { ip: "10.1.0.8" }),
  ])
  const ask = (name: string, changes: Partial<EndpointSpec>) =>
    cluster.createEndpoints([endpointSpec(red, node, name, changes)])
  const taken = () => [...allRecords(store, "takeovers")].map((each) => `${each.workload} ${each.network}`).sort()
  return { ...harness, old, red, endpoints, ask, taken }
}

export function takeoversContract(harness: () => Harness): void {
  test("name and address together take all endpoints of a failed node's workload, and nothing else does", async () => {
    const { ask, taken } = await withFailedNode(harness())
    const ways = expect.stringMatching(/--name web and --ip 10.1.0.7.*ovl endpoint rm web/)
    await expect(ask("web", {})).rejects.toMatchObject({ code: "name_taken", hint: ways })
    await expect(ask("other", { ...WEB, takeOver: "other" })).rejects.toMatchObject({
      code: "address_taken",
      hint: ways,
    })
    expect(await outcome(ask("web", { ...WEB, ip: "10.1.0.8" }))).toContain("address_taken")
    // A restore or a report names both, too.
    expect(await outcome(ask("web", { ip: WEB.ip }))).toContain("address_taken")
    expect(await outcome(ask("web", { ...WEB, mac: "02:42:0a:01:00:08" }))).toContain("mac_invalid")
    expect(taken()).toEqual([])
    const [created] = (await ask("web", WEB)).endpoints
    expect(created).toMatchObject({ name: "web", ip: "10.1.0.7/24", ip6: "fd00:1::77/64" })
    expect(taken()).toEqual(["web green", "web red"])
    expect(await outcome(ask("again", { ip: WEB.ip }))).toContain("in use by web")
  })

  test("a node that returns before the commit keeps its endpoint", async () => {
    const { cluster, local, store, node, old, red, endpoints, ask } = await withFailedNode(harness())
    const request = { id: "", spec: endpointSpec(red, node, "web", WEB), addresses: [WEB.ip], mac: null }
    const decision = takeover(store, takenByRequests(store, [request])!, "")
    await local.announceNode(announcementOf({ id: old }))
    expect((await store.transact(decision)).succeeded).toBe(false)
    expect(await outcome(ask("web", WEB))).toContain("address_taken")
    expect(await outcome(cluster.freeEndpoints({ ids: [endpoints[0]!.id], by: node }))).toContain("node_not_failed")
  })

  test("the former owner gets a freed address only after it has acknowledged", async () => {
    const { cluster, local, node, old, red, endpoints, taken } = await withFailedNode(harness())
    const ids = [endpoints[2]!.id]
    await cluster.freeEndpoints({ ids, by: node })
    const report = () => outcome(local.createEndpoints([endpointSpec(red, old, "db", { ip: "10.1.0.8" })]))
    const add = [{ id: "c".repeat(32), networkId: red, container: "db", addresses: ["10.1.0.8"], fixed: true }]
    expect(await report()).toContain("taken over from this node")
    expect((await local.reserveAddresses({ nodeId: old, add, remove: [], list: false })).refused).toHaveLength(1)
    await cluster.acknowledgeTakeovers({ nodeId: node, ids })
    expect(taken()).toEqual(["db red"])
    await local.acknowledgeTakeovers({ nodeId: old, ids })
    expect([taken(), await report()]).toEqual([[], "ok"])
  })

  test("reservations of running and stopped containers end with a takeover, and takeovers with their node", async () => {
    const { local, store, old, red, ask, taken } = await withFailedNode(harness())
    const add = [
      { id: "c".repeat(32), networkId: red, container: "web", addresses: [WEB.ip, "fd00:1::77"], fixed: true },
      { id: "d".repeat(32), networkId: red, container: "stopped", addresses: ["10.1.0.9"], fixed: true },
    ]
    await local.reserveAddresses({ nodeId: old, add, remove: [], list: false })
    expect(await outcome(ask("other", { ip: "10.1.0.9", takeOver: "other" }))).toContain("address_taken")
    await ask("web", WEB)
    await ask("stopped", { ip: "10.1.0.9", takeOver: "stopped" })
    expect([...allRecords(store, "reservations")]).toEqual([])
    expect(taken()).toEqual(["stopped red", "web green", "web red"])
    await local.removeNode({ id: old, leave: false })
    expect(taken()).toEqual([])
  })

  test("the number of takeovers is limited", async () => {
    const { cluster, store, node, endpoints, ask } = await withFailedNode(harness())
    await cluster.freeEndpoints({ ids: [endpoints[2]!.id], by: node })
    await store.barrier()
    const [first] = allRecords(store, "takeovers")
    const copies = Array.from({ length: TAKEOVERS_MAX - 2 }, (_, at) => ({ ...first!, id: `${at}`, addresses: [] }))
    await store.transact({ compare: [], operations: copies.flatMap((each) => writeRecord("takeovers", each)) })
    expect(await outcome(ask("web", WEB))).toContain("takeovers_exhausted")
    expect(await outcome(cluster.freeEndpoints({ ids: [endpoints[0]!.id], by: node }))).toBe("ok")
  })
}
