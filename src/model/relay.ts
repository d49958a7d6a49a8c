/**
 * A relay is a namespace that the daemon owns. On one side it has ordinary endpoints, so names, rules and encryption
 * apply to what is on its other side: a guest, the destinations of routes, or WireGuard clients.
 */
import { type NamespacePath, NETNS_DIRECTORY } from "./kernel/dataplane.ts"

/** `owner.program` of the endpoints in relays. */
export const RELAY_PROGRAMS = ["tap", "route", "wireguard"] as const
export type RelayProgram = (typeof RELAY_PROGRAMS)[number]

/** Namespaces of workloads begin with `ovl-`, so these names cannot collide with theirs. */
export function relayPath(program: RelayProgram, name: string): NamespacePath {
  return `${NETNS_DIRECTORY}/ovl_${program}-${name}`
}

export function isRelayPath(path: string, programs: readonly RelayProgram[] = RELAY_PROGRAMS): boolean {
  return programs.some((program) => path.startsWith(relayPath(program, "")))
}

const NETWORK_ID_CHARS = 12

/** The WireGuard clients of a network share one on each node. */
export function wireguardRelayPath(networkId: string): NamespacePath {
  return relayPath("wireguard", networkId.slice(0, NETWORK_ID_CHARS))
}

/** `relay` is the endpoint's name, which a network of another tenant may have too. */
export function routeRelayPath(networkId: string, relay: string): NamespacePath {
  return relayPath("route", `${networkId.slice(0, NETWORK_ID_CHARS)}-${relay.split("-").at(-1)}`)
}
