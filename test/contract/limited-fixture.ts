/**
 * A cluster in memory with the tenants `acme` and `zebra`, and a node that is limited to `acme`. Every name of the
 * second tenant has the word `zebra`.
 */
import { silentLog } from "../../src/base/log.ts"
import { VERSION } from "../../src/base/version.ts"
import { type LocalCluster, openCluster } from "../../src/cluster/local-cluster.ts"
import { entriesWithPrefix, put, readRecord, writeRecord } from "../../src/cluster/records.ts"
import { FakeReplication } from "../../src/cluster/servers/replication-fake.ts"
import { withAccessCheck } from "../../src/daemon/server/peer-access.ts"
import { withForwarding } from "../../src/daemon/server/peer-listener.ts"
import type { AnswerForwardedRequest } from "../../src/agent/servers/http-forwarding.ts"
import { systemRandom } from "../../src/linux/runtime/system-clock.ts"
import { aliveKey } from "../../src/model/store/keys.ts"
import type { NetworkRecord } from "../../src/model/networks/network.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import type { Operation, Store } from "../../src/store/store.ts"
import type { CallContext, PeerHandler } from "../../src/transport/peer.ts"
import { endpointSpec, joinRequest, newCluster, PassingClock, SERVER_ID } from "./cluster-harness.ts"

/** `other` and `failed` are administrators, as is `client`. `foreign` is limited to `zebra`. */
export const NODES = ["server", "client", "limited", "other", "failed", "foreign"] as const
export type NodeName = (typeof NODES)[number]
/** `removed` has a client's certificate and no record; null has no certificate. */
export type Caller = NodeName | "removed" | null

/** The records of one tenant, by id. */
export interface Objects {
  tenant: string
  network: NetworkRecord
  /** The workload `<tenant>-<node>`. The limited node has one of `zebra` too, as in the moment when it is narrowed. */
  endpoints: Record<Exclude<NodeName, "foreign">, string>
  /** The node `other` as a member. */
  host: string
  service: string
  userService: string
  publishedService: string
  rule: string
  route: string
  name: string
  /** Of the node `other`. */
  reservation: string
  token: { id: string; token: string }
}

export interface Seed {
  ids: Record<NodeName, string>
  own: Objects
  foreign: Objects
  /** Of a tenant that does not exist. */
  missing: Objects
  /** Names, ids and addresses of `zebra`. */
  markers: string[]
  entries: Operation[]
}

export async function seed(): Promise<Seed> {
  const clock = new PassingClock()
  const store = await openMemoryStore({ clock })
  const local = await newCluster(store, clock)
  await local.updateNode({ id: SERVER_ID, facts: { version: VERSION } })
  for (const name of ["acme", "zebra"]) await local.createTenant({ name })
  const ids = { server: SERVER_ID } as Seed["ids"]
  for (const [at, name] of NODES.slice(1).entries()) {
    const { token } = await local.createToken(name === "foreign" ? { tenants: ["zebra"] } : {})
    const request = await joinRequest(local, { token, name, address: `192.168.1.${60 + at}`, version: VERSION })
    ids[name] = (await local.join(request)).node.id
  }
  const own = await objectsOf(local, ids, "acme", 1)
  const foreign = await objectsOf(local, ids, "zebra", 2)
  const before = readRecord(store, "nodes", ids.limited)!
  const alive = NODES.filter((name) => name !== "failed").map((name) => put(aliveKey(ids[name]), true))
  await store.transact({ operations: [...writeRecord("nodes", { ...before, tenants: ["acme"] }, before), ...alive] })
  const entries = Array.from(entriesWithPrefix(store, "ovl/"), ({ key, value }) => ({ op: "put", key, value }) as const)
  local.close()
  await store.close()
  const markers = ["zebra", "10.2.0.", foreign.rule, foreign.route, foreign.name, foreign.token.id, ...idsIn(foreign)]
  return { ids, own, foreign, missing: withOtherIds(foreign), markers, entries }
}

async function objectsOf(local: LocalCluster, ids: Seed["ids"], tenant: string, number: number): Promise<Objects> {
  const subnets = [{ subnet: `10.${number}.0.0/24` }]
  const { network } = await local.createNetwork({ name: `${tenant}-net`, tenant, subnets })
  const networkId = network.id
  const create = async (node: NodeName, name: string, changes = {}) =>
    (await local.createEndpoints([endpointSpec(networkId, ids[node], `${tenant}-${name}`, changes)])).endpoints[0]!.id
  const endpoints = {} as Objects["endpoints"]
  // The first one has the address 10.N.0.2.
  for (const node of ["failed", "server", "client", "limited", "other"] as const)
    endpoints[node] = await create(node, node)
  const service = async (name: string, more: object) => {
    const spec = { name: `${tenant}-${name}`, networkId, ports: [80], select: "any", check: "none", ...more }
    return (await local.createService(spec)).service.id
  }
  const reservation = String(number).repeat(32)
  const add = [
    { id: reservation, networkId, container: `${tenant}-box`, addresses: [`10.${number}.0.99`], fixed: false },
  ]
  await local.reserveAddresses({ nodeId: ids.other, add, remove: [], list: false })
  return {
    tenant,
    network,
    endpoints,
    reservation,
    host: await create("other", "host", { host: { expose: [] }, origin: "attach", netns: "" }),
    service: await service("labelled", { fromLabels: true }),
    userService: await service("made", {}),
    publishedService: await service("public", { fromLabels: true, publish: [`${8_000 + number}:80`] }),
    rule: (await local.addRule({ networkId, from: `${tenant}-client`, to: "any" })).rule.id,
    route: (await local.addRoute({ networkId, to: "192.0.2.0/24", via: `${tenant}-router` })).route.id,
    name: (await local.addName({ networkId, name: `${tenant}.lan`, to: ["192.0.2.1"] })).record.id,
    token: await local.createToken({ access: "read", tenant }),
  }
}

function idsIn(objects: Objects): string[] {
  return JSON.stringify(objects).match(/\b[0-9a-f]{32,64}\b/g) ?? []
}

function withOtherIds(objects: Objects): Objects {
  const other = (id: string) => [...id].map((digit) => ((Number.parseInt(digit, 16) + 5) % 16).toString(16)).join("")
  return { ...JSON.parse(JSON.stringify(objects).replace(/\b[0-9a-f]{32,64}\b/g, other)), token: objects.token }
}

export interface World extends Seed {
  store: Store
  local: LocalCluster
  clock: PassingClock
  /** As a server's listener has it, without Raft and the tunnel. */
  handler: PeerHandler
  contextOf(node: Caller): CallContext
  /** The markers in a value. */
  leaks(value: unknown): string[]
  [Symbol.asyncDispose](): Promise<void>
}

const noAnswer: AnswerForwardedRequest = () => new Promise(() => {})

/** A copy of the seed's cluster. */
export async function openWorld(from: Seed, answer = noAnswer): Promise<World> {
  const clock = new PassingClock()
  const store = await openMemoryStore({ clock })
  await store.transact({ operations: from.entries })
  const replication = new FakeReplication(SERVER_ID)
  const local = openCluster({ store, replication, clock, random: systemRandom, log: silentLog, self: SERVER_ID })
  return {
    ...from,
    store,
    local,
    clock,
    handler: withAccessCheck(withForwarding(local, answer)),
    contextOf: (name) => ({
      peer: name && {
        nodeId: name === "removed" ? "d".repeat(32) : from.ids[name],
        name,
        role: name === "server" ? "server" : "client",
      },
      version: VERSION,
    }),
    leaks: (value) => from.markers.filter((marker) => JSON.stringify(value ?? null).includes(marker)),
    async [Symbol.asyncDispose]() {
      local.close()
      await store.close()
    },
  }
}
