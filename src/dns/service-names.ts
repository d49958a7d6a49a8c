/** The names that stand for the members of a service, and the content of their SRV records. */
import { familyOf } from "../model/addresses/ip.ts"
import { bareAddressesOf, type EndpointRecord } from "../model/endpoints/endpoint.ts"
import { foldName } from "../model/names.ts"
import { healthIn, type Member } from "../model/services/members.ts"
import type { ServiceRecord } from "../model/services/service.ts"
import { findPort } from "../model/services/settings.ts"
import { portsInForce } from "../model/services/stages.ts"

/** `tasks.<service>` has the passing members, as in Docker's swarm mode. `all.<service>` has every member. */
export type MemberScope = "tasks" | "all"

/** An endpoint with the addresses that an answer has of it. */
export interface Host {
  endpoint: EndpointRecord
  addresses: string[]
}

/** The content of one SRV record, and the address that accompanies it. */
export interface ServiceTarget {
  name: string
  port: number
  address: string
}

/** The labels `_<label>._<protocol>` at the start of a name (RFC 2782). */
export interface PortLabels {
  label: string
  protocol: "tcp" | "udp"
}

const SHORT_ID_CHARS = 12
/** Go's resolver rejects an SRV target with an empty label, or with a hyphen at either end of a label. */
const HOST_LABEL = /^\w([\w-]*\w)?$/

export function hostOf(endpoint: EndpointRecord): Host {
  return { endpoint, addresses: bareAddressesOf(endpoint) }
}

/** Returns the members of a scope. In `tasks`, a member has only the addresses at which it passes. */
export function hostsIn(scope: MemberScope, members: readonly Member[]): Host[] {
  return members.flatMap((member) => {
    const isListed = (address: string) => scope === "all" || healthIn(member, familyOf(address)) === "passing"
    const addresses = hostOf(member.endpoint).addresses.filter(isListed)
    return addresses.length > 0 ? [{ endpoint: member.endpoint, addresses }] : []
  })
}

/** Returns the values of `<member>` in `<member>.<service>.<network>`, the preferred one first. */
export function memberLabels({ workload, id }: EndpointRecord): string[] {
  const shortId = id.slice(0, SHORT_ID_CHARS)
  return workload.split(".").every((label) => HOST_LABEL.test(label)) ? [foldName(workload), shortId] : [shortId]
}

/**
 * Splits `_<label>._<protocol>.<rest>`, and returns null for other names. A service may be called like a real domain,
 * whose SRV records must stay reachable, so a `rest` with a dot must begin with a scope.
 */
export function splitPortLabels(name: string): (PortLabels & { rest: string }) | null {
  const match = /^_([^.]+)\._(tcp|udp)\.([^.]+|(?:tasks|all)\..+)$/.exec(name)
  return match && { label: match[1]!, protocol: match[2] as PortLabels["protocol"], rest: match[3]! }
}

/**
 * Returns the ports on which a service's members listen. A numeric label chooses one port of the service. Ports have no
 * names, so any other label chooses all ports of the protocol.
 */
export function targetPorts(service: ServiceRecord, asked?: PortLabels): number[] {
  const ports = portsInForce(service)
  if (asked && /^\d+$/.test(asked.label)) {
    const found = findPort({ ports }, { port: Number(asked.label), protocol: asked.protocol })
    return found ? [found.target] : []
  }
  const chosen = ports.filter(({ protocol }) => !asked || protocol === asked.protocol)
  return [...new Set(chosen.map(({ target }) => target))]
}
