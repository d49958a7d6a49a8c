/** Asks the name servers that a user has chosen for a container, as with `--dns`. */
import { tryOr } from "../../../base/errors.ts"
import { RCODE } from "../../../dns/message.ts"
import { rcodeOf } from "../../../dns/response.ts"
import type { Kernel } from "../../../kernel/kernel.ts"
import { subnetOfAddress } from "../../../model/addresses/network-subnets.ts"
import type { NetworkRecord } from "../../../model/networks/network.ts"
import type { ContainerQuery } from "./container-listeners.ts"
import { isLoopback } from "./dns-tables.ts"
import type { Edge } from "../../../agent/dataplane/edge/edge.ts"
import { allowingEgressRule } from "../../../model/rules/egress.ts"
import { DNS_PORT } from "../../../model/dns/queries.ts"

/** How long a name server may take before the next is asked. Docker's resolver waits as long. */
const NEXT_SERVER_AFTER_MS = 4_000

/** Asks the servers in order, and goes on to the next after a timeout, SERVFAIL or REFUSED. */
export async function askInTurn(
  { forward }: ContainerQuery,
  servers: readonly string[],
  { message, isFromHost }: { message: Uint8Array; isFromHost: (server: string) => boolean },
): Promise<Uint8Array | null> {
  const ask = (server: string, timeoutMs?: number) =>
    forward(server, { message, timeoutMs, fromHost: isFromHost(server) })
  for (const server of servers.slice(0, -1)) {
    const answer = await ask(server, NEXT_SERVER_AFTER_MS)
    if (!isFailure(answer)) return answer
  }
  return ask(servers.at(-1)!)
}

export function isFailure(answer: Uint8Array | null): boolean {
  return !answer || [RCODE.serverFailure, RCODE.refused].includes(rcodeOf(answer))
}

/**
 * Whether a container on these networks reaches the server by its egress. While that is closed or recorded, ovl asks such
 * a server from the host: the container would need a rule for the server, and could then send it any name.
 */
export function isBehindEgress(
  { diagnostics }: Pick<Kernel, "diagnostics">,
  { netns, networks }: { netns: string; networks: readonly NetworkRecord[] },
  server: string,
): boolean {
  if (isLoopback(server)) return false
  const route = tryOr(null, () => diagnostics.route(netns, server, null))
  if (!route || route.device === "lo") return false
  return !networks.some(({ subnets }) => subnetOfAddress(subnets, route.via ?? server))
}

/**
 * Returns the servers that a container may choose for itself. A server's answers decide which addresses a `dns:` rule
 * opens, so a closed container may choose only those that a rule lets it reach.
 */
export function permittedServers(
  edge: Pick<Edge, "workloadOf" | "onLink">,
  endpointId: string,
  servers: readonly string[],
): readonly string[] {
  const policy = edge.workloadOf(endpointId)?.policy
  if (!policy?.isClosed) return servers
  return servers.filter((address) =>
    allowingEgressRule(policy.rules, { address, protocol: "udp", port: DNS_PORT }, edge.onLink),
  )
}
