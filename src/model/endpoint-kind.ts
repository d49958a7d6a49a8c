/**
 * The kinds of endpoint, and what a node does with each. The kind is not stored: `attachmentOf` derives it from the
 * record, and nothing else does.
 */
import type { EndpointOwner, EndpointRecord } from "./endpoint.ts"
import type { NamespacePath } from "./kernel/dataplane.ts"
import { relayPath, routeRelayPath, wireguardRelayPath } from "./relay.ts"

/** `owner.program` of a guest's endpoint; `owner.id` is the name of the tap device. */
export const TAP_PROGRAM = "tap"
/** That of a route's relay; `owner.id` is the endpoint's name. */
export const ROUTE_PROGRAM = "route"
/** That of a WireGuard client. */
export const WIREGUARD_PROGRAM = "wireguard"

/** What an endpoint is attached to. */
export type Attachment =
  /** The namespace that `ovl run` created. */
  | { kind: "workload" }
  /** A namespace of `attach --netns` or `attach --pid`. */
  | { kind: "namespace" }
  /** A container whose runtime asked for the endpoint. `owner.id` is empty until Docker has named its container. */
  | { kind: "container"; owner: EndpointOwner }
  /** A container of `attach --container`, by its name. The record has no namespace while the container is stopped. */
  | { kind: "followed"; program: string; container: string }
  /** A virtual machine behind a tap device, which `uid` may open besides root. The record's namespace is the relay. */
  | { kind: "guest"; tap: string; uid: number }
  /** The router of routes by a node. The record's namespace is the relay. */
  | { kind: "route" }
  /** A WireGuard client. The record's namespace is the relay of all clients of its network on its node. */
  | { kind: "wireguard"; owner: EndpointOwner }
  /** The host itself. Unlike a container's interface that waits in the host's namespace, ovl configures it there. */
  | { kind: "host" }

export type EndpointKind = Attachment["kind"]
type Stored = Pick<EndpointRecord, "origin" | "owner" | "host">

export function attachmentOf({ origin, owner, host }: Stored): Attachment {
  if (host) return { kind: "host" }
  if (origin === "run") return { kind: "workload" }
  if (!owner) return { kind: "namespace" }
  if (owner.program === TAP_PROGRAM) return { kind: "guest", tap: owner.id, uid: owner.uid ?? 0 }
  if (owner.program === ROUTE_PROGRAM) return { kind: "route" }
  if (owner.program === WIREGUARD_PROGRAM) return { kind: "wireguard", owner }
  if (owner.followed) return { kind: "followed", program: owner.program, container: owner.id }
  return { kind: "container", owner }
}

export function kindOf(endpoint: Stored): EndpointKind {
  return attachmentOf(endpoint).kind
}

export function isGuest(endpoint: Stored): boolean {
  return kindOf(endpoint) === "guest"
}

export function isHost(endpoint: Stored): boolean {
  return kindOf(endpoint) === "host"
}

export function isWireguardClient(endpoint: Stored): boolean {
  return kindOf(endpoint) === "wireguard"
}

/** The record's namespace is a relay. The workload's own sockets and routes are beyond it, and cannot be read. */
export function isBehindRelay(endpoint: Stored): boolean {
  return isGuest(endpoint) || isWireguardClient(endpoint)
}

export function nounBehindRelay(endpoint: Stored): string {
  return isGuest(endpoint) ? "guest" : "WireGuard client"
}

export function isRouteRelay({ owner }: Pick<EndpointRecord, "owner">): boolean {
  return owner?.program === ROUTE_PROGRAM
}

/** The path of the endpoint's relay; null for the kinds that have none. */
export function relayOf(endpoint: Stored & Pick<EndpointRecord, "networkId" | "workload">): NamespacePath | null {
  const attachment = attachmentOf(endpoint)
  if (attachment.kind === "guest") return relayPath(TAP_PROGRAM, attachment.tap)
  if (attachment.kind === "route") return routeRelayPath(endpoint.networkId, endpoint.workload)
  return attachment.kind === "wireguard" ? wireguardRelayPath(endpoint.networkId) : null
}

/** The namespace in which ovl configures the interface. Null for a stopped container, and before a runtime has taken it. */
export function managedNamespace(endpoint: EndpointRecord): string | null {
  return isHost(endpoint) ? endpoint.netns : endpoint.netns || null
}

export type EndpointOfKind<Kind extends EndpointKind> = EndpointRecord & Extract<Attachment, { kind: Kind }>

/** The endpoints of one kind, each with the fields of its attachment. */
export function endpointsOfKind<Kind extends EndpointKind>(
  endpoints: readonly EndpointRecord[],
  kind: Kind,
): EndpointOfKind<Kind>[] {
  return endpoints
    .filter((each) => kindOf(each) === kind)
    .map((each) => ({ ...each, ...attachmentOf(each) }) as EndpointOfKind<Kind>)
}

export interface Lifecycle {
  /** The namespace ends while the daemon runs. Unless the endpoint is withdrawn, the manager of its kind acts. */
  onLoss: "withdraw" | "end-workload" | "await-container" | "recreate"
  /** The daemon starts, has restored what it can, and the namespace is missing. */
  onRestart: "withdraw" | "keep"
  /** ovl has created the namespace again, as after a reboot. `rebind`: the endpoint moves into the new one. */
  onRestore: "rebind" | "ignore"
}

const LIFECYCLES: Record<EndpointKind, Lifecycle> = {
  workload: { onLoss: "end-workload", onRestart: "withdraw", onRestore: "rebind" },
  namespace: { onLoss: "withdraw", onRestart: "withdraw", onRestore: "ignore" },
  container: { onLoss: "withdraw", onRestart: "withdraw", onRestore: "ignore" },
  followed: { onLoss: "await-container", onRestart: "keep", onRestore: "ignore" },
  guest: { onLoss: "recreate", onRestart: "keep", onRestore: "rebind" },
  route: { onLoss: "recreate", onRestart: "keep", onRestore: "rebind" },
  wireguard: { onLoss: "recreate", onRestart: "keep", onRestore: "rebind" },
  host: { onLoss: "recreate", onRestart: "keep", onRestore: "ignore" },
}

export function lifecycleOf(endpoint: Stored): Lifecycle {
  return LIFECYCLES[kindOf(endpoint)]
}

/** True from the creation of an endpoint for Docker until its container, with aliases and labels, is stored in it. */
export function isUnidentified({ owner }: Pick<EndpointRecord, "owner">): boolean {
  return owner?.id === ""
}
