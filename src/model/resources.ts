/**
 * The kinds of records that the cluster stores, each described once. Store keys, replication to nodes, events, routes,
 * access rules, the history, OpenAPI and the client's types are derived from this table.
 */
import type * as z from "zod"
import type { EventType } from "../base/event-types.ts"
import { bareIp } from "./addresses/ip.ts"
import { rotationRecordSchema } from "./nodes/authority.ts"
import { addressesOf, endpointRecordSchema, endpointViewSchema } from "./endpoints/endpoint.ts"
import { entryOfName, entryOfNetwork, entryOfRoute, entryOfRule, entryOfService } from "./file/entries.ts"
import * as keys from "./store/keys.ts"
import { networkRecordSchema, networkSpecSchema, networkViewSchema } from "./networks/network.ts"
import { nodeRecordSchema, nodeViewSchema, tokenRecordSchema, tokenSpecSchema, tokenViewSchema } from "./nodes/node.ts"
import { checkIndexKey, instanceIndexKey, REGISTRY_PREFIX } from "./registry/keys.ts"
import { checkRecordSchema, externalRecordSchema, instanceRecordSchema } from "./registry/records.ts"
import { reservationRecordSchema, reservationViewSchema } from "./endpoints/reservation.ts"
import { routeRecordSchema, routeSpecSchema, routeViewSchema } from "./routing/route.ts"
import { describeRoute } from "./routing/settings.ts"
import { type RuleRecord, ruleRecordSchema, ruleSpecSchema, ruleViewSchema } from "./rules/rule.ts"
import { describeRule } from "./rules/settings.ts"
import { memberRecordSchema, serviceRecordSchema, serviceSpecSchema, serviceViewSchema } from "./services/service.ts"
import { takenText, takeoverRecordSchema, takeoverViewSchema } from "./endpoints/takeover.ts"
import { tenantRecordSchema, tenantSpecSchema, tenantViewSchema } from "./tenants/tenant.ts"
import { nameRecordSchema, nameSpecSchema, nameViewSchema } from "./dns/name.ts"
import { describeName } from "./dns/settings.ts"
import { closingText } from "./networks/closed-to.ts"

export interface Identified {
  id: string
}

export interface Resource<Stored extends Identified = Identified, View = unknown, Spec = unknown> {
  /**
   * The resource's singular name: the `type` of a change in messages between nodes, and the noun of commands, messages
   * and the audit.
   */
  kind: string
  /** The key prefix of the part of the store that has the records. The default is `ovl/`. */
  area?: string
  record: z.ZodType<Stored>
  /** The JSON of the API. */
  view: z.ZodType<View>
  /** The body of a request to create a record. */
  spec?: z.ZodType<Spec>
  /** Returns further keys of the store whose value is the record's id. No two records may share such a key. */
  indexKeys(record: Stored): string[]
  /**
   * Which nodes have the records in their cluster state. `network` means the servers, the record's node `nodeId`, and
   * the nodes that take part in its network `networkId`.
   */
  replicate: "none" | "all" | "network"
  /** What reading and changing require of a caller; see `Requirement` in `api/access.ts`. */
  rights: { read: "read" | "readAll"; write: "write" | "full" }
  /** How `ovl export` writes the records. Exactly the kinds that have this field have a history. */
  inFile?: {
    /**
     * Where the record is in the file: it is a network, or an item of a list or of a map by name. The list or map is in
     * its network's entry, under the resource's plural name.
     */
    form: "network" | "list" | "map"
    /** Returns a name that is unique among the records of this kind on one network. */
    name(record: NoInfer<Stored>): string
    entry(record: Stored, nameOfNode: (id: string) => string): Record<string, unknown>
    /** Whether `ovl export` and `ovl history` leave this record out. */
    omits?(record: Stored): boolean
  }
  /** The event that every node reports for a change; `record` is null after a removal. */
  event?(id: string, record: Stored | null, nameOfNetwork: (id: string) => string): ResourceEvent | null
}

interface ResourceEvent {
  type: EventType
  message: string
  fields: Record<string, string>
}

/** Returns an entry of `RESOURCES` unchanged, and types its functions by the resource's record. */
function resource<Stored extends Identified, View, Spec, const Kind extends string>(
  row: Resource<Stored, View, Spec> & { kind: Kind },
): Resource<Stored, View, Spec> & { kind: Kind } {
  return row
}

/**
 * What the entry of rules, routes or services in `RESOURCES` must have. `Named` has the fields from which such a
 * record's name is made; a file's request for the record has these fields too.
 */
type PartRow<Kind, Named> = { kind: Kind; inFile: { name(part: Named): string } }

/** Describes a part of a network: a kind of record that belongs to one network, and that a file lists in its entry. */
function networkPart<Stored extends Identified & { networkId: string }, View, Spec, const Kind extends string, Named>(
  row: Omit<Resource<Stored, View, Spec>, "replicate" | "rights"> & PartRow<Kind, Named>,
): Resource<Stored, View, Spec> & PartRow<Kind, Named> & { isPart: true } {
  return { ...row, replicate: "all", rights: TENANT_RIGHTS, isPart: true }
}

const USUAL_RIGHTS = { read: "read", write: "full" } as const
/** A tenant manages its own records. */
const TENANT_RIGHTS = { read: "read", write: "write" } as const

/**
 * Describes a kind of record of Consul's service registry. Only servers have these records, and only Consul's API paths
 * show them.
 */
function registryResource<Stored extends Identified, const Kind extends string>(
  kind: Kind,
  record: z.ZodType<Stored>,
  indexKeys: (record: Stored) => string[],
) {
  const common = { area: REGISTRY_PREFIX, replicate: "none", rights: USUAL_RIGHTS } as const
  return resource({ ...common, kind, record, view: record, indexKeys })
}

/**
 * The resources by plural name, as in `ovl/networks/ID` and `/api/v1/networks`. A snapshot has the records in this
 * order.
 */
export const RESOURCES = {
  tenants: resource({
    kind: "tenant",
    record: tenantRecordSchema,
    view: tenantViewSchema,
    spec: tenantSpecSchema,
    indexKeys: () => [],
    replicate: "all",
    rights: USUAL_RIGHTS,
    event(id, tenant): ResourceEvent {
      if (!tenant) return { type: "tenant_removed", message: `tenant ${id} removed`, fields: { id } }
      const quotas = [
        `${tenant.maxNetworks ?? "any number of"} networks`,
        `${tenant.maxEndpoints ?? "any number of"} endpoints`,
        ...(tenant.maxServices === undefined ? [] : [`${tenant.maxServices} services`]),
        ...(tenant.maxKvBytes === undefined ? [] : [`${tenant.maxKvBytes} bytes of keys`]),
      ].join(", ")
      return { type: "tenant_changed", message: `tenant ${tenant.name} may have ${quotas}`, fields: { id } }
    },
  }),
  networks: resource({
    kind: "network",
    record: networkRecordSchema,
    view: networkViewSchema,
    spec: networkSpecSchema,
    indexKeys: (network) => [...keys.nameKeysOfNetwork(network), keys.vniKey(network.vni)],
    replicate: "all",
    rights: TENANT_RIGHTS,
    inFile: { form: "network", name: ({ name }) => name, entry: (network) => entryOfNetwork(network) },
    event(id, network): ResourceEvent {
      if (!network) return { type: "network_removed", message: `network ${id.slice(0, 10)} removed`, fields: { id } }
      const { name, vni, closedEgress, wasUnencrypted, updated } = network
      const fields = { network: name, id }
      if (!updated) return { type: "network_created", message: `network ${name} created, VNI ${vni}`, fields }
      const access = `${closingText(network)}${closedEgress ? ", with closed egress" : ""}`
      return {
        type: "network_updated",
        message: `network ${name} updated, ${wasUnencrypted ? "secure, " : ""}${access}`,
        fields,
      }
    },
  }),
  nodes: resource({
    kind: "node",
    record: nodeRecordSchema,
    view: nodeViewSchema,
    // A node that has left keeps its name until another one takes it.
    indexKeys: (node) => [
      keys.nodeNameKey(node.name),
      ...(node.state === "member" ? [keys.addressKeyOfNode(node)] : []),
    ],
    replicate: "all",
    rights: USUAL_RIGHTS,
    event(id, node): ResourceEvent {
      if (!node) return { type: "node_removed", message: `node ${id.slice(0, 10)} removed`, fields: { id } }
      const { name, address, state } = node
      const message = `node ${name} at ${address}: ${state === "member" ? "in the cluster" : state}`
      return { type: "node_changed", message, fields: { node: name, address } }
    },
  }),
  // Endpoints have no `event`, because only an endpoint's own node reports its events.
  endpoints: resource({
    kind: "endpoint",
    record: endpointRecordSchema,
    view: endpointViewSchema,
    indexKeys: (endpoint) => [
      keys.nodeEndpointKey(endpoint.nodeId, endpoint.id),
      ...addressesOf(endpoint).map((address) => keys.addressKey(endpoint.networkId, bareIp(address))),
      ...(keys.hasMacKey(endpoint) ? [keys.macKey(endpoint.networkId, endpoint.mac)] : []),
      ...(endpoint.proxy ? [keys.proxiedPrefix(endpoint.proxy.name) + endpoint.id] : []),
    ],
    replicate: "network",
    rights: USUAL_RIGHTS,
  }),
  reservations: resource({
    kind: "reservation",
    record: reservationRecordSchema,
    view: reservationViewSchema,
    indexKeys: ({ id, networkId, nodeId, addresses }) => [
      keys.nodeReservationsPrefix(nodeId) + id,
      keys.networkReservationsPrefix(networkId) + id,
      ...addresses.map((address) => keys.reservedAddressKey(networkId, address)),
    ],
    replicate: "network",
    rights: USUAL_RIGHTS,
  }),
  // Every node has all takeovers, because the former owner may no longer receive the records of the network.
  takeovers: resource({
    kind: "takeover",
    record: takeoverRecordSchema,
    view: takeoverViewSchema,
    indexKeys: ({ nodeId, networkId, addresses }) =>
      addresses.map((address) => keys.takenAddressKey(nodeId, networkId, address)),
    replicate: "all",
    rights: USUAL_RIGHTS,
    event(id, takeover): ResourceEvent {
      if (!takeover) return { type: "takeover_ended", message: `takeover of ${id.slice(0, 10)} ended`, fields: { id } }
      const { workload: endpoint, network, node, by } = takeover
      const how = takeover.isRevoked ? "detached from node" : "taken from the failed node"
      const message = `endpoint ${takenText(takeover)} ${how} ${node} by ${by}`
      return { type: "endpoint_taken", message, fields: { endpoint, network, node, by, id } }
    },
  }),
  // Every node has all services, because a service's published port is open on every node.
  services: networkPart({
    kind: "service",
    record: serviceRecordSchema,
    view: serviceViewSchema,
    spec: serviceSpecSchema,
    indexKeys: ({ id, networkId, name, vips, publish }) => [
      keys.serviceNameKey(networkId, name),
      keys.namedServicesPrefix(name) + id,
      ...vips.map((vip) => keys.vipKey(networkId, vip)),
      ...(publish.length > 0 ? [keys.PUBLISHED_SERVICES_PREFIX + id] : []),
    ],
    inFile: {
      form: "map",
      name: ({ name }: { name: string }) => name,
      entry: (service) => entryOfService(service),
      // A service that the labels of its members define is left out, because it comes and goes with those members.
      omits: ({ fromLabels }) => fromLabels === true,
    },
  }),
  // The members of services. The API shows them as a part of their service.
  members: resource({
    kind: "member",
    record: memberRecordSchema,
    view: memberRecordSchema,
    indexKeys: () => [],
    replicate: "network",
    rights: USUAL_RIGHTS,
  }),
  instances: registryResource("registered service", instanceRecordSchema, (each) => [instanceIndexKey(each)]),
  checks: registryResource("registered check", checkRecordSchema, (each) => [checkIndexKey(each)]),
  externals: registryResource("catalog node", externalRecordSchema, () => []),
  // Every node has all rules, so that it has a network's rules before its first endpoint on that network.
  rules: networkPart({
    kind: "rule",
    record: ruleRecordSchema,
    view: ruleViewSchema,
    spec: ruleSpecSchema,
    indexKeys: ({ id, networkId }) => [keys.networkRulesPrefix(networkId) + id],
    inFile: {
      form: "list",
      name: describeRule,
      entry: (rule) => entryOfRule(rule),
      omits: ({ fromLabels }: RuleRecord) => fromLabels === true,
    },
    event(id, rule, nameOfNetwork): ResourceEvent | null {
      const what = `rule ${id}`
      if (!rule) return { type: "rule_removed", message: `${what} removed`, fields: { id } }
      // An update causes no event, because the rule still allows the same connections.
      if (rule.updated) return null
      const fields = { network: nameOfNetwork(rule.networkId), from: rule.from, to: rule.to, id }
      return { type: "rule_added", message: `${what} on ${fields.network} allows ${describeRule(rule)}`, fields }
    },
  }),
  // Every node has all routes, so that it has a network's routes before its first endpoint on that network.
  routes: networkPart({
    kind: "route",
    record: routeRecordSchema,
    view: routeViewSchema,
    spec: routeSpecSchema,
    indexKeys: ({ id, networkId }) => [keys.networkRoutesPrefix(networkId) + id],
    inFile: {
      form: "list",
      name: describeRoute,
      entry: (route, nameOfNode) =>
        entryOfRoute({ ...route, nodes: route.nodeNames ?? route.nodeIds?.map(nameOfNode) }),
    },
    event(id, route, nameOfNetwork): ResourceEvent {
      if (!route) return { type: "route_removed", message: `route ${id} removed`, fields: { id } }
      const fields = { network: nameOfNetwork(route.networkId), from: route.from, to: route.to, id }
      if (route.updated) return { type: "route_updated", message: `route ${id} of ${fields.network} updated`, fields }
      return { type: "route_added", message: `route ${id} of ${fields.network} leads ${describeRoute(route)}`, fields }
    },
  }),
  // Every node has all names, so that it has a network's names before its first endpoint on that network.
  names: networkPart({
    kind: "name",
    record: nameRecordSchema,
    view: nameViewSchema,
    spec: nameSpecSchema,
    indexKeys: ({ id, networkId }) => [keys.ownNamesPrefix(networkId) + id],
    inFile: { form: "map", name: ({ name }: { name: string }) => name, entry: (record) => entryOfName(record) },
    event(id, record, nameOfNetwork): ResourceEvent {
      if (!record) return { type: "name_removed", message: `name ${id} removed`, fields: { id } }
      const fields = { network: nameOfNetwork(record.networkId), name: record.name, id }
      const message = `name ${id} of ${fields.network}: ${describeName(record)}`
      return { type: record.updated ? "name_updated" : "name_added", message, fields }
    },
  }),
  // The running replacement of the certificate authority, of which there is at most one. The API shows it as a problem
  // in the status.
  rotations: resource({
    kind: "rotation",
    record: rotationRecordSchema,
    view: rotationRecordSchema,
    indexKeys: () => [],
    replicate: "all",
    rights: USUAL_RIGHTS,
  }),
  tokens: resource({
    kind: "token",
    record: tokenRecordSchema,
    view: tokenViewSchema,
    spec: tokenSpecSchema,
    indexKeys: () => [],
    replicate: "none",
    rights: { read: "readAll", write: "full" },
  }),
}

export type Plural = keyof typeof RESOURCES
export type PartPlural = { [P in Plural]: (typeof RESOURCES)[P] extends { isPart: true } ? P : never }[Plural]
export type KindOf<P extends Plural> = (typeof RESOURCES)[P]["kind"]
export type RecordOf<P extends Plural> = z.output<(typeof RESOURCES)[P]["record"]>
export type ViewOf<P extends Plural> = z.output<(typeof RESOURCES)[P]["view"]>
export type SpecOf<P extends Plural> = z.output<NonNullable<(typeof RESOURCES)[P]["spec"]>>

/** Returns a resource's entry in `RESOURCES`, for code that works with any resource. */
export function resourceOf<P extends Plural>(plural: P): Resource<RecordOf<P>, ViewOf<P>, SpecOf<P>> {
  return RESOURCES[plural] as unknown as Resource<RecordOf<P>, ViewOf<P>, SpecOf<P>>
}

export function plurals(): Plural[] {
  return Object.keys(RESOURCES) as Plural[]
}

/** Returns the resources whose `replicate` is `how`. */
export function replicated(how: Resource["replicate"]): Plural[] {
  return plurals().filter((plural) => RESOURCES[plural].replicate === how)
}

/** Returns the plural name of a kind, or undefined for a kind that this version does not know. */
export function pluralOf(kind: string): Plural | undefined {
  for (const plural in RESOURCES) if (RESOURCES[plural as Plural].kind === kind) return plural as Plural
  return undefined
}

/** The plural names of the parts of a network. Quotas, counts, pruning and the audit treat them all alike. */
export const PART_PLURALS = plurals().filter((plural): plural is PartPlural => "isPart" in RESOURCES[plural])

/** Returns an object with one computed value for each kind of part. */
export function byPart<T>(compute: (plural: PartPlural) => T): Record<PartPlural, T> {
  return Object.fromEntries(PART_PLURALS.map((plural) => [plural, compute(plural)])) as Record<PartPlural, T>
}

export const recordsPrefix = (plural: Plural): string => `${RESOURCES[plural].area ?? keys.OVL_PREFIX}${plural}/`
export const recordKey = (plural: Plural, id: string): string => `${recordsPrefix(plural)}${id}`
