/**
 * A client subscribes to the endpoints of its own networks: its cluster state matches the cluster's for those, whatever
 * happens.
 */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { ClusterStateReplica } from "../../src/agent/cluster-state/replica.ts"
import { NETWORK_LINGER_MS } from "../../src/agent/cluster-state/replica.ts"
import { silentLog } from "../../src/base/log.ts"
import type { ChangeBatch } from "../../src/model/cluster-state.ts"
import type { EndpointRecord } from "../../src/model/endpoints/endpoint.ts"
import { clusterHandler } from "../../src/cluster/rpc/peer-handler.ts"
import { remoteCluster } from "../../src/cluster/rpc/remote-cluster.ts"
import type { Cluster } from "../../src/cluster/cluster.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { MemoryNetwork } from "../../src/transport/memory/memory-network.ts"
import type { PeerConnection } from "../../src/transport/peer.ts"
import {
  endpointSpec,
  joinRequest,
  type Harness,
  localHarness,
  PassingClock,
  networkSpec,
  SERVER_ID,
  turn,
} from "./cluster-harness.ts"
import { seededRandom } from "../support/seed.ts"
import { REPLICA_ALONE } from "../../src/agent/cluster-state/fixture.ts"

const ADDRESS = "192.168.1.51:8300"

let server: Harness
let memoryNetwork: MemoryNetwork
let clock: PassingClock
let replica: ClusterStateReplica
let batches: ChangeBatch[]
let epoch: number
let onConnect: () => void
let networks: string[]
/** The existing endpoints, by id. */
let truth: Map<string, EndpointRecord>

beforeEach(async () => {
  server = await localHarness(async (its) => openMemoryStore({ clock: its }))
  memoryNetwork = new MemoryNetwork()
  clock = new PassingClock()
  batches = []
  epoch = 0
  onConnect = () => {}
  truth = new Map()
  const cluster = { clusterId: server.local.record.id, recoveryEpoch: 0 }
  const trust = { signedBy: "ours", trusts: "ours" }
  const identity = { nodeId: SERVER_ID, name: "swarm-01", role: "server" as const }
  const handler = clusterHandler(server.local)
  await memoryNetwork.listen({
    host: "192.168.1.51",
    port: 8300,
    cluster,
    handler,
    credentials: { identity, ...trust },
  })
  let current: PeerConnection | null = null
  const connection = async () => {
    const client = { nodeId: server.otherNode, name: "swarm-02", role: "client" as const }
    const credentials = { identity: client, ...trust }
    current ??= await memoryNetwork.connect({ address: ADDRESS, expect: cluster, credentials })
    onConnect()
    current.onClose(() => {
      current = null
    })
    return current
  }
  replica = new ClusterStateReplica({
    ...REPLICA_ALONE,
    cluster: remoteCluster({ connection, clock }),
    clock,
    log: silentLog,
    onBatch: (batch) => batches.push(batch),
    clientId: server.otherNode,
    epoch: () => epoch,
  })
  replica.start()
  await turn()
  networks = []
  for (const [index, name] of ["red", "green", "blue"].entries())
    networks.push((await server.local.createNetwork(networkSpec(name, `10.65.${index}.0/24`))).network.id)
})
afterEach(async () => {
  replica.close()
  await server.close()
})

let count = 0
async function create(network: number, nodeId = SERVER_ID): Promise<EndpointRecord> {
  const spec = endpointSpec(networks[network]!, nodeId, `w${count++}`)
  const { endpoints } = await server.local.createEndpoints([spec])
  truth.set(endpoints[0]!.id, endpoints[0]!)
  return endpoints[0]!
}

async function remove({ id }: EndpointRecord): Promise<void> {
  await server.local.removeEndpoints([id])
  truth.delete(id)
}

/** The client's endpoints as `<network>: <names>`, for each network of its interest. */
function known(): string[] {
  return networks.flatMap((id, index) => {
    const names = [...replica.clusterState.endpointsOf(id)].map((each) => each.name).sort()
    return replica.covers(id) ? [`${index}: ${names.join(" ")}`] : []
  })
}

function expected(): string[] {
  return networks.flatMap((id, index) => {
    const names = [...truth.values()].filter((each) => each.networkId === id).map((each) => each.name)
    return replica.covers(id) ? [`${index}: ${names.sort().join(" ")}`] : []
  })
}

describe("a client's interest", () => {
  test("drops an own endpoint that was removed before its network was followed", async () => {
    const other = await create(0)
    const own = await create(0, server.otherNode)
    await turn()
    expect([replica.clusterState.endpoints.has(own.id), replica.covers(networks[0]!)]).toEqual([true, false])
    memoryNetwork.cut(server.otherNode)
    await remove(own)
    await clock.pass(1_000)
    expect(known()).toEqual([`0: ${other.name}`])
  })

  test("does not count a requested network as complete when it shrinks meanwhile", async () => {
    const wanted = await create(1)
    ;(await replica.holdNetworks([networks[0]!]))()
    await clock.pass(NETWORK_LINGER_MS - 1)
    const held = replica.holdNetworks([networks[1]!])
    clock.advance(1)
    await held
    await turn()
    expect(known()).toEqual([`1: ${wanted.name}`])
  })

  test("grows while a network is requested, and shrinks some time later", async () => {
    const first = await create(0)
    const release = await replica.holdNetworks([networks[0]!])
    expect(known()).toEqual([`0: ${first.name}`])
    release()
    await clock.pass(NETWORK_LINGER_MS - 1)
    expect(known()).toEqual([`0: ${first.name}`])
    await clock.pass(1)
    expect(known()).toEqual([])
    expect(replica.clusterState.endpoints.size).toBe(0)
    const second = await create(0)
    await turn()
    expect(replica.clusterState.endpoints.size).toBe(0)
    await replica.holdNetworks([networks[0]!])
    expect(known()).toEqual([`0: ${[first.name, second.name].sort().join(" ")}`])
  })

  test("stays while the client has an endpoint on the network", async () => {
    const release = await replica.holdNetworks([networks[0]!])
    const own = await create(0, server.otherNode)
    await turn()
    release()
    await clock.pass(2 * NETWORK_LINGER_MS)
    expect(known()).toEqual([`0: ${own.name}`])
    await remove(own)
    await turn()
    await clock.pass(NETWORK_LINGER_MS)
    expect(known()).toEqual([])
  })

  test("the client's own endpoints are included on any network", async () => {
    const own = await create(1, server.otherNode)
    await turn()
    expect([...replica.clusterState.endpoints.keys()]).toEqual([own.id])
    await remove(own)
    await turn()
    expect(replica.clusterState.endpoints.size).toBe(0)
  })

  test("a first snapshot includes the networks on which the client has endpoints", async () => {
    const own = await create(2, server.otherNode)
    const other = await create(2)
    replica.close()
    const seen: ChangeBatch[] = []
    const follow = server.local.follow.bind(server.local)
    const cluster: Pick<Cluster, "follow"> = {
      follow: (from, onBatch, onEnd, interest) => follow(from, onBatch, onEnd, interest, undefined, server.otherNode),
    }
    const onBatch = (batch: ChangeBatch) => void seen.push(batch)
    const nodeId = server.otherNode
    replica = new ClusterStateReplica({
      ...REPLICA_ALONE,
      cluster: cluster as Cluster,
      clock,
      log: silentLog,
      onBatch,
      clientId: nodeId,
    })
    replica.start()
    expect(known()).toEqual([`2: ${[own.name, other.name].sort().join(" ")}`])
    expect(seen[0]?.opening?.networks).toEqual([networks[2]!])
  })

  test("changes on other networks arrive as empty batches", async () => {
    await replica.holdNetworks([networks[0]!])
    batches.length = 0
    await remove(await create(1))
    await create(0)
    await turn()
    expect(batches.map((batch) => batch.changes.map((change) => change.type))).toEqual([[], [], ["endpoint"]])
  })

  test("an address that changed owners while the network was not subscribed belongs to the last owner", async () => {
    const release = await replica.holdNetworks([networks[0]!])
    release()
    const a = await create(1)
    memoryNetwork.cut(server.otherNode)
    await remove(a)
    const b = await create(1)
    await remove(b)
    const c = await create(1)
    batches.length = 0
    const holding = replica.holdNetworks([networks[1]!])
    await turn()
    await clock.pass(100)
    await holding
    await turn()
    expect(known()).toEqual(["0: ", `1: ${c.name}`])
    // Older changes are not repeated: the removal of the first owner would take the address from the last.
    const received = batches.flatMap((batch) => batch.changes).filter((change) => change.value !== null)
    expect(received.map((change) => change.id)).toEqual([c.id])
  })

  test("subscribers with the same networks share a batch, without each other's endpoints on other networks", async () => {
    const seen: ChangeBatch[][] = [[], [], []]
    const joined: string[] = []
    for (const number of [3, 4]) {
      const request = await joinRequest(server.local, { name: `swarm-0${number}`, address: `192.168.1.5${number}` })
      joined.push((await server.local.join(request)).node.id)
    }
    for (const [index, nodeId] of [server.otherNode, ...joined].entries())
      server.local.follow(
        0,
        (batch) => void seen[index]!.push(batch),
        () => {},
        { networks: [networks[0]!], fresh: [networks[0]!] },
        undefined,
        nodeId,
      )
    await create(0)
    await create(1, server.otherNode)
    expect(seen.map((each) => each.slice(1).map((batch) => batch.changes.length))).toEqual([
      [1, 1],
      [1, 0],
      [1, 0],
    ])
    for (const [index, batch] of seen[1]!.entries()) expect(batch).toBe(seen[2]![index]!)
  })

  test("after a recovery of the cluster it starts from a snapshot", async () => {
    await replica.holdNetworks([networks[0]!])
    batches.length = 0
    memoryNetwork.cut(server.otherNode)
    onConnect = () => {
      epoch = 1
    }
    await turn()
    await clock.pass(100)
    await turn()
    expect(batches.map((batch) => batch.snapshot)).toEqual([true])
    expect(replica.snapshot()?.epoch).toBe(1)
  })
})

test("after random operations a client's cluster state matches the cluster's for its networks", async () => {
  const random = seededRandom()
  const releases: (() => void)[] = []
  for (let step = 0; step < 400; step++) {
    const what = random.below(10)
    if (what < 4) await create(random.below(3), random.below(4) === 0 ? server.otherNode : SERVER_ID)
    else if (what < 7 && truth.size > 0) await remove([...truth.values()][random.below(truth.size)]!)
    else if (what === 7)
      void replica.holdNetworks([networks[random.below(3)]!]).then(
        (release) => releases.push(release),
        () => {},
      )
    else if (what === 8) releases.splice(random.below(releases.length + 1), 1).forEach((release) => void release())
    else if (random.below(2) === 0) memoryNetwork.cut(server.otherNode)
    else await clock.pass(random.below(2) * NETWORK_LINGER_MS)
    if (random.below(2) === 0) await turn()
    if (random.below(3) > 0) continue
    await turn()
    await clock.pass(5_000)
    expect([step, known()]).toEqual([step, expected()])
    const own = [...truth.values()].filter((each) => each.nodeId === server.otherNode).map((each) => each.id)
    const knownOwn = replica.clusterState.endpointsOfNode(server.otherNode).map((each) => each.id)
    expect([step, knownOwn.sort()]).toEqual([step, own.sort()])
  }
})
