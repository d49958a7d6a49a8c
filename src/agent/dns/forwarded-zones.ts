/**
 * Forwards the queries of zones. Each query is sent from the namespace and address of the workload that has asked, so
 * the kernel applies that workload's routes, rules and egress to it. Only an attached host's own
 * queries are sent from the host's namespace.
 */
import { keepOnly } from "../../base/collections.ts"
import { type DnsTransport, replyTo } from "../../dns/answer.ts"
import { Forwarder, type Upstreams } from "../../dns/forwarder.ts"
import { inLowerCase, type Query, RCODE, withQuestionOf, writeUpstreamQuery } from "../../dns/message.ts"
import { DNS_FORWARDS_MAX, DNS_FORWARDS_PER_CLIENT_MAX, PendingQueries } from "../../dns/pending-queries.ts"
import { type ZoneFailure, ZoneHealth } from "../../dns/zone-health.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { NameRecord } from "../../model/dns/name.ts"
import { GUEST_QUERY_PORTS } from "../../model/dns/queries.ts"
import { isGuest, isHost } from "../../model/endpoints/endpoint-kind.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { selectedEndpoints } from "../../model/services/members.ts"
import { problemOfTenant } from "../../model/tenants/tenant.ts"
import { namespaceSource } from "../../model/wireguard/client-namespace.ts"
import { type AgentContext, type Component, touches } from "../components.ts"
import { SYMPTOMS } from "./outside-names.ts"
import type { askZoneServer } from "./zone-sockets.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** The most pairs of workload and zone whose forwarder is kept while it has no pending query. */
const PATHS_MAX = 2 * DNS_FORWARDS_MAX

export interface ForwardedZonesOptions extends Pick<AgentContext, "clusterState" | "clock" | "random"> {
  ask: typeof askZoneServer
  /** Whether the path in the endpoint's record still leads to the namespace that was attached. */
  hasNamespace: (endpoint: EndpointRecord) => boolean
}

export interface ZoneQuery {
  zone: NameRecord
  /** Endpoints of the workload that has asked. */
  endpointIds: readonly string[]
  /** The namespace of a container with a listener of its own. The endpoint's record may not have it yet. */
  netns?: string
  query: Query
  transport: DnsTransport
}

interface Sender {
  endpoint: EndpointRecord
  netns: string
}

type Reply = (message: Uint8Array) => void

export class ForwardedZones implements Component {
  /** The health of each zone that was queried, by its id. */
  readonly #health = new Map<string, ZoneHealth>()
  /** One forwarder for each workload and zone, because each has its own namespace and servers. */
  readonly #paths = new Map<string, Forwarder>()
  /** The limits that all forwarders share. */
  readonly #pending = new PendingQueries()
  /** The clients that wait for each pending query. */
  readonly #waiting = new Map<string, Reply[]>()
  #guestQueries = 0

  constructor(private readonly deps: ForwardedZonesOptions) {}

  /** Asks the zone's servers, and calls `reply` once, possibly before this method returns. */
  forward(asked: ZoneQuery, reply: Reply): void {
    const { zone, query, transport } = asked
    const fail = () => reply(replyTo(query, transport, RCODE.serverFailure))
    const sender = this.#senderOf(asked)
    if (!sender) return fail()
    const { id, workload } = sender.endpoint
    const own = zone.forward!.find((server) => this.#serves(sender.endpoint, server))
    if (own !== undefined) {
      this.#healthOf(zone).add(own, "loop", workload)
      return fail()
    }
    // A repeated query joins the pending one. A loop through other forwarders therefore ends after one round.
    const key = `${id} ${transport} ${writeUpstreamQuery(inLowerCase(query), 0).toHex()}`
    const waiting = this.#waiting.getOrInsert(key, [])
    if (waiting.length >= DNS_FORWARDS_PER_CLIENT_MAX) return fail()
    waiting.push((response) => reply(withQuestionOf(query, response.slice())))
    if (waiting.length > 1) return
    const replyToAll = (response: Uint8Array) => {
      this.#waiting.delete(key)
      for (const each of waiting) each(response)
    }
    const network = this.deps.clusterState.networks.get(zone.networkId)
    this.#pathOf(zone, sender).forward(query, { id, network }, transport, replyToAll, (server, outcome) => {
      // `onOverdue` has reported the silence seconds earlier, and the server may have answered since.
      if (outcome !== "silent") this.#healthOf(zone).add(server, outcome, workload)
    })
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    if (!snapshot && !touches(changes, "name")) return
    keepOnly(this.#health, this.deps.clusterState.records("names"))
  }

  problems(): Problem[] {
    const { clusterState } = this.deps
    return [...this.#health].flatMap(([id, health]) => {
      const zone = clusterState.records("names").get(id)
      const network = zone && clusterState.networks.get(zone.networkId)
      if (!zone?.forward || !network) return []
      const failures = zone.forward.flatMap((server) => health.failureOf(server) ?? [])
      return failures.map((each) => problemOfTenant(zoneFailing(zone.name, network.name, each), network.tenant))
    })
  }

  close(): void {
    for (const forwarder of this.#paths.values()) forwarder.close()
  }

  /** Returns the workload's endpoint on the zone's network with its namespace, or null if either is gone. */
  #senderOf({ zone, endpointIds, netns }: ZoneQuery): Sender | null {
    const { clusterState, hasNamespace } = this.deps
    const endpoint = endpointIds
      .flatMap((id) => clusterState.endpoints.get(id) ?? [])
      .flatMap((each) => [each, ...this.#endpointsBeside(each)])
      .find(({ networkId }) => networkId === zone.networkId)
    if (!endpoint) return null
    if (netns !== undefined) return { endpoint, netns }
    return endpoint.netns !== null && hasNamespace(endpoint) ? { endpoint, netns: endpoint.netns } : null
  }

  #endpointsBeside({ nodeId, workload, tenant }: EndpointRecord): EndpointRecord[] {
    return this.deps.clusterState.endpointsOfWorkloadOn(nodeId, workload, tenant)
  }

  /** Whether the address is that of the endpoint's workload, or of a service that selects the workload. */
  #serves(endpoint: EndpointRecord, address: string): boolean {
    const { clusterState } = this.deps
    return this.#endpointsBeside(endpoint).some((each) => {
      const service = clusterState.serviceAt(each.networkId, address)
      if (service) return selectedEndpoints(clusterState, service).some(({ id }) => id === each.id)
      return bareAddressesOf(each).includes(address)
    })
  }

  #healthOf({ id }: NameRecord): ZoneHealth {
    return this.#health.getOrInsertComputed(id, () => new ZoneHealth(this.deps.clock))
  }

  #pathOf(zone: NameRecord, sender: Sender): Forwarder {
    const { endpoint, netns } = sender
    if (this.#paths.size >= PATHS_MAX)
      for (const [key, { size }] of this.#paths) if (size === 0) this.#paths.delete(key)
    return this.#paths.getOrInsertComputed(
      `${zone.id} ${zone.forward} ${endpoint.id} ${endpoint.workload} ${netns}`,
      () => {
        const onOverdue = (server: string) => this.#healthOf(zone).add(server, "silent", endpoint.workload)
        return new Forwarder({
          ...this.deps,
          upstreams: this.#upstreams(zone, sender),
          pending: this.#pending,
          onOverdue,
        })
      },
    )
  }

  #upstreams(zone: NameRecord, { endpoint, netns }: Sender): Pick<Upstreams, "servers" | "query"> {
    return {
      servers: () => this.#healthOf(zone).inOrder(zone.forward!),
      query: (server, message, transport, onMessage) => {
        const port = transport === "tcp" && isGuest(endpoint) ? this.#nextGuestPort() : 0
        const source = { address: namespaceSource(endpoint, server), port }
        return this.deps.ask({ netns, source, server, message, transport, isOfHost: isHost(endpoint) }, onMessage)
      },
    }
  }

  #nextGuestPort(): number {
    return GUEST_QUERY_PORTS.first + (this.#guestQueries++ % GUEST_QUERY_PORTS.count)
  }
}

function zoneFailing(zone: string, network: string, { server, outcome, workload }: ZoneFailure): Problem {
  const warning = (symptom: string, hint: string): Problem => {
    const message = `zone ${zone} of ${network}: the server ${server} ${symptom}`
    return newProblem("zone_failing", { message, hint })
  }
  const keepLocal = `make the server answer all of the zone itself; in dnsmasq, that is local=/${zone}/`
  if (outcome === "loop") return warning("sends queries of the zone back to ovl, which is a loop", keepLocal)
  const symptom = `${SYMPTOMS[outcome]} (asked for ${workload})`
  if (outcome === "refused" || outcome === "failed") return warning(symptom, keepLocal)
  const trace = `\`ovl trace ${workload} ${server} --port 53/udp\` shows a missing route or rule`
  return warning(symptom, `check that it runs, serves other subnets, and does not forward the zone back; ${trace}`)
}
