/** Creating a network: one commit decides its name, VNI and subnets, and writes Docker's record of it. */
import { NETWORKS_MAX } from "../limits.ts"
import { randomHex } from "../../base/random.ts"
import { NEW_CURSOR, skipAhead } from "../../model/addresses/ipam.ts"
import { rangeOf, rangeSize } from "../../model/addresses/address-ranges.ts"
import { chooseSubnet, DEFAULT_PREFIX, subnetInUse } from "../../model/addresses/subnet-choice.ts"
import { NONE, type SubnetSettings, validateSubnets, withDefaultSubnet } from "../../model/addresses/network-subnets.ts"
import { transitVni } from "../services/published-ports.ts"
import { checkEgressClash, checkIpv6Fits, checkMtuFits } from "../../model/networks/network-fit.ts"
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
import { usedRanges } from "./default-subnets.ts"
import { startCursor } from "./former-cursors.ts"
import { networkNameTaken, networksExhausted, qualifiedNameTaken, vnisExhausted, vniTaken } from "./errors.ts"
import { nodeRecords } from "../nodes/node-records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { networkSettings } from "../../model/networks/network-settings.ts"
import type { Records } from "../draft.ts"
import { checkConsulPrefix } from "../../model/networks/consul-access.ts"
import { newOptionOf } from "../../model/networks/setting-values.ts"
import { withFormerClosings } from "./former-closings.ts"
import { inheritedRecord, inheritedSettings, settingsRemoval } from "./former-settings.ts"
import type { Problem } from "../../model/problem.ts"
import { withRaisedVersion } from "../nodes/cluster-version.ts"

/** The allocation cursor for new networks: the last VNI and the number of the last default subnet. */
export interface NetworksCursor {
  vni: number | null
  subnet: number | null
  /** How many networks exist. */
  count: number
}

export const NEW_NETWORKS_CURSOR: NetworksCursor = { vni: null, subnet: null, count: 0 }

/** The cursor counts /24 subnets from 10.0.0.0, also beyond 10.0.0.0/8. */
const [CURSOR_ORIGIN] = rangeOf("10.0.0.0")
const CURSOR_STEP = rangeSize(4, DEFAULT_PREFIX[4])

/**
 * Creates a network. Errors: network_name_taken, vni_taken, vnis_exhausted, subnet_overlap, mtu_too_large,
 * network_too_narrow, and the errors of checkNetworkSpec.
 */
export async function createNetwork(context: ClusterContext, spec: NetworkSpec): Promise<Answer<"createNetwork">> {
  checkNetworkSpec(spec)
  const fields = { id: randomHex(context.random, 64), created: timestamp(context.clock) }
  const decided = await context.transactions.run([NETWORKS_LOCK, NODES_LOCK], () => {
    const inherited = inheritedSettings(context.store, spec)
    const marked = inherited.secure ? { ...fields, wasUnencrypted: true as const } : fields
    return decideNetwork(context.store, context.clusterState(), { ...spec, ...inherited }, marked)
  })
  return { ...decided.result, revision: decided.revision }
}

/**
 * Decides the creation of a network. Call `checkNetworkSpec` first. The VNIs in `reservedVnis` are not allocated,
 * because later networks of the same transaction request them.
 */
export function decideNetwork(
  store: Records,
  clusterState: ClusterState,
  spec: NetworkSpec,
  { id, ...fields }: NewFields & Pick<NetworkRecord, "proxyLabels" | "wasUnencrypted">,
  reservedVnis: ReadonlySet<number> = new Set(),
): Decision<{ network: NetworkRecord; problems?: Problem[] }> {
  const { kvPrefix, secureByDefault = false } = clusterRecord(store)
  const secure = spec.secure ?? secureByDefault
  const tenant = tenantOf(spec)
  checkNameFree(store, { name: spec.name, tenant })
  const admitted = admitRecord({ store, clusterState, tenant }, "networks")
  const { value: cursor = NEW_NETWORKS_CURSOR, unchanged } = readVersioned<NetworksCursor>(
    store,
    keys.NETWORKS_CURSOR_KEY,
  )
  if (!hasRoom({ store, clusterState, tenant }, "networks", NETWORKS_MAX)) throw networksExhausted()
  const nodes = [...nodeRecords(store).values()].filter((node) => mayServe(node, tenant))
  checkMtuFits(spec.mtu, nodes, secure)
  const { addresses, number, ...warnings } = chooseSubnets(store, clusterState, spec, cursor)
  const settings = networkSettings(spec, addresses)
  checkEgressClash(settings, addresses.subnets, nodes)
  checkIpv6Fits({ ...spec, secure }, addresses.subnets, nodes)
  const { vni, last } = chooseVni(store, spec, cursor, nodes, reservedVnis)
  const network = withFormerClosings(store, {
    id,
    name: spec.name,
    tenant,
    vni,
    proxyLabels: "default" as const,
    ...settings,
    secure,
    ...inheritedRecord(store, spec),
    ...fields,
  })
  checkConsulPrefix(network, kvPrefix)
  const decision = {
    compare: [...absent("networks", network), ...admitted, unchanged],
    operations: [
      ...networkOperations(kvPrefix, network),
      ...startCursor(store, network),
      ...settingsRemoval(store, network),
      put(keys.NETWORKS_CURSOR_KEY, { vni: last, subnet: number, count: cursor.count + 1 }),
    ],
    result: { network, ...warnings },
  }
  const newOption = newOptionOf(network)
  return newOption ? withRaisedVersion(store, newOption, decision) : decision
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

/** Returns the requested subnets, or else a default subnet, and the cursor's next `subnet`. */
function chooseSubnets(
  store: Records,
  clusterState: ClusterState,
  spec: NetworkSpec,
  cursor: NetworksCursor,
): { addresses: SubnetSettings; number: number | null; problems?: Problem[] } {
  const requested = validateSubnets(spec)
  if (requested) return { addresses: requested, number: cursor.subnet }
  const from = CURSOR_ORIGIN + ((cursor.subnet ?? 0) + 1) * CURSOR_STEP
  const used = usedRanges(store, clusterState, tenantOf(spec))
  const { subnet, isInUse } = chooseSubnet({ family: 4, prefix: DEFAULT_PREFIX[4], from }, used)
  return {
    addresses: withDefaultSubnet(spec, subnet),
    number: (rangeOf(subnet)[0] - CURSOR_ORIGIN) / CURSOR_STEP,
    ...(isInUse && { problems: [subnetInUse(spec.name, subnet)] }),
  }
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
  checkNameFree(store, network)
  if (store.get(keys.vniKey(network.vni))) throw vniTaken(store, network.vni, network.tenant)
  // The tenant's quota is not checked, because the network is in use already.
  const tenantCompare = storedTenants(store, [network.tenant]).compare
  const { value = NEW_NETWORKS_CURSOR, unchanged } = readVersioned<NetworksCursor>(store, keys.NETWORKS_CURSOR_KEY)
  return {
    compare: [...absent("networks", network), ...tenantCompare, unchanged],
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
