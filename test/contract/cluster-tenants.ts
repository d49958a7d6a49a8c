/** The contract of `Cluster`: tenants, their quotas and their tokens. */
import { expect, test } from "bun:test"
import { allRecords, put, remove, writeRecord } from "../../src/cluster/records.ts"
import { aliveKey } from "../../src/model/store/keys.ts"
import { TAKEOVERS_MAX } from "../../src/model/endpoints/takeover.ts"
import { endpointSpec, type Harness, joinRequest, networkSpec, outcome } from "./cluster-harness.ts"

async function withTenants(harness: Harness) {
  const { cluster, local, node } = harness
  await cluster.createTenant({ name: "acme", maxNetworks: 3, maxEndpoints: 5 })
  await cluster.createTenant({ name: "Blue" })
  const network = async (name: string, tenant?: string) =>
    (await cluster.createNetwork({ ...networkSpec(name), tenant })).network.id
  const attach = async (networkId: string, name: string, nodeId = node) =>
    (await local.createEndpoints([endpointSpec(networkId, nodeId, name)])).endpoints[0]!
  return { ...harness, network, attach }
}

const successes = (outcomes: string[]) => outcomes.filter((each) => each === "ok").length

export function tenantsContract(harness: () => Harness): void {
  test("two tenants have the same names and addresses, and lose them separately", async () => {
    const { cluster, otherNode, network, attach } = await withTenants(harness())
    const own = await network("red")
    const acme = await network("red", "acme")
    const first = await attach(own, "web")
    const second = await attach(acme, "web", otherNode)
    expect([first.tenant, second.tenant, second.ip]).toEqual([undefined, "acme", first.ip])
    await cluster.removeNetwork({ id: acme, force: true })
    expect(await outcome(attach(own, "web", otherNode))).toContain("name_taken")
    expect(await outcome(attach(await network("RED", "acme"), "web"))).toBe("ok")
  })

  test("whichever creation would duplicate <network>.<tenant> is a conflict", async () => {
    const { cluster, network } = await withTenants(harness())
    const id = await network("red", "acme")
    await network("green.acme")
    expect(await outcome(network("Red.Acme"))).toMatch(/^conflict network_name_taken/)
    expect(await outcome(network("green", "acme"))).toMatch(/^conflict network_name_taken.* as green\.acme$/)
    await cluster.removeNetwork({ id, force: false })
    expect(await outcome(network("red.acme"))).toBe("ok")
  })

  test("a taken VNI does not name another tenant's network", async () => {
    const { cluster } = await withTenants(harness())
    await cluster.createNetwork({ name: "secret", vni: 900, tenant: "Blue" })
    expect(await outcome(cluster.createNetwork({ name: "x", vni: 900, tenant: "acme" }))).toBe(
      "conflict vni_taken: VNI 900: in use by another network",
    )
  })

  test("quotas hold under concurrent requests, and follow removals and updates", async () => {
    const { cluster, local, network, attach } = await withTenants(harness())
    const created = await Promise.allSettled(Array.from({ length: 12 }, (_, at) => network(`n${at}`, "acme")))
    const ids = created.flatMap((each) => (each.status === "fulfilled" ? each.value : []))
    expect(ids).toHaveLength(3)
    const outcomes = await Promise.all(Array.from({ length: 40 }, (_, at) => outcome(attach(ids[at % 3]!, `w${at}`))))
    expect(new Set(outcomes)).toEqual(
      new Set(["ok", "conflict quota_exceeded: tenant acme: its quota of endpoints is 5"]),
    )
    expect(successes(outcomes)).toBe(5)
    await local.removeEndpoints([[...local.storedClusterState().endpoints.keys()][0]!])
    expect(successes(await Promise.all(["a", "b"].map((name) => outcome(attach(ids[0]!, name)))))).toBe(1)
    await cluster.updateTenant({ name: "ACME", maxEndpoints: null })
    expect(await outcome(attach(ids[0]!, "c"))).toBe("ok")
    expect(await outcome(network("more", "acme"))).toContain("quota of networks is 3")
  })

  test("a file is applied within its tenant, and as a whole or not at all under its quota", async () => {
    const { cluster, local, network } = await withTenants(harness())
    await network("a")
    const file = (names: string[]) => ({ name: "shop", networks: Object.fromEntries(names.map((each) => [each, {}])) })
    const namesOf = (tenant: string) => local.storedClusterState().of(tenant).namesOf("networks").sort()
    expect(await outcome(cluster.applyFile({ ...file(["a", "b", "c", "d"]), tenant: "acme" }))).toContain(
      "quota_exceeded",
    )
    await cluster.applyFile({ ...file(["a", "b", "c"]), tenant: "acme" })
    await cluster.applyFile({ ...file(["x"]), tenant: "Blue", prune: true })
    await cluster.applyFile({ ...file(["b", "c", "d"]), tenant: "acme", prune: true })
    expect(["default", "acme", "Blue"].map(namesOf)).toEqual([["a"], ["b", "c", "d"], ["x"]])
  })

  test("the rules of a tenant's network have a bounded number of ports", async () => {
    const { cluster, network } = await withTenants(harness())
    const ports = Array.from({ length: 64 }, (_, at) => `${2 * at + 1}`)
    const fill = (networkId: string) =>
      Promise.all([..."abcde"].map((to) => outcome(cluster.addRule({ networkId, from: "web", to, ports }))))
    expect([successes(await fill(await network("red", "acme"))), successes(await fill(await network("red")))]).toEqual([
      4, 5,
    ])
  })

  test("a tenant is not created over keys, nor removed while it owns something; its tokens end with it", async () => {
    const { cluster, store, network } = await withTenants(harness())
    await store.transact({ operations: [put("kv/tenants/acme/a", 1), put("kv/tenants/late/a", 1)] })
    expect(await outcome(cluster.createTenant({ name: "late" }))).toMatch(/^conflict tenant_keys_exist/)
    for (const name of ["ACME", "Default"])
      expect(await outcome(cluster.createTenant({ name }))).toContain("record_exists")
    const id = await network("red", "acme")
    const { token } = await cluster.createToken({ access: "write", tenant: "ACME" })
    const check = () => cluster.checkToken({ token, knowsAccess: true })
    expect(await outcome(cluster.removeTenant({ name: "acme" }))).toContain("owns the network red")
    await cluster.removeNetwork({ id, force: false })
    expect(await outcome(cluster.removeTenant({ name: "acme" }))).toContain("owns keys below tenants/acme/")
    expect(await check()).toMatchObject({ access: "write", tenant: "acme" })
    await store.transact({ operations: [remove("kv/tenants/acme/a")] })
    await cluster.removeTenant({ name: "acme" })
    expect(await outcome(network("red", "acme"))).toContain("tenant_not_found")
    await cluster.createTenant({ name: "acme" })
    expect(await outcome(check())).toContain("token_unknown")
    expect(await outcome(cluster.removeTenant({ name: "default" }))).toContain("tenant_is_default")
  })

  test("the takeovers of one tenant leave room for those of another", async () => {
    const { cluster, store, node, otherNode, network, attach } = await withTenants(harness())
    const ofAcme = await network("red", "acme")
    const ofBlue = await network("red", "Blue")
    const lost = [
      await attach(ofAcme, "a", otherNode),
      await attach(ofAcme, "b", otherNode),
      await attach(ofBlue, "c", otherNode),
    ]
    await store.transact({ operations: [remove(aliveKey(otherNode))] })
    const free = (at: number) => outcome(cluster.freeEndpoints({ ids: [lost[at]!.id], by: node }))
    expect(await free(0)).toBe("ok")
    await store.barrier()
    const [first] = allRecords(store, "takeovers")
    const copies = Array.from({ length: TAKEOVERS_MAX - 1 }, (_, at) => ({ ...first!, id: `${at}`, addresses: [] }))
    await store.transact({ operations: copies.flatMap((each) => writeRecord("takeovers", each)) })
    expect([await free(1), await free(2)]).toEqual([expect.stringContaining("takeovers_exhausted"), "ok"])
  })

  test("the quota of services counts all networks and files", async () => {
    const { cluster, network } = await withTenants(harness())
    await cluster.updateTenant({ name: "acme", maxServices: 2 })
    const networkId = await network("red", "acme")
    const create = (name: string) => outcome(cluster.createService({ name, networkId, ports: [80] }))
    const apply = (...names: string[]) => {
      const services = Object.fromEntries(names.map((name) => [name, { port: 80 }]))
      return outcome(
        cluster.applyFile({ name: "shop", tenant: "acme", prune: true, networks: { green: { services } } }),
      )
    }
    expect([await create("a"), await apply("b", "c")]).toEqual([
      "ok",
      expect.stringContaining("quota of services is 2"),
    ])
    expect([await apply("b"), await apply("c"), await create("d")]).toEqual([
      "ok",
      "ok",
      expect.stringContaining("quota"),
    ])
    await cluster.updateTenant({ name: "acme", maxServices: null })
    expect(await create("d")).toBe("ok")
  })

  test("each kind of token is good for its purpose alone", async () => {
    const { cluster, local } = await withTenants(harness())
    const api = (await cluster.createToken({ access: "write" })).token
    const limited = (await cluster.createToken({ tenants: ["acme"] })).token
    const request = await joinRequest(local, { name: "new", address: "192.168.1.60", token: api })
    expect(await outcome(local.join(request))).toMatch(/^forbidden token_role.*no node joins/)
    expect(await outcome(cluster.checkToken({ token: limited, knowsAccess: true }))).toMatch(/^forbidden token_role/)
    const wrong = [{ tenants: ["acme"], role: "server" }, { access: "read", uses: 1 }, { tenant: "acme" }] as const
    for (const spec of wrong)
      expect(await outcome(cluster.createToken(spec as never))).toMatch(/^usage token_spec_invalid/)
  })
}
