/**
 * The cluster's members in Consul's formats: members of the gossip pool, nodes of the catalog, and instances of the service
 * `consul`, which is the only service.
 */
import { PEER_PORT } from "../../../base/limits.ts"
import { formatAddress } from "../../../transport/address.ts"
import { foldName } from "../../../model/names.ts"
import type { NodeRecord } from "../../../model/node.ts"
import type { LocalMember } from "../../../agent/services.ts"
import type { Store } from "../../../store/store.ts"
import { SERF_HEALTH } from "../session/create-request.ts"
import { recordKey } from "../../../model/resources.ts"

/** The name of the only datacenter. */
export const DATACENTER = "dc1"
/** The only service, and the version of Consul whose API is served. */
export const CONSUL_SERVICE = "consul"
export const CONSUL_VERSION = "1.21.0"

/** Serf's codes for the state of a member. */
const ALIVE = 1
const LEFT = 3
const FAILED = 4

type Catalog = LocalMember["catalog"]

/** Members by name; `left` includes former members. */
export function members({ nodes }: Catalog, options: { left?: boolean } = {}): NodeRecord[] {
  return [...nodes.values()]
    .filter(({ state }) => state === "member" || options.left)
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}

export function servers(catalog: Catalog): NodeRecord[] {
  return members(catalog).filter(({ role }) => role === "server")
}

export function memberNamed(catalog: Catalog, name: string): NodeRecord | undefined {
  return members(catalog).find((record) => foldName(record.name) === foldName(name))
}

/** `ADDR:PORT`, an IPv6 address in brackets. */
export function raftAddress({ address, peerAddress }: NodeRecord): string {
  return peerAddress ?? formatAddress({ host: address, port: PEER_PORT })
}

function portOf(record: NodeRecord): number {
  const address = raftAddress(record)
  return Number(address.slice(address.lastIndexOf(":") + 1))
}

/** The format of `/v1/agent/members`; the protocol numbers are those of CONSUL_VERSION. */
export function memberJson(catalog: Catalog, record: NodeRecord) {
  const { id, name, address, role, version, state } = record
  const tags = {
    dc: DATACENTER,
    id,
    role: role === "server" ? "consul" : "node",
    build: version,
    port: String(portOf(record)),
  }
  return {
    Name: name,
    Addr: address,
    Port: portOf(record),
    Tags: tags,
    Status: state === "left" ? LEFT : catalog.alive.has(id) ? ALIVE : FAILED,
    ProtocolMin: 1,
    ProtocolMax: 5,
    ProtocolCur: 2,
    DelegateMin: 2,
    DelegateMax: 5,
    DelegateCur: 4,
  }
}

/** The format of `/v1/catalog/nodes`. */
export function nodeJson(store: Store, record: NodeRecord) {
  const { id, name, address } = record
  return {
    ID: id,
    Node: name,
    Address: address,
    Datacenter: DATACENTER,
    TaggedAddresses: { lan: address, wan: address },
    Meta: {},
    ...indexes(store, id),
  }
}

/** The format of `/v1/catalog/service/consul`: node and service in one object. */
export function serviceOfNodeJson(store: Store, record: NodeRecord) {
  const { Meta, ...node } = nodeJson(store, record)
  return {
    ...node,
    NodeMeta: Meta,
    ServiceKind: "",
    ServiceID: CONSUL_SERVICE,
    ServiceName: CONSUL_SERVICE,
    ServiceTags: [],
    ServiceAddress: "",
    ServiceTaggedAddresses: {},
    ServiceWeights: { Passing: 1, Warning: 1 },
    ServiceMeta: {},
    ServicePort: portOf(record),
    ServiceEnableTagOverride: false,
  }
}

export function serviceJson(store: Store, record: NodeRecord) {
  return {
    ID: CONSUL_SERVICE,
    Service: CONSUL_SERVICE,
    Tags: [],
    Address: "",
    TaggedAddresses: {},
    Meta: {},
    Port: portOf(record),
    Weights: { Passing: 1, Warning: 1 },
    EnableTagOverride: false,
    ...indexes(store, record.id),
  }
}

/** The only check of a node: whether it sends heartbeats. */
export function checkJson(store: Store, catalog: Catalog, record: NodeRecord) {
  const alive = catalog.alive.has(record.id)
  return {
    Node: record.name,
    CheckID: SERF_HEALTH,
    Name: "Serf Health Status",
    Status: alive ? "passing" : "critical",
    Notes: "",
    Output: alive ? "Agent alive and reachable" : "Agent not live or unreachable",
    ServiceID: "",
    ServiceName: "",
    ServiceTags: [],
    Type: "",
    Definition: {},
    ...indexes(store, record.id),
  }
}

function indexes(store: Store, nodeId: string) {
  const entry = store.get(recordKey("nodes", nodeId))
  return { CreateIndex: entry?.createRevision ?? 0, ModifyIndex: entry?.modRevision ?? 0 }
}
