/** Observes the host's resolvers through the queries that are forwarded for workloads. It sends no query itself. */
import type { Upstreams } from "../../dns/forwarder.ts"
import { type ResolverEvidence, type ResolverOutcome, ResolverRecord } from "../../dns/resolver-record.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import type { AgentContext } from "../components.ts"
import { type CauseSearch, diagnosis } from "../observations/cause-search.ts"
import { CAUSE_MAX_AGE_MS, Monitor, type ProbeResult } from "../observations/monitor.ts"
import { DNS_PORT } from "../../model/dns/queries.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** The time between two judgements without new evidence. A judgement sends nothing. */
const IDLE_MS = 60_000
const UNUSED = "no query was forwarded to it lately"

export const SYMPTOMS: Record<Exclude<ResolverOutcome, "answered">, string> = {
  unreachable: "is unreachable, or nothing listens there",
  silent: "does not answer",
  refused: "refuses queries",
  failed: "answers SERVFAIL",
}

const NONE_CONFIGURED: FoundCause = {
  text: "/etc/resolv.conf of this host names no nameserver",
  hint: "add a line `nameserver ADDRESS` to /etc/resolv.conf; no restart is needed",
}

export interface OutsideNamesOptions extends Pick<AgentContext, "clock"> {
  upstreams: Pick<Upstreams, "servers" | "isConfigured">
  causes: CauseSearch
  /** Returns the address from which this host sends to a resolver, or null if it has no route. */
  sourceFor: (address: string) => string | null
  /** Returns this node's address. A route by the device that has it is not suspected. */
  nodeAddress: () => string | undefined
}

interface Resolver {
  record: ResolverRecord
  monitor: Monitor
  /** The time of the last outcome, in milliseconds since the epoch. */
  seenAt: number
  search: { cause: Promise<FoundCause | null>; at: number } | null
  /** The monotonic time at which a search last failed to prove that this host drops the queries. */
  unprovenAt: number
}

export class OutsideNames {
  readonly #resolvers = new Map<string, Resolver>()

  constructor(private readonly options: OutsideNamesOptions) {}

  /** Records how a resolver has treated a forwarded query. */
  add(server: string, evidence: ResolverEvidence): void {
    const { clock } = this.options
    const resolver = this.#resolvers.get(server) ?? this.#follow(server)
    resolver.record.add(evidence, clock.monotonic())
    resolver.seenAt = clock.now()
    if (evidence.outcome === "answered") resolver.search = null
    if (evidence.outcome !== "answered" || resolver.monitor.observation().state !== "working")
      resolver.monitor.suspect()
  }

  observations(): Observation[] {
    return [...new Set(this.options.upstreams.servers())].map((server): Observation => {
      const resolver = this.#resolvers.get(server)
      if (resolver === undefined)
        return { function: "outside_names", subject: server, state: "not_observed", observedAt: null, detail: UNUSED }
      const observation = resolver.monitor.observation()
      return { ...observation, observedAt: observation.observedAt && new Date(resolver.seenAt).toISOString() }
    })
  }

  problems(): Problem[] {
    const servers = [...new Set(this.options.upstreams.servers())]
    const failures = servers.flatMap((server) => this.#resolvers.get(server)?.monitor.failure ?? [])
    const effect = failures.length === servers.length ? "workloads cannot resolve outside names: " : ""
    return failures.map(({ symptom, cause }) =>
      newProblem(
        "resolver_failing",
        diagnosis(
          effect + symptom,
          cause,
          "check the resolver, or name another one in /etc/resolv.conf; no restart is needed",
        ),
      ),
    )
  }

  close(): void {
    for (const { monitor } of this.#resolvers.values()) monitor.close()
  }

  /** Begins to follow a resolver, and forgets the resolvers that the host no longer has. */
  #follow(server: string): Resolver {
    const { clock, upstreams } = this.options
    for (const [known, { monitor }] of this.#resolvers) {
      if (upstreams.servers().includes(known)) continue
      monitor.close()
      this.#resolvers.delete(known)
    }
    const monitor = new Monitor({
      clock,
      subject: { function: "outside_names", subject: server },
      idleMs: IDLE_MS,
      probe: () => this.#judge(server, resolver),
      findCause: () => this.#causeOf(server, resolver),
    })
    const resolver: Resolver = {
      record: new ResolverRecord(),
      monitor,
      seenAt: 0,
      search: null,
      unprovenAt: Number.NEGATIVE_INFINITY,
    }
    this.#resolvers.set(server, resolver)
    return resolver
  }

  async #judge(server: string, resolver: Resolver): Promise<ProbeResult> {
    const verdict = resolver.record.verdict(this.options.clock.monotonic())
    if (verdict.state === "unused") return { state: "not_observed", detail: UNUSED }
    if (verdict.state === "working") return { state: "working", detail: "it has answered a query of a workload" }
    const symptom = `the host's resolver ${server} ${SYMPTOMS[verdict.outcome]}`
    // A silence that the queries leave in doubt is certain if this host drops them.
    const isCertain =
      verdict.state === "failing" || (verdict.outcome === "silent" && (await this.#isDroppedHere(server, resolver)))
    if (isCertain) return { state: "failing", detail: symptom }
    return { state: "not_observed", detail: "the last queries have failed, but their names may be at fault" }
  }

  /** Any workload can cause a silence by asking for a dead domain, so a search without a proof is not repeated soon. */
  async #isDroppedHere(server: string, resolver: Resolver): Promise<boolean> {
    const now = this.options.clock.monotonic()
    if (now - resolver.unprovenAt < CAUSE_MAX_AGE_MS) return false
    const cause = await this.#causeOf(server, resolver)
    if (cause !== null && !cause.isGuess && !cause.mayBeHarmless) return true
    resolver.unprovenAt = now
    return false
  }

  #causeOf(server: string, resolver: Resolver): Promise<FoundCause | null> {
    const now = this.options.clock.monotonic()
    if (resolver.search === null || now - resolver.search.at >= CAUSE_MAX_AGE_MS)
      resolver.search = { cause: this.#search(server), at: now }
    return resolver.search.cause
  }

  async #search(server: string): Promise<FoundCause | null> {
    const { upstreams, causes, sourceFor, nodeAddress } = this.options
    if (upstreams.isConfigured?.() === false) return NONE_CONFIGURED
    const [address = server] = server.split("%")
    const query = { protocol: "udp", from: null, nodeAddress: nodeAddress(), to: address, port: DNS_PORT } as const
    const to = sourceFor(address)
    if (to === null) return causes.find([query])
    const answer = { protocol: "udp", from: address, to, sourcePort: DNS_PORT, arrivesAt: true, isReply: true } as const
    return causes.find([query, answer])
  }
}
