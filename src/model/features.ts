/**
 * Features that older versions lack. A feature in this table is used only when every member supports it, so that nodes
 * of different versions can work together during an upgrade.
 */
import type { NodeRecord } from "./node.ts"
import { OvlError } from "../base/errors.ts"

/** The first version that supports the feature. */
export const FEATURES = {
  /** `--alias`: further names of a workload. */
  workload_aliases: "0.2.0",
  /** Published port ranges of more than 1,024 ports. */
  long_port_ranges: "0.2.0",
  /** Nodes report the VNIs that other programs use there. */
  reported_vnis: "0.2.0",
  /** The MTU of a network depends only on nodes that have an endpoint on it. */
  mtu_by_network: "0.2.0",
  /** Endpoints whose interface another program places, such as Docker, and which get their name afterwards. */
  placed_endpoints: "0.2.0",
  /** Endpoints that name the container runtime that asked for them. */
  endpoint_owners: "0.2.0",
  /** `ovl capture` and `ovl trace`. Older nodes take no part, the others do. */
  capture: "0.2.0",
  /** The WireGuard tunnel: secure networks, and nodes behind NAT. */
  tunnel: "0.2.0",
  /** Traces and pings that follow routes through workloads. Older nodes take no part, the others do. */
  routed_traces: "0.3.0",
  /** Traces of UDP. Older nodes take no part, the others do. */
  udp_traces: "0.4.0",
  /** Traces that follow the published port of a service. Older nodes take no part, the others do. */
  port_traces: "0.4.0",
  /** `ps --all-nodes`, and `--node` of the commands on workloads. The servers and the workload's node need it. */
  remote_workloads: "0.4.0",
  /** Addresses that stay with a node while its container is stopped. */
  reservations: "0.3.0",
  /** Endpoints with more and longer aliases than `--alias` allows, and with the health of their container. */
  container_names: "0.3.0",
  /** Endpoints that keep the bandwidth limits of their container. */
  bandwidth: "0.3.0",
  /** Endpoints with the addresses of Docker's `--link-local-ip`. */
  link_local_addresses: "0.3.0",
  /** Endpoints of `attach --container` that know their container by its id. */
  followed_renames: "0.3.0",
  /** Endpoints that take over the MAC that a later CNI plugin has set. */
  changed_macs: "0.3.0",
  /** `network create --router`, and endpoints with routes by a router. */
  routes: "0.3.0",
  /** Networks without a subnet, a gateway or DHCP. */
  plain_segments: "0.3.0",
  /** Endpoints that are taken from a failed node, whose frames for them the other nodes then drop. */
  takeovers: "0.3.0",
  /** Nodes with several addresses, of either family, and pairs that find their own path. */
  paths: "0.3.0",
  /** Services, the labels of endpoints and the starting health of containers, and hosts as members of networks. */
  services: "0.3.0",
  /** Consul's service registry, and sessions that end with its checks. */
  registry: "0.3.0",
  /** Closed networks, their rules and flows, and changes of a network. */
  rules: "0.3.0",
  /** Tenants, tokens for the API alone, and limited nodes. */
  tenants: "0.3.0",
  /** Tokens with a name, a creator and a last use, and nodes that name the token of their join. */
  token_tracking: "0.4.0",
  /** `token create --join-only`. */
  join_only_tokens: "0.5.0",
  /** `apply --adopt`. */
  adoption: "0.4.0",
  /** Services with affinity, preference or further checks; health by address family; changes in stages; drained nodes. */
  service_options: "0.4.0",
  /** `authority rotate`, and the recorded keys of nodes. */
  authority_rotation: "0.4.0",
  /** Quotas of services and keys, a tenant's share of sessions, and `tenant rm --force`. */
  tenant_limits: "0.4.0",
  /** Requests between nodes name the tenant whose part of the limits they use. */
  tenant_shares: "0.4.0",
  /** Instances of the registry that keep their `Ports`. */
  named_ports: "0.4.0",
  /** Heartbeats that servers forward in groups, and liveness by short ids. Used above 1,000 clients. */
  big_cluster: "0.4.0",
  /** `route add`. */
  network_routes: "0.4.0",
  /** Rules with the selector `net:outside`. */
  outside_selector: "0.4.0",
  /** Ranges and `all` in `attach --host --expose`. */
  exposed_ranges: "0.4.0",
  /** Faults of a lab with a network or a duration. */
  link_faults: "0.4.0",
  /** `attach --wireguard`. */
  wireguard_clients: "0.4.0",
  /** The kernel answers a limited node's probe on the transit. */
  limited_probes: "0.4.0",
} as const

export type Feature = keyof typeof FEATURES

/** A feature that a record needs. `what` names it for the user, such as `--no-dhcp`. */
export interface FeatureUse {
  feature: Feature
  what: string
}

type Versioned = Pick<NodeRecord, "name" | "state" | "version">

/** The members that do not support the feature. Nodes that have left do not count. */
export function nodesWithout<Node extends Versioned>(nodes: Iterable<Node>, feature: Feature): Node[] {
  return [...nodes].filter((node) => node.state === "member" && !knowsFeature(node.version, feature))
}

/** For what only the servers must support. */
export function serversKnow(nodes: Iterable<NodeRecord>, feature: Feature): boolean {
  return !nodesWithout(nodes, feature).some(({ role }) => role === "server")
}

export function knowsFeature(version: string, feature: Feature): boolean {
  return isAtLeast(version, FEATURES[feature])
}

export function knowsAllFeatures(version: string): boolean {
  return Object.values(FEATURES).every((first) => isAtLeast(version, first))
}

/**
 * Compares the numbers of `1.2.3`; a suffix is ignored. A version that is run from source is `0.0.0-source`: the
 * newest.
 */
function isAtLeast(version: string, first: string): boolean {
  if (version.endsWith("-source")) return true
  const [numbers, needed] = [version, first].map((text) => text.split(/[.-]/, 3).map(Number))
  for (let at = 0; at < 3; at++) {
    const difference = (numbers![at] || 0) - (needed![at] || 0)
    if (difference !== 0) return difference > 0
  }
  return true
}

/** Maximum number of nodes named in the message. */
const NAMED_MAX = 3

/**
 * Call before sending or storing something that older versions do not support. `what` names the feature for the user,
 * such as `--alias`. Errors: `nodes_too_old` (conflict), naming the members that lack it.
 */
export function requireFeature(
  catalog: { nodes: ReadonlyMap<string, Versioned> },
  feature: Feature,
  what: string,
  hint = "upgrade these nodes first: install the new version and restart their daemons",
): void {
  const old = nodesWithout(catalog.nodes.values(), feature)
  if (old.length === 0) return
  const named = old.slice(0, NAMED_MAX).map(({ name, version }) => `${name} (${version})`)
  const others = old.length > NAMED_MAX ? `, and ${old.length - NAMED_MAX} more` : ""
  const why = `needs version ${FEATURES[feature]} on every node; older: ${named.join(", ")}${others}`
  throw new OvlError("nodes_too_old", `${what}: ${why}`, { hint })
}
