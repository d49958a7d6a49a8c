/** A WireGuard client as a credential: its name in lists and warnings. */
import type { EndpointRecord } from "../endpoints/endpoint.ts"
import { newProblem, type Problem } from "../problem.ts"

/** Describes a client, such as `phone (on vps)` or `phone (tenant acme, on vps)`. */
export function describeClient({ name, tenant }: Pick<EndpointRecord, "name" | "tenant">, node: string): string {
  return `${name} (${tenant === undefined ? "" : `tenant ${tenant}, `}on ${node})`
}

export function unconfirmedDetach(client: string, node: string): Problem {
  return newProblem("wireguard_still_served", {
    message: `WireGuard client ${client} is detached, but its node ${node} has not confirmed that`,
    hint: `until the daemon of ${node} reaches a server, the client may reach the workloads and routes of that host`,
  })
}
