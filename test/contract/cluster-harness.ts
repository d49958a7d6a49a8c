/**
 * What the contract of `Cluster` needs from each implementation: a cluster of two nodes, its store, and a manual clock.
 */
import { OvlError } from "../../src/base/errors.ts"
import { silentLog } from "../../src/base/log.ts"
import type { Clock } from "../../src/base/clock.ts"
import { ManualClock } from "../../src/base/manual-clock.ts"
import { systemRandom } from "../../src/linux/runtime/system-clock.ts"
import type { NetworkSpec } from "../../src/model/networks/network.ts"
import { createClusterIfNew } from "../../src/cluster/bootstrap.ts"
import { type LocalCluster, openCluster } from "../../src/cluster/local-cluster.ts"
import type { Cluster, EndpointSpec, JoinRequest } from "../../src/cluster/cluster.ts"
import { FakeReplication } from "../../src/cluster/servers/replication-fake.ts"
import type { Store } from "../../src/store/store.ts"
import { createKeyAndRequest } from "../../src/transport/tls/certificates.ts"
import type { PresharedToken } from "../../src/transport/tls/preshared-token.ts"

/** Time that only passes by `pass`, step by step, with everything that each step triggers. */
export class PassingClock extends ManualClock {
  constructor() {
    super(Date.UTC(2026, 0, 1))
  }

  async pass(ms: number): Promise<void> {
    const end = this.now() + ms
    for (let next = this.next(); next !== null && next <= end; next = this.next()) {
      this.advance(next - this.now())
      await turn()
    }
    this.advance(end - this.now())
    await turn()
  }
}

/** Resolves when everything pending has been delivered, also over the network in memory. */
export async function turn(): Promise<void> {
  for (let n = 0; n < 20; n++) await new Promise((resolve) => setImmediate(resolve))
}

export interface Harness {
  /** The implementation under test. */
  cluster: Cluster
  /** The same cluster on its server. */
  local: LocalCluster
  store: Store
  clock: PassingClock
  replication: FakeReplication
  /** The leader; default: SERVER_ID. */
  leader?: string
  /** The node that `cluster` acts for, and the other one. */
  node: string
  otherNode: string
  close(): Promise<void>
}

export const SERVER_ID = "a".repeat(64)

/** A new cluster with the server swarm-01. */
export async function newCluster(
  store: Store,
  clock: Clock,
  replication = new FakeReplication(SERVER_ID),
  presharedToken?: PresharedToken,
): Promise<LocalCluster> {
  await createClusterIfNew(store, {
    clock,
    random: systemRandom,
    kvPrefix: "swarm",
    presharedToken,
    self: {
      id: SERVER_ID,
      name: "swarm-01",
      address: "192.168.1.51",
      peerAddress: "192.168.1.51:8300",
      version: "0.7.0",
      underlayMtu: 1500,
      bootId: "boot-1",
    },
  })
  return openCluster({ store, replication, clock, random: systemRandom, log: silentLog, self: SERVER_ID })
}

export async function joinRequest(local: LocalCluster, changes: Partial<JoinRequest> = {}): Promise<JoinRequest> {
  const { csrPem } = await createKeyAndRequest({ nodeId: "new", name: "new" })
  return {
    token: (await local.createToken({})).token,
    csrPem,
    name: "swarm-02",
    address: "192.168.1.52",
    role: "client",
    version: "0.7.0",
    underlayMtu: 1500,
    bootId: "boot-2",
    ...changes,
  }
}

/** The server's own `Cluster`, on its store. */
export async function localHarness(openStore: (clock: Clock) => Promise<Store>): Promise<Harness> {
  const clock = new PassingClock()
  const store = await openStore(clock)
  const replication = new FakeReplication(SERVER_ID)
  const local = await newCluster(store, clock, replication)
  const { node } = await local.join(await joinRequest(local))
  const close = async () => {
    local.close()
    await store.close()
  }
  return { cluster: local, local, store, clock, replication, node: SERVER_ID, otherNode: node.id, close }
}

/** A request for an endpoint, with defaults for everything that does not matter. */
export function endpointSpec(
  networkId: string,
  nodeId: string,
  workload: string,
  changes: Partial<EndpointSpec> = {},
): EndpointSpec {
  return {
    networkId,
    nodeId,
    workload,
    name: workload,
    ip: null,
    mac: null,
    ifname: "eth0",
    netns: null,
    netnsId: null,
    origin: "run",
    egress: null,
    ...changes,
  }
}

export function networkSpec(name: string, subnet = "10.65.10.0/24", changes: Partial<NetworkSpec> = {}): NetworkSpec {
  return { name, subnets: [{ subnet }], ...changes }
}

/** `ok`, or the error's kind, code and message. */
export async function outcome(attempt: Promise<unknown>): Promise<string> {
  try {
    await attempt
    return "ok"
  } catch (error) {
    if (!(error instanceof OvlError)) throw error
    return `${error.kind} ${error.code}: ${error.message}`
  }
}
