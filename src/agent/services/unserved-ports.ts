/**
 * Finds the ports of a service that do not reach the program of a passing member. A check tries one port at the member's
 * address on the network. Clients also use the other ports, and those of a published port arrive at another interface.
 */
import type { Clock } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import type { Diagnostics } from "../../kernel/kernel.ts"
import type { ListeningPort } from "../../linux/net/listening-sockets.ts"
import { isBehindNamespace } from "../../model/endpoints/endpoint-kind.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { IPV6_LOOPBACK } from "../../model/ports/port-mapping.ts"
import type { Verdict } from "../../model/services/findings.ts"
import { OUTPUT_MAX_CHARS, type ServiceRecord } from "../../model/services/service.ts"
import { checkOf, findPort, type ServicePort } from "../../model/services/settings.ts"

/** A member's sockets are read again after as long as it has been passing, but at least this often. */
const READ_PAUSE_MAX_MS = 30_000
/** The shortest pause between two readings, which lets all services of a member share one. */
const READ_PAUSE_MIN_MS = 500

interface Reading {
  sockets: readonly ListeningPort[]
  firstAt: number
  nextAt: number
}

export class UnservedPorts {
  readonly #readings = new WeakMap<EndpointRecord, Reading>()

  constructor(private readonly deps: { clock: Clock; diagnostics: Pick<Diagnostics, "listeningPorts"> }) {}

  /** Returns the verdict of a member's check, with `unserved` if there are such ports. */
  addTo(verdict: Verdict, service: ServiceRecord, endpoint: EndpointRecord): Verdict {
    if (!verdict.isPassing) this.#readings.delete(endpoint)
    const check = checkOf(service)
    if (!verdict.isPassing || !check || service.previous || !endpoint.netns || isBehindNamespace(endpoint))
      return verdict
    const isChecked = ({ protocol, target }: ServicePort) => protocol === "tcp" && target === check.port
    if (service.publish.length === 0 && service.ports.every(isChecked)) return verdict
    const sockets = this.#socketsOf(endpoint, endpoint.netns)
    // A member that passes without such a socket redirects its connections, so its sockets prove nothing.
    const own = bareAddressesOf(endpoint)
    if (!reaches(boundAddresses(sockets, { protocol: "tcp", target: check.port }), own)) return verdict
    const unserved = unservedPorts(service, own, sockets)
    return unserved ? { ...verdict, unserved } : verdict
  }

  #socketsOf(endpoint: EndpointRecord, netns: string): readonly ListeningPort[] {
    const now = this.deps.clock.monotonic()
    const last = this.#readings.get(endpoint)
    if (last && now < last.nextAt) return last.sockets
    const sockets = tryOr(last?.sockets ?? [], () => this.deps.diagnostics.listeningPorts(netns))
    const firstAt = last?.firstAt ?? now
    const pauseMs = Math.min(Math.max(now - firstAt, READ_PAUSE_MIN_MS), READ_PAUSE_MAX_MS)
    this.#readings.set(endpoint, { sockets, firstAt, nextAt: now + pauseMs })
    return sockets
  }
}

/** Compares a member's sockets with the service's ports. `own` are the member's addresses on the service's network. */
function unservedPorts(service: ServiceRecord, own: string[], sockets: readonly ListeningPort[]): Verdict["unserved"] {
  // Only the checked port of a range counts, because programs open the others on demand, and at any of their addresses.
  const checked = checkOf(service)!.port
  const inside = service.ports.flatMap((port) => {
    if (port.count) return []
    const bound = boundAddresses(sockets, port)
    return reaches(bound, own) ? [] : { way: `port ${port.port}/${port.protocol}`, target: port.target, bound }
  })
  const published = service.publish.flatMap((mapping) => {
    const { protocol, target: first } = findPort(service, mapping)!
    const offset = mapping.count > 1 ? checked - first : 0
    if (mapping.count > 1 && (protocol !== "tcp" || offset < 0 || offset >= mapping.count)) return []
    const port = { protocol, target: first + offset }
    const bound = boundAddresses(sockets, port)
    const isReached = bound.some((address) => address === null || !(own.includes(address) || isLoopback(address)))
    return isReached
      ? []
      : { way: `published port ${mapping.hostPort + offset}/${protocol}`, target: port.target, bound }
  })
  const all = [...inside, ...published]
  const shown = all.find(({ bound }) => bound.length > 0) ?? all[0]
  if (!shown) return undefined
  const { way, target, bound } = shown
  const isMisbound = bound.length > 0
  const cause = isMisbound
    ? `it listens on port ${target} only at ${bound.join(" and ")}`
    : `nothing listens on its port ${target}`
  const more = all.length > 1 ? `; ${all.length} ports are affected` : ""
  return {
    why: `${way} does not reach it: ${cause}${more}`.slice(0, OUTPUT_MAX_CHARS),
    isMisbound,
    lacksPublished: isMisbound && published.length > 0 && published.length === service.publish.length,
  }
}

/** Returns the addresses at which a target port has a listener. Null stands for all addresses. */
function boundAddresses(
  sockets: readonly ListeningPort[],
  { protocol, target }: Pick<ServicePort, "protocol" | "target">,
) {
  const listening = sockets.filter((each) => each.protocol === protocol && each.port === target)
  return [...new Set(listening.map(({ address }) => address))].sort()
}

function reaches(bound: readonly (string | null)[], addresses: readonly string[]): boolean {
  return bound.some((address) => address === null || addresses.includes(address))
}

function isLoopback(address: string): boolean {
  return address === IPV6_LOOPBACK || address.startsWith("127.")
}
