/** The contract of `Cluster`: the routes of networks, by commands and in files. */
import { expect, test } from "bun:test"
import { trialName } from "../../src/model/routing/router-namespace.ts"
import { allRecords, writeRecord } from "../../src/cluster/records.ts"
import { unlistedText } from "../../src/model/file/apply.ts"
import type { RouteEntry } from "../../src/model/file/schema.ts"
import { NETWORK_ROUTES_MAX } from "../../src/model/routing/settings.ts"
import { withFiles } from "./cluster-apply.ts"
import { endpointSpec, type Harness, joinRequest, networkSpec, outcome } from "./cluster-harness.ts"

const LAN = "192.168.7.0/24"

const red = (...routes: RouteEntry[]) => ({ red: { subnet: "10.1.0.0/24", routes } })

async function withRoutes(harness: Harness) {
  const world = await withFiles(harness)
  const { cluster, store, node } = world
  const add = async (to: string, via = "gw", networkId = world.idOf("red")) =>
    (await cluster.addRoute({ networkId, to, via })).route
  const nodeName = allRecords(store, "nodes").find(({ id }) => id === node)!.name
  return { ...world, add, nodeName, stored: () => [...allRecords(store, "routes")] }
}

/** Has the node `pi`, which a test can remove and join again. */
async function withPi(harness: Harness) {
  const world = await withRoutes(harness)
  const { local, store } = world
  const idOfPi = () => allRecords(store, "nodes").find(({ name }) => name === "pi")!.id
  const join = async () => local.join(await joinRequest(local, { name: "pi", address: "192.168.1.60" }))
  await join()
  return { ...world, idOfPi, join, remove: (leave = false) => local.removeNode({ id: idOfPi(), leave }) }
}

export function routesContract(harness: () => Harness): void {
  test("repeating a route binds it to the node that has its removed node's name, and to no other", async () => {
    const { cluster, apply, idOf, stored, nodeName, node, idOfPi, join, remove } = await withPi(harness())
    await apply(red({ to: LAN, node: [nodeName, "pi"] }))
    const { id, created } = stored()[0]!
    const add = (...nodes: string[]) => outcome(cluster.addRoute({ networkId: idOf("red"), to: LAN, nodes }))
    await remove(true)
    await join()
    expect(await add(nodeName)).toContain("route_exists")
    expect(await add(nodeName, "PI")).toBe("ok")
    expect(stored()).toMatchObject([{ id, created, origin: "shop", nodeIds: [node, idOfPi()] }])
  })

  test("an export names the removed node of a route of 0.4.0, and binds the route once that has joined", async () => {
    const { cluster, store, apply, exported, idOf, stored, idOfPi, join, remove } = await withPi(harness())
    await apply(red())
    const { route } = await cluster.addRoute({ networkId: idOf("red"), to: LAN, nodes: ["pi"] })
    await store.transact({ operations: writeRecord("routes", { ...route, nodeNames: undefined }) })
    await remove()
    const file = exported()
    expect({ routes: file.red!.routes, changes: await apply(file) }).toEqual({
      routes: [{ to: LAN, node: "pi" }],
      changes: [],
    })
    expect((await cluster.applyFile({ name: "shop", networks: file })).problems).toMatchObject([{ code: "route_down" }])
    await join()
    expect(await apply(file, { isByTenant: true } as object)).toEqual([])
    expect(await apply(file)).toEqual([`~ route to ${LAN} in red (node: pi (removed) -> pi)`])
    expect(stored().map(({ nodeIds, origin }) => ({ nodeIds, origin }))).toEqual([
      { nodeIds: [idOfPi()], origin: undefined },
    ])
  })

  test("a file's services warn of addresses that can never be members", async () => {
    const { cluster } = await withRoutes(harness())
    const selecting = (select: string) => ({ port: 80, select })
    const services = {
      later: { ...selecting("10.1.0.77"), vip: "10.1.0.200" },
      wide: selecting("10.0.0.0/8"),
      nas: selecting("192.168.7.20"),
      gateway: selecting("10.1.0.1"),
      chained: selecting("10.1.0.200"),
    }
    const { problems } = await cluster.applyFile({ name: "shop", networks: { red: { ...red().red, services } } })
    expect(problems!.map(({ message }) => message)).toEqual([
      "service nas on red: 192.168.7.20 cannot be a member: it is outside the network",
      "service gateway on red: 10.1.0.1 cannot be a member: it is the network's gateway",
      "service chained on red: 10.1.0.200 cannot be a member: it is the address of service later",
    ])
  })

  test("of routes to one destination that are added at the same time, one router wins", async () => {
    const { cluster, apply, add, stored } = await withRoutes(harness())
    await apply(red())
    const [first, second] = await Promise.all([add("default"), add("::/0", "GW")])
    expect(second).toEqual(first)
    const outcomes = await Promise.all([add(LAN, "a"), add(LAN, "b")].map(outcome))
    expect(outcomes.sort()).toEqual([expect.stringContaining("route_exists"), "ok"])
    await cluster.removeRoute({ id: first.id })
    expect(await outcome(cluster.removeRoute({ id: first.id }))).toContain("route_not_found")
    expect(stored().map(({ to }) => to)).toEqual([LAN])
  })

  test("routes go with their network, also one that is added meanwhile, and keep it from being pruned", async () => {
    const { cluster, apply, add, idOf, stored } = await withRoutes(harness())
    await apply(red({ to: LAN, via: "gw" }))
    const id = idOf("red")
    expect(await outcome(cluster.removeNetwork({ id, force: false, prune: { exceptNode: null } }))).toContain("routes")
    await Promise.all([cluster.removeNetwork({ id, force: false }), outcome(add("default", "gw", id))])
    expect(stored()).toEqual([])
    expect(await outcome(add(LAN, "gw", id))).toContain("network_not_found")
  })

  test("a network with the most routes takes no more, but changes one, and another network does", async () => {
    const { cluster, apply, refusal, add } = await withRoutes(harness())
    const [first, ...others] = Array.from({ length: NETWORK_ROUTES_MAX }, (_, at) => ({
      to: `172.16.0.${at}`,
      via: "gw",
    }))
    await apply(red(...others))
    const outcomes = await Promise.all([add(first!.to), add(LAN)].map(outcome))
    expect(outcomes.sort()).toEqual([expect.stringContaining("network red has 64 routes, which is the limit"), "ok"])
    expect(await refusal(red(...others, { to: "default", via: "gw" }))).toContain("has 64 routes")
    expect(await apply(red({ ...others[0]!, via: "vpn" }, ...others.slice(1)))).toHaveLength(1)
    await add(LAN, "gw", (await cluster.createNetwork(networkSpec("green"))).network.id)
  })

  test("only a route's nodes have its router, and nothing else has the router's name", async () => {
    const { cluster, local, apply, idOf, node, otherNode, nodeName } = await withRoutes(harness())
    await apply({ ...red(), blue: {} })
    const networkId = idOf("red")
    const { route } = await cluster.addRoute({ networkId, to: LAN, nodes: [nodeName] })
    const name = route.relay!
    const owner = { program: "route", id: name, ifname: "eth0" }
    const create = (...spec: Parameters<typeof endpointSpec>) => local.createEndpoints([endpointSpec(...spec)])
    expect(await outcome(create(networkId, otherNode, name, { owner }))).toContain("forbidden")
    expect(await outcome(create(idOf("blue"), node, name, { owner }))).toContain("forbidden")
    expect(await outcome(create(networkId, node, "web", { owner }))).toContain("forbidden")
    expect(await outcome(create(networkId, otherNode, trialName(name, otherNode), { owner }))).toContain("forbidden")
    const trial = await create(networkId, node, trialName(name, node), { owner })
    await cluster.removeEndpoints(trial.endpoints.map(({ id }) => id))
    expect(await outcome(create(idOf("blue"), node, name.toUpperCase()))).toContain("name_taken")
    const { id } = (await create(networkId, node, "web")).endpoints[0]!
    expect(await outcome(cluster.updateEndpoints([{ id, owner }]))).toContain("forbidden")
    expect(await outcome(cluster.renameEndpoint({ id, workload: name, aliases: [] }))).toContain("name_taken")
    expect(await outcome(cluster.renameEndpoint({ id, workload: name, aliases: [], owner }))).toContain("forbidden")
    await cluster.removeRoute({ id: route.id })
    const squatter = (await create(networkId, node, name)).endpoints[0]!
    const again = () => outcome(cluster.addRoute({ networkId, to: LAN, nodes: [nodeName] }))
    expect(await again()).toContain("a workload has the name of its router")
    await cluster.removeEndpoints([squatter.id])
    expect([await again(), await outcome(create(networkId, node, name, { owner }))]).toEqual(["ok", "ok"])
  })

  test("a file creates routes, changes a router in one revision, and is what export writes", async () => {
    const { store, apply, exported, nodeName, stored } = await withRoutes(harness())
    const routes = [
      { to: LAN, node: nodeName },
      { to: "default", from: "app", via: "vpn" },
    ]
    const created = [`+ route to ${LAN} in red (node: ${nodeName})`, "+ route to default from app in red (via: vpn)"]
    expect([(await apply(red(...routes), { dryRun: true })).slice(1), stored()]).toEqual([created, []])
    expect((await apply(red(...routes, { to: "0.0.0.0/0", from: "APP", via: "VPN" }))).slice(1)).toEqual(created)
    expect([exported().red!.routes, await apply(exported(), { prune: true })]).toEqual([routes, []])
    const revision = store.revision
    const before = stored().find(({ to }) => to === LAN)!
    expect(await apply(red({ to: LAN, via: "gw" }, routes[1]!))).toEqual([
      `~ route to ${LAN} in red (via: none -> gw, node: ${nodeName} -> none)`,
    ])
    const { nodeIds, nodeNames, relay, ...same } = before
    expect(stored()).toContainEqual({ ...same, via: "gw", updated: expect.any(String) })
    expect(store.revision).toBe(revision + 1)
    expect(await apply(red(routes[1]!))).toEqual([expect.stringContaining(`! route to ${LAN} in red`)])
    expect(await apply(red(routes[1]!), { prune: true })).toEqual([`- route to ${LAN} in red`])
    expect(await apply({}, { prune: true })).toEqual(["- network red", "- route to default from app in red"])
    expect(stored()).toEqual([])
  })

  test("a file with a route that cannot work changes nothing", async () => {
    const { apply, refusal } = await withRoutes(harness())
    await apply(red({ to: LAN, via: "gw" }))
    expect(await refusal(red({ to: "10.1.0.9", via: "gw" }))).toContain("which is network red itself")
    expect(await refusal(red({ to: LAN, node: "nowhere" }))).toContain(`node_not_found: route to ${LAN} in red`)
    expect(await refusal(red({ to: LAN, via: "a" }, { to: LAN, via: "b" }))).toContain("the file has it twice")
  })

  test("a route of a command is named, keeps its network, and changes only after its adoption", async () => {
    const { cluster, apply, refusal, add, stored } = await withRoutes(harness())
    await apply(red())
    const { id } = await add(LAN)
    const { unlisted } = await cluster.applyFile({ name: "shop", networks: red(), prune: true })
    expect(unlisted!.map(unlistedText)).toEqual([expect.stringContaining(`? route to ${LAN} in red`)])
    expect(await refusal({}, { prune: true })).toContain(`route to ${LAN} in red was not created by a named file`)
    const changed = red({ to: LAN, via: "vpn" })
    expect(await refusal(changed)).toContain("origin_conflict")
    expect(await apply(changed, { adopt: true })).toEqual([
      `~ route to ${LAN} in red (via: gw -> vpn, origin: none -> shop)`,
    ])
    expect(stored()).toMatchObject([{ id, via: "vpn", origin: "shop" }])
    expect(await apply({ red: { ...changed.red, mtu: 1300 } })).toContain(`-+ route to ${LAN} in red`)
    expect(stored()).toMatchObject([{ via: "vpn", origin: "shop" }])
  })

  test("a tenant's file leaves every route by a node as it is", async () => {
    const { cluster, apply, refusal, idOf, nodeName, stored } = await withRoutes(harness())
    await cluster.createTenant({ name: "acme" })
    const byAdministrator = { tenant: "acme" } as object
    const byTenant = { tenant: "acme", isByTenant: true, prune: true } as object
    const byNode = { to: LAN, node: nodeName }
    const byWorkload = { to: LAN, via: "gw" }
    const expectForbidden = async (networks: object, more = {}) =>
      expect(await refusal({ ...networks }, { ...byTenant, ...more })).toContain("is for administrators")
    await expectForbidden(red(byNode))
    await apply(red(byWorkload), byTenant)
    await expectForbidden(red(byNode))
    await apply(red(byNode), byAdministrator)
    const replaced = { red: { ...red(byNode).red, mtu: 1300 } }
    for (const file of [red(byWorkload), red({ ...byNode, device: "eth0" }), red(), {}, replaced])
      await expectForbidden(file)
    await cluster.addRoute({ networkId: idOf("red"), to: "default", nodes: [nodeName] })
    const before = stored()
    await expectForbidden(replaced, { name: "other", adopt: true })
    await apply(red(byNode), { ...byTenant, name: "other", adopt: true })
    expect(stored()).toEqual(before)
  })
}
