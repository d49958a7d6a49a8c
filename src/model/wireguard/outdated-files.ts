/** Names the WireGuard clients whose files a change has outdated. A device keeps the file that it was given. */
import { listOf } from "../../base/name-list.ts"
import { parseSubnet, subnetContainsSubnet } from "../addresses/ip.ts"
import type { ClusterState } from "../cluster-state.ts"
import { isWireguardClient } from "../endpoints/endpoint-kind.ts"
import type { EndpointRecord } from "../endpoints/endpoint.ts"
import type { RouteRecord } from "../routing/route.ts"
import { clientView } from "./client-view.ts"
import { omittedRoute } from "./file-warnings.ts"
import type { ClientView } from "./schemas.ts"
import { newProblem, type Problem } from "../problem.ts"

/**
 * Warns of the clients whose `AllowedIPs` differ from those that the network's routes `before` gave them. The cluster
 * state must have the network's endpoints.
 */
export function outdatedByRoutes(
  clusterState: ClusterState,
  networkId: string,
  before: readonly RouteRecord[],
): Problem[] {
  const clients = [...clusterState.endpointsOf(networkId)].filter(isWireguardClient)
  const outdated = new Map<string, EndpointRecord[]>()
  const omitted = new Map<string, EndpointRecord[]>()
  for (const client of clients) {
    const former = clientView(clusterState, client, before)
    const present = clientView(clusterState, client)
    if (!former || !present) continue
    const why = differenceOf(former, present)
    if (why !== "") outdated.getOrInsert(why, []).push(client)
    for (const to of present.omittedIps) if (!former.omittedIps.includes(to)) omitted.getOrInsert(to, []).push(client)
  }
  return [
    ...Array.from(outdated, ([why, own]) => outdatedFiles(clusterState, own, why)),
    ...Array.from(omitted, ([to, own]) => omittedRoute(to, own)),
  ]
}

/** Warns if a repeated attach, as with other labels, has changed the routes of a client that keeps its key. */
export function outdatedByAttach(
  clusterState: ClusterState,
  before: EndpointRecord | undefined,
  after: EndpointRecord,
): Problem[] {
  if (before?.id !== after.id || before.owner?.id !== after.owner?.id) return []
  const former = clientView(clusterState, before)
  const present = clientView(clusterState, after)
  const why = former && present ? differenceOf(former, present) : ""
  return why === "" ? [] : [{ ...outdatedFiles(clusterState, [after], why), hint: "copy the new lines to the device" }]
}

/** Describes what is wrong with a file that has the `former` settings. Returns "" if nothing is. */
function differenceOf(former: ClientView, present: ClientView): string {
  const missing = notCovered(present.allowedIps, former.allowedIps)
  const surplus = notCovered(former.allowedIps, present.allowedIps)
  const faults: string[] = []
  if (missing.length > 0) faults.push(`AllowedIPs lacks ${listOf(missing)}`)
  if (surplus.length > 0) faults.push(`AllowedIPs still has ${listOf(surplus)}, for which the tunnel has no route`)
  if (present.placeholder && !former.placeholder) faults.push(`Address lacks ${present.placeholder}`)
  if (present.mtu > former.mtu) faults.push(`MTU must be ${present.mtu}`)
  return faults.join("; ")
}

function notCovered(prefixes: readonly string[], others: readonly string[]): string[] {
  const isCovered = (prefix: string) =>
    others.includes(prefix) || others.some((other) => subnetContainsSubnet(parseSubnet(other), parseSubnet(prefix)))
  return prefixes.filter((prefix) => !isCovered(prefix))
}

/** Builds the warning for one or more clients of one network whose files are outdated for the same reason. */
function outdatedFiles(clusterState: ClusterState, clients: readonly EndpointRecord[], why: string): Problem {
  const names = clients.map(({ name }) => name).sort()
  const nodes = [...new Set(clients.map(({ nodeId }) => clusterState.nameOf("nodes", nodeId)))]
  const network = clusterState.nameOf("networks", clients[0]!.networkId)
  const subject =
    names.length === 1 ? `file of WireGuard client ${names[0]} is` : `files of WireGuard clients ${listOf(names)} are`
  const command = `ovl attach --network ${network} --wireguard ${names.length === 1 ? names[0] : "NAME"}`
  return newProblem("wireguard_file_outdated", {
    message: `the ${subject} outdated: ${why}`,
    hint: `on ${nodes.length === 1 ? nodes[0] : "each client's node"}, \`${command}\` prints the lines to copy; with --new-key, a whole new file`,
  })
}
