/**
 * The kinds of records that the cluster stores, each described once. Store keys, replication to nodes, events, routes,
 * access rules, OpenAPI and the client's types are derived from this table.
 */
import type * as z from "zod"
import type { EventType } from "../base/event-types.ts"
import { bareIp } from "./addresses/ip.ts"
import { rotationRecordSchema } from "./authority.ts"
import { addressesOf, endpointRecordSchema, endpointViewSchema } from "./endpoint.ts"
import { isWireguardClient } from "./endpoint-kind.ts"
import type { Feature, FeatureUse } from "./features.ts"
import * as keys from "./keys.ts"
import { networkRecordSchema, networkSpecSchema, networkViewSchema } from "./network.ts"
import { featureOfHost } from "./host-member.ts"
import { featureOfNode } from "./node-addresses.ts"
import { nodeRecordSchema, nodeViewSchema, tokenRecordSchema, tokenSpecSchema, tokenViewSchema } from "./node.ts"
import { checkIndexKey, instanceIndexKey, REGISTRY_PREFIX } from "./registry/keys.ts"
import { checkRecordSchema, externalRecordSchema, instanceRecordSchema } from "./registry/records.ts"
import { reservationRecordSchema, reservationViewSchema } from "./reservation.ts"
import { routeRecordSchema, routeSpecSchema, routeViewSchema } from "./routing/route.ts"
import { describeRoute } from "./routing/settings.ts"
import { type RuleRecord, ruleRecordSchema, ruleSpecSchema, ruleViewSchema } from "./rules/rule.ts"
import { describeRule, featureOfRule } from "./rules/settings.ts"
import { featureOfNetwork } from "./network-settings.ts"
import { memberRecordSchema, serviceRecordSchema, serviceSpecSchema, serviceViewSchema } from "./services/service.ts"
import { featureOfService } from "./services/settings.ts"
import { takenText, takeoverRecordSchema, takeoverViewSchema } from "./takeover.ts"
import { featureOfQuotas, type TenantRecord, tenantRecordSchema, tenantSpecSchema, tenantViewSchema } from "./tenant.ts"

export interface Identified {
  id: string
}

export interface Resource<Stored extends Identified = Identified, View = unknown, Spec = unknown> {
  /** Singular: the `type` of a change on the wire, and the noun of commands, messages and the audit. */
  kind: string
  /** Older nodes do not know the kind. Left out: every release does. */
  since?: Feature
  /** The part of the store that has the records. Default: `ovl/`. */
  area?: string
  /** Older nodes know the kind, but not a record for which this returns a feature. */
  needs?(record: Stored): FeatureUse | undefined
  record: z.ZodType<Stored>
  /** The JSON of the API. */
  view: z.ZodType<View>
  /** The body of a request to create one. */
  spec?: z.ZodType<Spec>
  /** Further keys of the store whose value is the record's id. No two records may have the same one. */
  indexKeys(record: Stored): string[]
  /**
   * The nodes that have the records in their catalog. `network`: servers, the node `nodeId` of the record, and the nodes
   * that take part in its network `networkId`.
   */
  replicate: "none" | "all" | "network"
  /** What reading and changing require of a caller; see `Requirement` in `api/access.ts`. */
  rights: { read: "read" | "readAll"; write: "write" | "full" }
  /** The event that every node reports for a change; `record` is null after a removal. */
  event?(id: string, record: Stored | null, nameOfNetwork: (id: string) => string): ResourceEvent | null
}

interface ResourceEvent {
  type: EventType
  message: string
  fields: Record<string, string>
}

/** Ties the functions of a row to the type of its record. */
function resource<Stored extends Identified, View, Spec, const Kind extends string>(
  row: Resource<Stored, View, Spec> & { kind: Kind },
): Resource<Stored, View, Spec> & { kind: Kind } {
  return row
}

const USUAL_RIGHTS = { read: "read", write: "full" } as const
/** A tenant manages its own records. */
const TENANT_RIGHTS = { read: "read", write: "write" } as const

/** A record of Consul's registry: only servers have it, and only Consul's paths show it. */
function registryResource<Stored extends Identified, const Kind extends string>(
  kind: Kind,
  record: z.ZodType<Stored>,
  indexKeys: (record: Stored) => string[],
) {
  const common = { since: "registry", area: REGISTRY_PREFIX, replicate: "none", rights: USUAL_RIGHTS } as const
  return resource({ ...common, kind, record, view: record, indexKeys })
}

/** By plural, as in `ovl/networks/ID` and `/api/v1/networks`. A snapshot has the records in this order. */
export const RESOURCES = {
  tenants: resource({
    kind: "tenant",
    since: "tenants",
    needs: (tenant: TenantRecord) => featureOfQuotas(tenant),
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
    needs(network) {
      const use = featureOfNetwork(network)
      return use && { ...use, what: `network ${network.name} with ${use.what}` }
    },
    record: networkRecordSchema,
    view: networkViewSchema,
    spec: networkSpecSchema,
    indexKeys: (network) => [...keys.nameKeysOfNetwork(network), keys.vniKey(network.vni)],
    replicate: "all",
    rights: TENANT_RIGHTS,
    event(id, network): ResourceEvent {
      if (!network) return { type: "network_removed", message: `network ${id.slice(0, 10)} removed`, fields: { id } }
      const { name, vni, closed, updated } = network
      const fields = { network: name, id }
      if (!updated) return { type: "network_created", message: `network ${name} created, VNI ${vni}`, fields }
      return { type: "network_updated", message: `network ${name} updated, ${closed ? "closed" : "open"}`, fields }
    },
  }),
  nodes: resource({
    kind: "node",
    needs: featureOfNode,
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
  // The endpoint's own node reports its events.
  endpoints: resource({
    kind: "endpoint",
    needs(endpoint) {
      if (isWireguardClient(endpoint)) return { feature: "wireguard_clients", what: "a WireGuard client" }
      return endpoint.host && featureOfHost(endpoint.host)
    },
    record: endpointRecordSchema,
    view: endpointViewSchema,
    indexKeys: (endpoint) => [
      keys.nodeEndpointKey(endpoint.nodeId, endpoint.id),
      ...addressesOf(endpoint).map((address) => keys.addressKey(endpoint.networkId, bareIp(address))),
      ...(keys.hasMacKey(endpoint) ? [keys.macKey(endpoint.networkId, endpoint.mac)] : []),
    ],
    replicate: "network",
    rights: USUAL_RIGHTS,
  }),
  // Without `since`: no catalog has them, so they keep no older node out.
  reservations: resource({
    kind: "reservation",
    record: reservationRecordSchema,
    view: reservationViewSchema,
    indexKeys: ({ id, networkId, nodeId, addresses }) => [
      keys.nodeReservationsPrefix(nodeId) + id,
      keys.networkReservationsPrefix(networkId) + id,
      ...addresses.map((address) => keys.reservedAddressKey(networkId, address)),
    ],
    replicate: "none",
    rights: USUAL_RIGHTS,
  }),
  // In every catalog: the former owner may no longer follow the network.
  takeovers: resource({
    kind: "takeover",
    since: "takeovers",
    record: takeoverRecordSchema,
    view: takeoverViewSchema,
    indexKeys: ({ nodeId, networkId, addresses }) =>
      addresses.map((address) => keys.takenAddressKey(nodeId, networkId, address)),
    replicate: "all",
    rights: USUAL_RIGHTS,
    event(id, takeover): ResourceEvent {
      if (!takeover) return { type: "takeover_ended", message: `takeover of ${id.slice(0, 10)} ended`, fields: { id } }
      const { workload: endpoint, network, node, by } = takeover
      const message = `endpoint ${takenText(takeover)} taken from the failed node ${node} by ${by}`
      return { type: "endpoint_taken", message, fields: { endpoint, network, node, by, id } }
    },
  }),
  // In every catalog: a published port is on every node.
  services: resource({
    kind: "service",
    since: "services",
    needs: featureOfService,
    record: serviceRecordSchema,
    view: serviceViewSchema,
    spec: serviceSpecSchema,
    indexKeys: ({ id, networkId, name, vips, publish }) => [
      keys.serviceNameKey(networkId, name),
      keys.namedServicesPrefix(name) + id,
      ...vips.map((vip) => keys.vipKey(networkId, vip)),
      ...(publish.length > 0 ? [keys.PUBLISHED_SERVICES_PREFIX + id] : []),
    ],
    replicate: "all",
    rights: TENANT_RIGHTS,
  }),
  // The API shows them as a part of their service.
  members: resource({
    kind: "member",
    since: "services",
    record: memberRecordSchema,
    view: memberRecordSchema,
    indexKeys: () => [],
    replicate: "network",
    rights: USUAL_RIGHTS,
  }),
  instances: registryResource("registered service", instanceRecordSchema, (each) => [instanceIndexKey(each)]),
  checks: registryResource("registered check", checkRecordSchema, (each) => [checkIndexKey(each)]),
  externals: registryResource("catalog node", externalRecordSchema, () => []),
  // In every catalog, so that a node has them before its first endpoint on the network.
  rules: resource({
    kind: "rule",
    since: "rules",
    needs: (rule: RuleRecord) => featureOfRule(rule),
    record: ruleRecordSchema,
    view: ruleViewSchema,
    spec: ruleSpecSchema,
    indexKeys: ({ id, networkId }) => [keys.networkRulesPrefix(networkId) + id],
    replicate: "all",
    rights: TENANT_RIGHTS,
    event(id, rule, nameOfNetwork): ResourceEvent | null {
      const what = `rule ${id}`
      if (!rule) return { type: "rule_removed", message: `${what} removed`, fields: { id } }
      // It allows what it did.
      if (rule.updated) return null
      const fields = { network: nameOfNetwork(rule.networkId), from: rule.from, to: rule.to, id }
      return { type: "rule_added", message: `${what} on ${fields.network} allows ${describeRule(rule)}`, fields }
    },
  }),
  // In every catalog, so that a node has them before its first endpoint on the network.
  routes: resource({
    kind: "route",
    since: "network_routes",
    record: routeRecordSchema,
    view: routeViewSchema,
    spec: routeSpecSchema,
    indexKeys: ({ id, networkId }) => [keys.networkRoutesPrefix(networkId) + id],
    replicate: "all",
    rights: TENANT_RIGHTS,
    event(id, route, nameOfNetwork): ResourceEvent {
      if (!route) return { type: "route_removed", message: `route ${id} removed`, fields: { id } }
      const fields = { network: nameOfNetwork(route.networkId), from: route.from, to: route.to, id }
      if (route.updated) return { type: "route_updated", message: `route ${id} of ${fields.network} updated`, fields }
      return { type: "route_added", message: `route ${id} of ${fields.network} leads ${describeRoute(route)}`, fields }
    },
  }),
  // At most one. The API shows it as a problem in the status.
  rotations: resource({
    kind: "rotation",
    since: "authority_rotation",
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
export type KindOf<P extends Plural> = (typeof RESOURCES)[P]["kind"]
export type RecordOf<P extends Plural> = z.output<(typeof RESOURCES)[P]["record"]>
export type ViewOf<P extends Plural> = z.output<(typeof RESOURCES)[P]["view"]>
export type SpecOf<P extends Plural> = z.output<NonNullable<(typeof RESOURCES)[P]["spec"]>>

/** The row of a resource, for code that works with any of them. */
export function resourceOf<P extends Plural>(plural: P): Resource<RecordOf<P>, ViewOf<P>, SpecOf<P>> {
  return RESOURCES[plural] as unknown as Resource<RecordOf<P>, ViewOf<P>, SpecOf<P>>
}

/** What a node must know to have the record, or with null its removal, in its catalog. Undefined: every release can. */
export function featureOfRecord(plural: Plural, record: Identified | null): FeatureUse | undefined {
  const { kind, since, needs } = RESOURCES[plural] as Resource
  const ofRecord = record ? needs?.(record) : undefined
  return ofRecord ?? (since && { feature: since, what: `a ${kind}` })
}

export function plurals(): Plural[] {
  return Object.keys(RESOURCES) as Plural[]
}

/** The resources whose records reach the catalogs in this way. */
export function replicated(how: Resource["replicate"]): Plural[] {
  return plurals().filter((plural) => RESOURCES[plural].replicate === how)
}

/** Undefined for a kind that this version does not know. */
export function pluralOf(kind: string): Plural | undefined {
  for (const plural in RESOURCES) if (RESOURCES[plural as Plural].kind === kind) return plural as Plural
  return undefined
}

export const recordsPrefix = (plural: Plural): string => `${RESOURCES[plural].area ?? keys.OVL_PREFIX}${plural}/`
export const recordKey = (plural: Plural, id: string): string => `${recordsPrefix(plural)}${id}`
