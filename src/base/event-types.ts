/**
 * The types of events, with their descriptions for the reference pages. Every node reports the events of tenants,
 * networks, nodes, services, rules and takeovers, and those of services' members on its own networks. Events of
 * endpoints, workloads, repairs and paths are reported only by their own node.
 */
export const EVENT_MEANINGS = {
  network_created: "A network was created",
  network_updated: "A network was closed or opened, or its other settings were changed",
  network_removed: "A network was removed",
  subnet_in_use: "A network of Docker or Podman got a subnet that a host uses, because none was free",
  tenant_changed: "A tenant was created, or its quotas were changed",
  tenant_removed: "A tenant was removed",
  node_changed: "A node joined, or its address or role changed",
  node_removed: "A node left or was removed",
  node_alive: "A node responds again",
  node_failed: "A node has stopped responding",
  endpoint_up: "An endpoint of this node is ready",
  endpoint_gone: "An endpoint of this node was removed",
  endpoint_freed: "An endpoint of this node was removed because its namespace or workload no longer exists",
  endpoint_expired: "A WireGuard client of this node was removed because its `--ttl` has passed",
  endpoint_renamed: "The interface of an endpoint of this node was renamed",
  endpoint_taken: "An endpoint was taken from a failed node, or a WireGuard client was detached from another node",
  endpoint_lost: "An endpoint of this node was disconnected, because it was taken over while this node had failed",
  takeover_ended:
    "The former node of an endpoint has disconnected it or was removed, so its frames are no longer filtered",
  service_created: "A service was created",
  service_updated: "The settings of a service were changed",
  service_removed: "A service was removed",
  member_passing: "A member of a service passes its check and gets connections",
  member_critical: "A member of a service has failed its check, or its node has failed",
  member_draining: "A member of a service was drained",
  rule_added: "A rule was added",
  rule_removed: "A rule was removed",
  route_added: "A route was added",
  route_updated: "A route got another router, or another origin",
  route_removed: "A route was removed",
  name_added: "A DNS record or a forwarded zone was added",
  name_updated: "A record or a zone got other targets or servers, or another origin",
  name_removed: "A DNS record or a forwarded zone was removed",
  nodes_lagging: "Other nodes have not applied a change, or confirmed a tunnel, in time",
  workload_started: "A workload of this node was started",
  workload_exited: "The command of a workload of this node exited",
  workload_paused: "A workload of this node was paused",
  workload_resumed: "A paused workload of this node continues",
  repaired: "Kernel state of ovl on this node was missing or changed and was repaired",
  path_blocked: "VXLAN packets between this node and another one are lost in the given direction",
  path_mtu: "Full-size frames to or from another node are lost",
  path_open: "A blocked path works again",
  probe_unanswered: "A node does not answer probes",
}

export type EventType = keyof typeof EVENT_MEANINGS
export const EVENT_TYPES = Object.keys(EVENT_MEANINGS) as EventType[]
