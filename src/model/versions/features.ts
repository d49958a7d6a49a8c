/**
 * Features that older versions lack. A feature in this table is used only when every node supports it, so that nodes
 * of different versions can work together during an upgrade.
 */
import type { NodeRecord } from "../nodes/node.ts"
import { OvlError } from "../../base/errors.ts"

/** For each feature, the first version that supports it. */
export const FEATURES = {
  /** `--alias`: further names of a workload. */
  workload_aliases: "0.2.0",
  /** Published port ranges of more than 1,024 ports. */
  long_port_ranges: "0.2.0",
  /** Each node reports the VNIs that other programs use on its host. */
  reported_vnis: "0.2.0",
  /** The MTU of a network depends only on nodes that have an endpoint on it. */
  mtu_by_network: "0.2.0",
  /** Endpoints whose interface another program places, such as Docker, and which get their name afterwards. */
  placed_endpoints: "0.2.0",
  /** Endpoints that name the container runtime that asked for them. */
  endpoint_owners: "0.2.0",
  /** `ovl capture` and `ovl trace`. Newer nodes use this feature even while older nodes, which take no part, exist. */
  capture: "0.2.0",
  /** The WireGuard tunnel: secure networks, and nodes behind NAT. */
  tunnel: "0.2.0",
  /** Traces and pings that follow routes through workloads. Older nodes take no part, but do not block the feature. */
  routed_traces: "0.3.0",
  /** Traces of UDP. Older nodes take no part, but do not block the feature. */
  udp_traces: "0.4.0",
  /** Traces that follow the published port of a service. Older nodes take no part, but do not block the feature. */
  port_traces: "0.4.0",
  /** Probes on the VXLAN port of secure networks. Older nodes are not probed there, and do not block the feature. */
  secure_probes: "0.5.0",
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
  /** `network create --router`, and endpoints with routes via a router. */
  routes: "0.3.0",
  /** Networks without a subnet, a gateway or DHCP. */
  plain_segments: "0.3.0",
  /** Taking over the endpoints of a failed node. Other nodes then drop the failed node's frames for those endpoints. */
  takeovers: "0.3.0",
  /** Nodes with several addresses of either family, and pairs of nodes that find their own path to each other. */
  paths: "0.3.0",
  /** Services, the labels of endpoints, the starting health of containers, and hosts attached to networks. */
  services: "0.3.0",
  /** Consul's service registry, and sessions that end with its checks. */
  registry: "0.3.0",
  /** Closed networks, their rules and flows, and changes of a network. */
  rules: "0.3.0",
  /** Tenants, tokens for the API alone, and limited nodes. */
  tenants: "0.3.0",
  /** Tokens with a name, a creator and a last use, and nodes that name the token of their join. */
  token_tracking: "0.4.0",
  /** The option `token create --join-only`. */
  join_only_tokens: "0.5.0",
  /** Joins with a token of `token generate`. Older clients do not block the feature. */
  preshared_tokens: "0.5.0",
  /** The cluster records completed backups. `status` warns of missing backups only if every server records them. */
  backup_records: "0.5.0",
  /** `ovl history` and `export --at`. The leader records the changes, and the server that is asked reads them. */
  history: "0.5.0",
  /**
   * Random keys in the embedded store that reveal a rollback, and reports of lost changes. Older nodes take no part,
   * but do not block the feature.
   */
  lost_changes: "0.5.0",
  /** A node tells the leader its time. Older nodes are not asked. */
  node_clocks: "0.5.0",
  /** The leader answers probes of the store. Older clients do not block the feature. */
  store_probes: "0.5.0",
  /** A node sends probes to the published ports of another. Older nodes take no part, but do not block the feature. */
  port_probes: "0.5.0",
  /** A node that stands by for a route is probed before it takes over. Older nodes take over without a probe. */
  route_probes: "0.5.0",
  /** Members that accept no connections or answer late, which are used if no other passes; their unserved ports. */
  stalled_members: "0.5.0",
  /** The options `--check-timeout` and `--check-failures` of a service. */
  check_limits: "0.5.0",
  /** Ranges among the ports and the published ports of a service. */
  service_ranges: "0.5.0",
  /** The option `--publish-from` of services and workloads. */
  port_sources: "0.5.0",
  /** The option `service update --keep-connections`. */
  kept_connections: "0.5.0",
  /** A node counts its connections to a service. Older nodes are left out of a count, and block only `drain --wait`. */
  connection_counts: "0.5.0",
  /** A relay passes WireGuard's packets through. Only the two nodes and their relay need the feature. */
  passthrough: "0.5.0",
  /** The option `apply --adopt`. */
  adoption: "0.4.0",
  /**
   * Services with affinity, preference or further checks; health by address family; changes that take effect only once
   * the new members are checked; drained nodes.
   */
  service_options: "0.4.0",
  /** `authority rotate`, and the recorded keys of nodes. */
  authority_rotation: "0.4.0",
  /** Quotas of services and keys, a tenant's share of sessions, and `tenant rm --force`. */
  tenant_limits: "0.4.0",
  /** Requests between nodes name the tenant against whose share of the limits they count. */
  tenant_shares: "0.4.0",
  /** Instances of the registry that keep their `Ports`. */
  named_ports: "0.4.0",
  /** Heartbeats that servers forward in groups, and liveness by short ids. Used above 1,000 clients. */
  big_cluster: "0.4.0",
  /** The command `route add`. */
  network_routes: "0.4.0",
  /** The command `name add`. */
  network_names: "0.5.0",
  /** Rules with the selector `net:outside`. */
  outside_selector: "0.4.0",
  /** Networks with `--consul` or `--consul-prefix`, and rules with the selector `net:consul`. */
  workload_consul: "0.5.0",
  /** Networks with `--closed-egress`, `--egress-flows` or `--label-rules`, and rules with a `dns:` selector. */
  egress_rules: "0.5.0",
  /** Ranges and `all` in `attach --host --expose`. */
  exposed_ranges: "0.4.0",
  /** Link faults in a lab that are limited to one network or to a duration. */
  link_faults: "0.4.0",
  /** The option `attach --wireguard`. */
  wireguard_clients: "0.4.0",
  /** WireGuard clients with `--ttl`, `--dns` or `--mtu`. */
  wireguard_settings: "0.5.0",
  /** A WireGuard client is detached from another node, and a removed node stops serving its clients. */
  wireguard_revocation: "0.5.0",
  /** The leader can wait for a list of nodes to program a change. */
  awaited_nodes: "0.5.0",
  /** The kernel answers the probe that a node limited to tenants sends over the network for published service ports. */
  limited_probes: "0.4.0",
  /** Nodes report the addresses that their hosts use. The servers need the feature; older clients report nothing. */
  host_ranges: "0.6.0",
  /** Nodes that prefer the tunnel to plain VXLAN. The servers and both nodes of a pair need the feature. */
  tunnel_preference: "0.6.0",
  /** The option `--proxy-labels`, the containers that it lists, and endpoints that name their Compose project. */
  proxy_labels: "0.6.0",
  /** `node update --role server`. The servers and the node that becomes one need the feature. */
  promotion: "0.6.0",
  /** The option `network update --secure`. Afterwards the network is a secure network for older nodes too. */
  secure_update: "0.6.0",
  /** The settings of `network update` pass to Docker's next network of the same name. The leader needs the feature. */
  former_settings: "0.6.0",
  /** The command `ovl undo`. Beside older nodes, the history has undo commands that those can run too. */
  undo: "0.6.0",
} as const

export type Feature = keyof typeof FEATURES

/** A feature that a record needs. `what` names it for the user, such as `--no-dhcp`. */
export interface FeatureUse {
  feature: Feature
  what: string
}

type Versioned = Pick<NodeRecord, "name" | "state" | "version">

/** Returns the nodes whose version does not support the feature. Nodes that have left do not count. */
export function nodesWithout<Node extends Versioned>(nodes: Iterable<Node>, feature: Feature): Node[] {
  return [...nodes].filter((node) => node.state === "member" && !knowsFeature(node.version, feature))
}

/** Whether all servers support the feature. Use it for features that clients need not support. */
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
 * Whether `version` is `first` or later. Only the numbers of `1.2.3` are compared, and a suffix is ignored. A version
 * that is run from source, `0.0.0-source`, counts as the newest.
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
 * Throws unless every node supports the feature. Call before sending or storing something that older versions do not
 * support. `what` names the feature for the user, such as `--alias`. Errors: `nodes_too_old` (conflict), naming the
 * nodes that lack the feature.
 */
export function requireFeature(
  clusterState: { nodes: ReadonlyMap<string, Versioned> },
  feature: Feature,
  what: string,
  hint = "upgrade these nodes first: install the new version and restart their daemons",
  where = "every node",
): void {
  const old = nodesWithout(clusterState.nodes.values(), feature)
  if (old.length === 0) return
  const named = old.slice(0, NAMED_MAX).map(({ name, version }) => `${name} (${version})`)
  const others = old.length > NAMED_MAX ? `, and ${old.length - NAMED_MAX} more` : ""
  const why = `needs version ${FEATURES[feature]} on ${where}; older: ${named.join(", ")}${others}`
  throw new OvlError("nodes_too_old", `${what}: ${why}`, { hint })
}
