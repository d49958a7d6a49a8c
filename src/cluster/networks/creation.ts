/** Creating a network: one commit decides its name, VNI and subnets, and writes Docker's record of it. */
import { NETWORKS_MAX } from "../limits.ts"
import { randomHex } from "../../base/random.ts"
import { NEW_CURSOR, skipAhead } from "../../model/addresses/ipam.ts"
import { parseCidr, parseIpv4 } from "../../model/addresses/ipv4.ts"
import {
  nextDefaultSubnet,
  NONE,
  type SubnetSettings,
  validateSubnets,
  withDefaultSubnet,
} from "../../model/addresses/network-subnets.ts"
import { transitVni } from "../services/published-ports.ts"
import { checkEgressClash, checkMtuFits } from "../../model/networks/network-fit.ts"
import { checkNetworkSpec, nextVni } from "./validate.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { DOCKER_RECORD_FLAGS, dockerRecordValue } from "../../model/networks/docker-record.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import { admitRecord, hasRoom } from "../tenants/quotas.ts"
import { restoreTenant, storedTenants } from "../tenants/tenants.ts"
import type { NetworkRecord, NetworkSpec } from "../../model/networks/network.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { mayServe } from "../../model/tenants/tenant.ts"
import type { Operation } from "../../store/store.ts"
import { type ClusterContext, clusterRecord, timestamp } from "../context.ts"
import * as keys from "../../model/store/keys.ts"
import { type Decision, NETWORKS_LOCK, NODES_LOCK, NO_CHANGE } from "../transactions.ts"
import { absent, type NewFields, put, readRecord, readVersioned, recordByIndex, writeRecord } from "../records.ts"
import { overlapsOfNetworks } from "./default-subnets.ts"
import { startCursor } from "./former-cursors.ts"
import { networkNameTaken, networksExhausted, qualifiedNameTaken, vnisExhausted, vniTaken } from "./errors.ts"
import { requireTunnelFeature } from "../nodes/tunnels.ts"
import { nodeRecords } from "../nodes/node-records.ts"
import type { Params } from "../rpc/methods.ts"
import { networkSettings } from "../../model/networks/network-settings.ts"
import { featureOfRecord } from "../../model/resources.ts"
import { requireFeature } from "../../model/versions/features.ts"
import type { Records } from "../draft.ts"
import { checkConsulPrefix } from "../../model/networks/consul-access.ts"
import { withFormerClosings } from "./former-closings.ts"

/** The allocation cursor for new networks: the last VNI and the number of the last default subnet. */
export interface NetworksCursor {
  vni: number | null
  subnet: number | null
  /** How many networks exist. */
  count: number
}

export const NEW_NETWORKS_CURSOR: NetworksCursor = { vni: null, subnet: null, count: 0 }

/**
 * Creates a network. Errors: network_name_taken, vni_taken, vnis_exhausted, subnet_overlap, mtu_too_large,
 * nodes_too_old, and the errors of checkNetworkSpec.
 */
export async function createNetwork(
  context: ClusterContext,
  spec: NetworkSpec,
): Promise<{ network: NetworkRecord; revision: number }> {
  checkNetworkSpec(spec)
  const fields = { id: randomHex(context.random, 64), created: timestamp(context.clock) }
  const decided = await context.transactions.run([NETWORKS_LOCK, NODES_LOCK], () =>
    decideNetwork(context.store, context.clusterState(), spec, fields),
  )
  return { network: decided.result, revision: decided.revision }
}

/**
 * Decides the creation of a network. Call `checkNetworkSpec` first. The VNIs in `reservedVnis` are not allocated,
 * because later networks of the same transaction request them.
 */
export function decideNetwork(
  store: Records,
  clusterState: ClusterState,
  spec: NetworkSpec,
  { id, ...fields }: NewFields,
  reservedVnis: ReadonlySet<number> = new Set(),
): Decision<NetworkRecord> {
  const { kvPrefix, secureByDefault = false } = clusterRecord(store)
  const secure = spec.secure ?? secureByDefault
  if (secure) requireTunnelFeature(store, "--secure")
  const tenant = tenantOf(spec)
  checkNameFree(store, { name: spec.name, tenant })
  const admitted = admitRecord({ store, clusterState, tenant }, "networks")
  const { value: cursor = NEW_NETWORKS_CURSOR, modRevision } = readVersioned<NetworksCursor>(
    store,
    keys.NETWORKS_CURSOR_KEY,
  )
  if (!hasRoom({ store, clusterState, tenant }, "networks", NETWORKS_MAX)) throw networksExhausted()
  const nodes = [...nodeRecords(store).values()].filter((node) => mayServe(node, tenant))
  checkMtuFits(spec.mtu, nodes, secure)
  const { addresses, number } = chooseSubnets(store, clusterState, spec, cursor, nodes)
  const settings = networkSettings(spec, addresses)
  checkEgressClash(settings, addresses.subnets, nodes)
  const { vni, last } = chooseVni(store, spec, cursor, nodes, reservedVnis)
  const network = withFormerClosings(store, {
    id,
    name: spec.name,
    tenant,
    vni,
    ...settings,
    secure,
    ...fields,
  })
  checkConsulPrefix(network, kvPrefix)
  requireNetworkFeature(store, network)
  return {
    compare: [...absent("networks", network), ...admitted, { key: keys.NETWORKS_CURSOR_KEY, modRevision }],
    operations: [
      ...networkOperations(kvPrefix, network),
      ...startCursor(store, network),
      put(keys.NETWORKS_CURSOR_KEY, { vni: last, subnet: number, count: cursor.count + 1 }),
    ],
    result: network,
  }
}

/**
 * Refuses a network whose settings some node is too old for. Call under NODES_LOCK, so that no older node joins
 * meanwhile. Errors: `nodes_too_old` (conflict).
 */
export function requireNetworkFeature(store: Records, network: NetworkRecord): void {
  const use = featureOfRecord("networks", network)
  if (use) requireFeature({ nodes: nodeRecords(store) }, use.feature, use.what)
}

/** Writes the network's record, its index entries and Docker's record of it. */
export function networkOperations(kvPrefix: string, network: NetworkRecord): Operation[] {
  return [
    ...writeRecord("networks", network),
    {
      op: "put",
      key: keys.dockerKey(kvPrefix, network.id),
      value: dockerRecordValue(network),
      flags: DOCKER_RECORD_FLAGS,
    },
  ]
}

/** Checks that no other network has the new network's name. Errors: network_name_taken (conflict). */
function checkNameFree(store: Records, network: Pick<NetworkRecord, "name" | "tenant">): void {
  for (const key of keys.nameKeysOfNetwork(network)) {
    const other = recordByIndex(store, "networks", key)
    if (other) throw other.tenant === network.tenant ? networkNameTaken(network.name) : qualifiedNameTaken(network)
  }
}

/**
 * Returns the requested subnets, or else the next subnet of the default pool that overlaps no network, VTEP or egress
 * bridge. If other tenants use the rest of the pool, the subnet may overlap their networks. That is safe, because no
 * workload is on networks of two tenants.
 */
function chooseSubnets(
  store: Records,
  clusterState: ClusterState,
  spec: NetworkSpec,
  cursor: NetworksCursor,
  nodes: NodeRecord[],
): { addresses: SubnetSettings; number: number | null } {
  const requested = validateSubnets(spec)
  if (requested) return { addresses: requested, number: cursor.subnet }
  const { own, foreign } = overlapsOfNetworks(store, clusterState, tenantOf(spec))
  const bridges = nodes.flatMap(({ egressSubnet }) => (egressSubnet ? parseCidr(egressSubnet) : []))
  const underlay = nodes.map((node) => parseIpv4(node.address)).filter((address) => address !== null)
  const { subnet, number } = nextDefaultSubnet(cursor.subnet, bridges, underlay, { taken: own, avoided: foreign })
  return { addresses: withDefaultSubnet(spec, subnet), number }
}

/**
 * Returns the requested VNI, or else the next free VNI. A requested VNI that is also the next free VNI advances the
 * cursor: otherwise it would be reused right after its network was removed.
 */
function chooseVni(
  store: Records,
  spec: NetworkSpec,
  cursor: NetworksCursor,
  nodes: NodeRecord[],
  reserved: ReadonlySet<number>,
): { vni: number; last: number | null } {
  const reservedVni = transitVni(store)
  const isTaken = (vni: number) => store.get(keys.vniKey(vni)) !== undefined || vni === reservedVni
  // VNIs that other programs use on some node are skipped, because the kernel refuses a second device with the same
  // VNI.
  const used = new Set(nodes.flatMap((node) => (node.state === "member" ? (node.usedVnis ?? []) : [])))
  const next = nextVni(cursor.vni, (vni) => used.has(vni) || isTaken(vni) || (vni !== spec.vni && reserved.has(vni)))
  if (spec.vni !== undefined) {
    if (isTaken(spec.vni)) throw vniTaken(store, spec.vni, tenantOf(spec))
    return { vni: spec.vni, last: spec.vni === next ? next : cursor.vni }
  }
  if (next !== null) return { vni: next, last: next }
  throw vnisExhausted()
}

// Adds a network again that a node still has in its kernel and the cluster has lost, because it continues from a backup
// or from an incomplete log. The network keeps its id, VNI and subnets, so that the kernels need no change.

/**
 * Stores a lost network again. Errors: network_name_taken, vni_taken (conflict), and the errors of checkNetworkSpec.
 */
export async function restoreNetwork(
  context: ClusterContext,
  { network, tenant }: Params<"restoreNetwork">,
): Promise<{ revision: number }> {
  const { name, vni, mtu, ipRange, labels } = network
  const subnets = network.subnets.map(({ subnet, gateway }) => ({ subnet, gateway: gateway ?? NONE }))
  checkNetworkSpec({ name, vni, mtu: mtu || undefined, subnets, ipRange: ipRange ?? undefined, labels })
  if (tenant) await restoreTenant(context, tenant)
  return context.transactions.change([NETWORKS_LOCK, NODES_LOCK], () => decideRestoring(context.store, network))
}

function decideRestoring(store: Records, network: NetworkRecord): Decision<null> {
  if (readRecord(store, "networks", network.id)) return NO_CHANGE
  if (network.secure) requireTunnelFeature(store, `secure network ${network.name}`)
  requireNetworkFeature(store, network)
  checkNameFree(store, network)
  if (store.get(keys.vniKey(network.vni))) throw vniTaken(store, network.vni, network.tenant)
  // The tenant's quota is not checked, because the network is in use already.
  const tenantCompare = storedTenants(store, [network.tenant]).compare
  const { value = NEW_NETWORKS_CURSOR, modRevision } = readVersioned<NetworksCursor>(store, keys.NETWORKS_CURSOR_KEY)
  return {
    compare: [...absent("networks", network), ...tenantCompare, { key: keys.NETWORKS_CURSOR_KEY, modRevision }],
    operations: [
      ...networkOperations(clusterRecord(store).kvPrefix, network),
      // The address cursor skips ahead, because other nodes may have endpoints on the network that they have not
      // reported.
      put(keys.addressCursorKey(network.id), skipAhead(network, NEW_CURSOR)),
      put(keys.NETWORKS_CURSOR_KEY, { ...value, count: value.count + 1 }),
    ],
    result: null,
  }
}
