/** Applies a workload's egress rules to its lookups of outside names, and learns the addresses of the answers. */
import { messageOf } from "../../base/errors.ts"
import { type DnsTransport, replyTo } from "../../dns/answer.ts"
import { inLowerCase, type Query, RCODE, withQuestionOf } from "../../dns/message.ts"
import { answeredAddresses, askedName, hasAnswer, rcodeOf } from "../../dns/response.ts"
import { SearchNoise } from "../../dns/search-noise.ts"
import type { Verdict } from "../../model/flows/flow.ts"
import { closingNetworks, judgeName } from "../../model/rules/egress.ts"
import type { EdgeWorkload } from "../../overlay/edge-workloads.ts"
import type { AgentContext, Component } from "../components.ts"
import type { Edge } from "../dataplane/edge/edge.ts"
import type { PendingRules } from "../cluster-state/pending-rules.ts"
import type { LearntAddresses } from "./learnt-addresses.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** `ovl status` shows a failure to learn an answer for this time, unless the same lookup succeeds before. */
const FAILURE_SHOWN_MS = 60_000

export interface EgressLookupsOptions extends Pick<AgentContext, "clusterState" | "clock" | "log"> {
  edge: Pick<Edge, "workloadOf">
  learntAddresses: Pick<LearntAddresses, "add">
  pendingRules: Pick<PendingRules, "has" | "wait">
  searchDomains: () => readonly string[]
}

/** A query for an outside name, with endpoints of the workload that has sent it. */
export interface Lookup {
  endpointIds: readonly string[]
  query: Query
  transport: DnsTransport
}

export class EgressLookups implements Component {
  readonly #noise: SearchNoise
  #failure: { workload: EdgeWorkload; name: string; why: string; at: number } | null = null
  /** Is called for each refused lookup, and for each lookup of a recorded workload that has found a record. */
  onLookup: (workload: EdgeWorkload, name: string, verdict: Verdict) => void = () => {}

  constructor(private readonly deps: EgressLookupsOptions) {
    this.#noise = new SearchNoise(deps.clock, deps.searchDomains)
  }

  isClosed(endpointIds: readonly string[]): boolean {
    const { clusterState } = this.deps
    const workload = this.#workloadOf(endpointIds)
    if (workload) return workload.policy.isClosed
    const endpoints = endpointIds.flatMap((id) => clusterState.endpoints.get(id) ?? [])
    return closingNetworks(clusterState, endpoints).length > 0
  }

  /** Returns a limited wait if a rule may be about to allow the name, and otherwise null. Await it before `judge`. */
  whenDecided(lookup: Lookup): Promise<void> | null {
    return this.#isUndecided(lookup) ? this.deps.pendingRules.wait(lookup.endpointIds) : null
  }

  /** Returns the answer to a query that must reach no resolver, or else the query to forward. */
  judge(lookup: Lookup): { reply: Uint8Array } | { forward: Query } {
    const { endpointIds, query, transport } = lookup
    if (!this.isClosed(endpointIds)) return { forward: query }
    const workload = this.#workloadOf(endpointIds)
    // NXDOMAIN would end the client's tries.
    if (!workload || this.#isUndecided(lookup)) return { reply: replyTo(query, transport, RCODE.serverFailure) }
    const isAllowed = (name: string | null) => judgeName(workload.policy, name).isForwarded
    // The case of an allowed name's letters could carry data.
    if (isAllowed(query.name)) return { forward: inLowerCase(query) }
    const name = askedName(query)
    if (!this.#noise.includes(workload.id, name, isAllowed)) this.onLookup(workload, name, "refused")
    this.#noise.noteRefused(workload.id, name)
    // REFUSED would end the search of musl, which may find an allowed name later.
    return { reply: replyTo(query, transport, RCODE.nameError) }
  }

  /** Opens the addresses of a resolver's response, and returns the client's answer: SERVFAIL if they are not open. */
  admit({ endpointIds, query, transport }: Lookup, response: Uint8Array): Uint8Array {
    // The workload is looked up again, because its rules may have changed while the resolver was asked.
    const workload = this.#workloadOf(endpointIds)
    if (workload && !this.#learn(workload, query, response)) return replyTo(query, transport, RCODE.serverFailure)
    return withQuestionOf(query, response)
  }

  problems(): Problem[] {
    const failure = this.#recentFailure()
    if (!failure) return []
    const { workload, tenant } = failure.workload.endpoints[0]!
    const message = `workload ${workload}: got SERVFAIL for ${failure.name}, whose addresses cannot be allowed: ${failure.why}`
    const hint = "ovl tries again at the next lookup; the daemon's log has details"
    return [newProblem("names_not_served", { message, hint, tenant })]
  }

  #isUndecided({ endpointIds, query }: Lookup): boolean {
    const policy = this.#workloadOf(endpointIds)?.policy
    // A name without a dot is a neighbour's, which needs no rule.
    if (!policy?.isClosed || query.labels === 1) return false
    return !judgeName(policy, query.name).isForwarded && this.deps.pendingRules.has(endpointIds)
  }

  #learn(workload: EdgeWorkload, query: Query, response: Uint8Array): boolean {
    const { learntAddresses, clock, log } = this.deps
    const name = askedName(query)
    const addresses = answeredAddresses(query, response)
    try {
      learntAddresses.add(workload, name, addresses)
    } catch (error) {
      const why = messageOf(error)
      if (!this.#recentFailure()) log.warn("cannot allow the addresses of a DNS answer", { name, why })
      this.#failure = { workload, name, why, at: clock.monotonic() }
      return false
    }
    if (addresses.length > 0 && this.#failure?.workload.id === workload.id && this.#failure.name === name)
      this.#failure = null
    if (hasAnswer(response)) this.onLookup(workload, name, "allowed")
    if (rcodeOf(response) === RCODE.nameError) this.#noise.noteNotFound(workload.id, name)
    return true
  }

  #recentFailure() {
    return this.#failure && this.deps.clock.monotonic() - this.#failure.at < FAILURE_SHOWN_MS ? this.#failure : null
  }

  /** Returns the workload of the endpoints. Those of a starting container may form several, and a closed one wins. */
  #workloadOf(endpointIds: readonly string[]): EdgeWorkload | undefined {
    const all = endpointIds.flatMap((id) => this.deps.edge.workloadOf(id) ?? [])
    return all.find(({ policy }) => policy.isClosed) ?? all[0]
  }
}
