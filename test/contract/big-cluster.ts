/** Heartbeats, leases and liveness on both sides of the size above which a cluster is big, on every store. */
import { expect, test } from "bun:test"
import type { Clock } from "../../src/base/clock.ts"
import { INSTANCE_WAIT_MS } from "../../src/cluster/nodes/instances.ts"
import { LEASE_GRACE_MS } from "../../src/cluster/nodes/lease-grace.ts"
import { membersOf } from "../../src/model/services/members.ts"
import { BIG_ABOVE, BigSite, type Client, type Stores } from "./big-cluster-fixture.ts"
import { endpointSpec, networkSpec, outcome, turn } from "./cluster-harness.ts"

/** A lease and its usual grace period. */
const LEASE_SECONDS = 12
const EXTENDED_SECONDS = LEASE_SECONDS + LEASE_GRACE_MS / 1_000
const ONE = "cluster/announceNode"
const MANY = "cluster/announceNodes"
const SIDES = [
  ["that is not big", BIG_ABOVE, false],
  ["that is big", BIG_ABOVE + 1, true],
] as const

async function callsOfHeartbeats(site: BigSite): Promise<string[]> {
  site.forwarded.length = 0
  await site.heartbeats()
  return site.forwarded.filter((method) => method.startsWith(ONE))
}

/** Whether the first client receives the failure of this one with its whole id. */
async function failsByWholeId(site: BigSite, client: Client): Promise<boolean> {
  await site.heartbeats()
  const { messages } = site.clients[0]!
  messages.length = 0
  client.isOn = false
  expect(await site.secondsUntilFailed(client)).toBe(LEASE_SECONDS)
  client.isOn = true
  await site.heartbeats()
  expect(site.clients[0]!.replica.clusterState.alive.has(client.id)).toBe(true)
  expect(messages.filter((message) => message.includes('"snapshot":true'))).toEqual([])
  return messages.join().includes(client.id)
}

async function expectBig(site: BigSite, isBig: boolean): Promise<void> {
  await site.settle()
  const running = site.clients.filter(({ isOn }) => isOn)
  expect((await running[0]!.cluster.info()).big).toBe(isBig || undefined)
  expect(await callsOfHeartbeats(site)).toEqual(isBig ? [MANY] : running.map(() => ONE))
  expect(await failsByWholeId(site, running[1]!)).toBe(!isBig)
}

export function bigClusterContract(openStores: (clock: Clock) => Promise<Stores>): void {
  test("a cluster is big while it has more clients than the threshold", async () => {
    await using site = await BigSite.open(openStores, BIG_ABOVE)
    await expectBig(site, false)
    const last = await site.addClient()
    await expectBig(site, true)
    last.isOn = false
    await site.leader.removeNode({ id: last.id, leave: true })
    await expectBig(site, false)
  })

  test.each(SIDES.map(([what, clients, isBig]) => [what, isBig ? EXTENDED_SECONDS : LEASE_SECONDS, clients] as const))(
    "the new leader of a cluster %s notices a dead node after %d s",
    async (_, seconds, clients) => {
      await using site = await BigSite.open(openStores, clients)
      const dead = site.clients[1]!
      await site.settle()
      dead.isOn = false
      await site.stores.changeLeader()
      expect(await site.secondsUntilFailed(dead)).toBe(seconds)
    },
  )

  test("a heartbeat ends the extension of a lease", async () => {
    await using site = await BigSite.open(openStores, BIG_ABOVE + 1)
    await site.stores.changeLeader()
    expect(await failsByWholeId(site, site.clients[1]!)).toBe(false)
  })

  test.each(SIDES)("the clients of a silent server in a cluster %s", async (_, clients, isBig) => {
    await using site = await BigSite.open(openStores, clients)
    await site.heartbeats()
    for (const client of site.clients) client.isOn = false
    expect(await site.secondsUntilFailed(site.clients[1]!)).toBe(isBig ? EXTENDED_SECONDS : LEASE_SECONDS)
  })

  test("a heartbeat in a group gets the requests for its node, and that of a copy is refused", async () => {
    await using site = await BigSite.open(openStores, BIG_ABOVE + 1)
    const [first, second] = site.clients as [Client, Client]
    await site.heartbeats()
    const round = { asker: first.id, round: "0".repeat(16) }
    void site.leader.probeRound({ ...round, others: [second.id], timeoutMs: 1_000 })
    const answers = await site.collect([site.announce(first), site.announce(second)])
    expect(answers.map(({ probes }) => probes)).toEqual([[], [round]])

    const copy = outcome(site.announce(second, "2"))
    await site.collect([site.announce(first)])
    await turn()
    await site.pass(INSTANCE_WAIT_MS)
    expect(await copy).toContain("node_running_elsewhere")
  })

  test("nodes whose ids begin alike are sent with their whole ids, until one is removed", async () => {
    await using site = await BigSite.open(openStores, BIG_ABOVE + 1)
    const second = site.clients[1]!
    const twin = await site.addClient(`${second.id.slice(0, -1)}0`)
    expect(await failsByWholeId(site, second)).toBe(true)
    twin.isOn = false
    await site.leader.removeNode({ id: twin.id, leave: false })
    expect(await failsByWholeId(site, second)).toBe(false)
  })

  test.each(SIDES)("in a cluster %s, every client has the failure of a host, and its takeover", async (_, clients) => {
    await using site = await BigSite.open(openStores, clients)
    const [peer, host, limited] = site.clients as [Client, Client, Client]
    const { leader } = site
    await leader.createTenant({ name: "acme" })
    await leader.setNodeAccess({ id: limited.id, tenants: ["acme"], by: peer.id })
    const networkId = (await leader.createNetwork(networkSpec("red"))).network.id
    const web = { ip: "10.65.10.7" }
    const { endpoints } = await leader.createEndpoints([
      endpointSpec(networkId, host.id, "web", { ...web, netns: "/run/netns/web" }),
    ])
    const endpointId = endpoints[0]!.id
    await leader.updateEndpoints([{ id: endpointId, state: "up" }])
    const { service } = await leader.createService({ name: "web", networkId, ports: ["80"] })
    await site.settle()
    await peer.replica.holdNetworks([networkId])
    const result = { isPassing: true, output: "", netnsId: null }
    await host.cluster.reportChecks([{ serviceId: service.id, endpointId, result }])
    const takeOver = () =>
      outcome(peer.cluster.createEndpoints([endpointSpec(networkId, peer.id, "web", { ...web, takeOver: "web" })]))
    expect(await takeOver()).toContain("taken")
    await site.heartbeats()
    const members = () =>
      membersOf(peer.replica.clusterState, service).map(({ health, isUnverified }) => [health, isUnverified])
    expect(members()).toEqual([["passing", undefined]])

    host.isOn = false
    expect(await site.secondsUntilFailed(host)).toBe(LEASE_SECONDS)
    const running = site.clients.filter(({ isOn }) => isOn).map(({ id }) => id)
    for (const { replica } of site.clients) expect([...replica.clusterState.alive].sort()).toEqual(running)
    expect(members()).toEqual([["passing", true]])
    expect(await takeOver()).toBe("ok")
    await site.settle()
    const known = ({ replica: { clusterState } }: Client) => [
      clusterState.networks.size,
      clusterState.records("takeovers").size,
    ]
    expect([host, limited].map(known)).toEqual([
      [1, 1],
      [0, 0],
    ])
  })
}
