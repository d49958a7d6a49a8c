/**
 * DNS for this node's workloads. Each network with an endpoint here has a listener on its gateway addresses, in its
 * hidden namespace. Answers come from the cluster state, which already has a change when the kernel is updated.
 */
import { aligned, Timer, waitAtMost } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { gauge, type Measure } from "../../base/measures.ts"
import {
  type AnswerContext,
  answerIfKnown,
  answerMessage,
  answerOwnName,
  answerQuestion,
  type DnsTransport,
  isServed,
  type OwnAnswer,
  replyTo,
} from "../../dns/answer.ts"
import { labelsOf, parseQuery, type Query, RCODE, responseCode, u16, writeUpstreamQuery } from "../../dns/message.ts"
import { DnsMetrics } from "../../dns/metrics.ts"
import { MissedNames } from "../../dns/missed-names.ts"
import { Forwarder, type Upstreams } from "../../dns/forwarder.ts"
import { SearchListQueries } from "../../dns/resolv-conf.ts"
import { type DnsClient, type Named, WorkloadNames } from "../../dns/workload-names.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import { foldName } from "../../model/name-rule.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import type { AgentContext } from "../components.ts"
import type { AnswerQuery, OpenDnsListener } from "./dns-listener.ts"
import type { EgressLookups, Lookup } from "./egress-lookups.ts"
import { type Diagnosis, diagnosis } from "../observations/cause-search.ts"
import { notObserved } from "../observations/monitor.ts"
import { NameProbe, type NameProbeTools, namesSubject } from "./name-probe.ts"
import type { OutsideNames } from "./outside-names.ts"
import { gatewaysOf, type NetworkRecord } from "../../model/networks/network.ts"
import { DEFAULT_TENANT } from "../../model/tenants/tenant.ts"
import { OwnNames } from "../../dns/own-names.ts"
import type { ForwardedZones, ZoneQuery } from "./forwarded-zones.ts"
import { askZone, type NameSources } from "./zone-aliases.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { type ContainerFinding, explainName } from "../../dns/explain.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { canonicalDomain } from "../../model/dns/domain.ts"
import type { ExplainTask, Explanation } from "../../model/dns/explanation.ts"

const LISTEN_RETRY_MS = 200
/** After a start, queries wait at most this long for current cluster state: the cached state may lack new names. */
const CATCH_UP_MAX_MS = 2_000
/**
 * A failure to listen is reported once it lasts this long. Duplicate address detection keeps an IPv6 address unusable
 * for 1 to 2 s.
 */
export const REPORT_FAILURE_AFTER_MS = 3_000
/** The time from the opening of a listener to its first probe, which must not delay the attach. */
export const FIRST_PROBE_MS = 1_000
/** The time between two probes of a listener whose network is in use. It is longer on a node with so many networks that they take turns. */
export const PROBE_INTERVAL_MS = 15_000
const NETWORKS_PROBED_PER_SECOND = 2

export interface NameServersOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "random" | "log"> {
  kernel: Pick<Kernel, "identify">
  /** Supplies the health of service members. Without it, their health is taken from the cluster state. */
  serviceTracker: AgentContext["serviceTracker"] | null
  /** Ids of the networks that are in this node's kernel. */
  localNetworks: () => Iterable<string>
  /** Opens a DNS listener. It is null if DNS is disabled. */
  listen: OpenDnsListener | null
  upstreams: Upstreams
  egressLookups: Pick<EgressLookups, "isClosed" | "whenDecided" | "judge" | "admit">
  zones: Pick<ForwardedZones, "forward">
  /** Receives the outcomes of forwarded queries. */
  outsideNames: Pick<OutsideNames, "add"> | null
  /** Without these tools the listeners are not probed. */
  probeTools: NameProbeTools | null
  /** Resolves when the cluster state has caught up with the cluster. If it is null, the state counts as current. */
  synced: Promise<void> | null
}

/** A container's query that may leave the host. `query` is null if ovl cannot parse `message`. */
export interface RelayedQuery extends Omit<Lookup, "query"> {
  message: Uint8Array
  query: Query | null
  /** Asks the container's own name server. Without it, the host's resolvers are asked. */
  send?: ((message: Uint8Array) => Promise<Uint8Array | null>) | undefined
  /** The container's own name servers, if it may use them under closed egress only with a rule. */
  chosen?: readonly string[]
}

/** Looks a name up on some networks of a container. With `isExact`, no part of the name is read as a network. */
export type AskNetworks<T> = (on: Searched, name: string, isExact: boolean) => T | null
type Searched = { networkIds: readonly string[]; asker: DnsClient["asker"] }

interface ListenFailure {
  /** When the first attempt to listen failed, on the monotonic clock. */
  since: number
  address: string
  why: string
}

/** Listeners of one network. */
interface ServedNetwork {
  /** Device and inode of the hidden namespace. */
  namespace: string
  /** Listeners by gateway address, including those being opened. */
  listeners: Map<string, { close: () => void }>
  /** The gateway addresses whose listener has opened, and has no probe yet. */
  opened: Set<string>
  /** The probes of the open listeners, by gateway address. */
  probes: Map<string, NameProbe>
}

export class NameServers {
  readonly missed: MissedNames
  readonly #names: WorkloadNames
  readonly #context: AnswerContext
  readonly #forwarder: Forwarder
  readonly #served = new Map<string, ServedNetwork>()
  /** Failures to listen, by network. They are reported only after REPORT_FAILURE_AFTER_MS. */
  readonly #failures = new Map<string, ListenFailure>()
  readonly #counts = new DnsMetrics()
  readonly #retry: Timer
  readonly #firstProbes: Timer
  /** Pending while the cluster state catches up after a start, and then null. Await it before `answerIfKnown`. */
  catchingUp: Promise<void> | null = null
  /** The names whose queries wait, in lower case, by the end of their wait. */
  readonly #held = new Map<Promise<unknown>, string[]>()
  /** Is called for each query of a container that has name servers of its own. */
  onChosenServers: (endpointId: string, servers: readonly string[]) => void = () => {}
  /** Is set by Docker's driver, whose containers search their networks in an order of their own. */
  findInContainer: (task: ExplainTask, ask: AskNetworks<Named>) => ContainerFinding | undefined = () => undefined

  constructor(private readonly deps: NameServersOptions) {
    this.#retry = new Timer(deps.clock, () => this.#listenAgain())
    this.#firstProbes = new Timer(deps.clock, () => this.#startProbes())
    this.#names = new WorkloadNames(deps.clusterState, deps.nodeId, deps.clock, deps.serviceTracker ?? undefined)
    this.missed = new MissedNames(this.#names, deps.clusterState, deps.clock)
    const search = new SearchListQueries(deps.clock, () => deps.upstreams.searchDomains())
    this.#context = { names: this.#names, ownNames: new OwnNames(deps.clusterState), search }
    this.#forwarder = new Forwarder(deps)
    if (deps.synced && deps.listen)
      this.catchingUp = waitAtMost(deps.clock, CATCH_UP_MAX_MS, deps.synced).then(() => {
        this.catchingUp = null
      })
  }

  /** Delays the answers for these names, also with a suffix, until `end` resolves. `end` must never reject. */
  holdQueries(names: readonly string[], end: Promise<unknown>): void {
    this.#held.set(end, names.map(foldName))
    void end.then(() => this.#held.delete(end))
  }

  /** Resolves when `holdQueries` no longer delays the answer for a name. Await it before `answerIfKnown`. */
  async released(asked: string | null | undefined): Promise<void> {
    for (const [end, names] of [...this.#held])
      if (names.some((name) => `${asked ?? ""}.`.startsWith(`${name}.`))) await end
  }

  /** Returns a problem for each DNS listener that cannot be opened or does not answer. */
  problems(): Problem[] {
    return [...this.#served].flatMap(([id, { probes }]) => {
      const { name = id, tenant } = this.deps.clusterState.networks.get(id) ?? {}
      const problem = (texts: Diagnosis) =>
        newProblem("names_not_served", { ...texts, about: { networkId: id }, tenant })
      const title = `network ${name}: no DNS for its workloads on this node`
      const retry = "ovl retries automatically; the daemon's log has details"
      const unopened = this.#lastingFailure(id)
      const silent = [...probes.values()].flatMap(({ monitor }) => monitor.failure ?? [])
      const inspect = `look for rules and filters of other programs in the namespace ${hiddenNamespace(id)}`
      return [
        ...(unopened ? [problem({ message: `${title}: ${unopened.symptom}`, symptom: title, hint: retry })] : []),
        ...silent.map(({ symptom, cause }) => problem(diagnosis(`${title}: ${symptom}`, cause, inspect))),
      ]
    })
  }

  observations(): Observation[] {
    const { clusterState, clock } = this.deps
    const all = [...this.#served].flatMap(([id, { probes }]) => {
      const network = clusterState.networks.get(id)
      if (!network) return []
      const unopened = this.#lastingFailure(id)
      return gatewaysOf(network).map((gateway): Observation => {
        const subject = namesSubject(network, gateway)
        if (unopened?.address === gateway)
          return {
            ...subject,
            state: "failing",
            detail: unopened.symptom,
            observedAt: new Date(clock.now()).toISOString(),
          }
        return probes.get(gateway)?.monitor.observation() ?? { ...subject, ...notObserved("not probed yet") }
      })
    })
    const none = notObserved("this node has no network with a gateway")
    return all.length > 0 ? all : [{ function: "names", subject: null, ...none }]
  }

  #lastingFailure(networkId: string): { address: string; symptom: string } | null {
    const failure = this.#failures.get(networkId)
    if (!failure || this.deps.clock.monotonic() - failure.since < REPORT_FAILURE_AFTER_MS) return null
    return { address: failure.address, symptom: `cannot listen on ${failure.address}: ${failure.why}` }
  }

  measures(): Measure[] {
    return [
      ...this.#counts.measures(),
      gauge("ovl_dns_networks", "Networks with a DNS listener on this node", this.#served.size),
    ]
  }

  /**
   * Returns the answer if the query is for a workload on one of these networks, else null. If `exactName` is given, it
   * is looked up instead of the query's name.
   */
  answerIfKnown(
    { networkIds, asker }: Searched,
    query: Query,
    transport: DnsTransport,
    exactName?: string,
  ): Uint8Array | null {
    const networks = networkIds.flatMap((id) => this.deps.clusterState.networks.get(id) ?? [])
    const reply = answerIfKnown(this.#names, { networks, asker }, query, transport, exactName)
    if (reply) this.#counts.countAnswer(transport, reply, false)
    return reply
  }

  /**
   * Answers a container's query by a record or zone of these networks, or returns null if none covers the name. Call it
   * only for a name that no workload, service or neighbouring container has.
   */
  answerOwnName(networks: NetworkRecord[], lookup: Lookup & { netns: string }): Promise<Uint8Array> | null {
    const { netns, query, transport } = lookup
    const client = { workload: netns, networks }
    const own = isServed(query) && answerOwnName(this.#context, client, query, transport)
    return own ? new Promise((resolve) => this.#sendOwn(own, client, lookup, resolve)) : null
  }

  /**
   * Resolves an outside name for a listener in a container, under the container's egress rules. With closed egress,
   * `send` gets only the question of the message. Null stands for SERVFAIL.
   */
  async relay({ endpointIds, message, query, transport, send, chosen }: RelayedQuery): Promise<Uint8Array | null> {
    if (chosen?.length) this.onChosenServers(endpointIds[0]!, chosen)
    const { egressLookups, random } = this.deps
    const isClosed = egressLookups.isClosed(endpointIds)
    if (!query) return send && !isClosed ? send(message) : null
    if ((isClosed || !send) && !isServed(query)) return replyTo(query, transport, RCODE.refused)
    const lookup = { endpointIds, query, transport }
    if (!send) return new Promise((resolve) => this.#forward(lookup, resolve))
    await egressLookups.whenDecided(lookup)
    const verdict = egressLookups.judge(lookup)
    if ("reply" in verdict) return verdict.reply
    const id = isClosed ? u16(random.bytes(2), 0) : query.id
    const response = await send(isClosed ? writeUpstreamQuery(verdict.forward, id) : message)
    if (response && responseCode(query, id, response) !== null) return egressLookups.admit(lookup, response)
    return isClosed ? null : response
  }

  /** Says what a query of one of this node's workloads gets. Throws name_unresolved if it has no name server here. */
  explain(task: ExplainTask): Explanation {
    const { clusterState } = this.deps
    const name = canonicalDomain(task.name)
    const { nodeId = "", workload = "", tenant } = clusterState.endpoints.get(task.endpointId) ?? {}
    const client = clusterState
      .endpointsOfWorkloadOn(nodeId, workload, tenant)
      .filter(({ networkId }) => networkId === (task.networkId ?? networkId))
      .flatMap(({ networkId, ip }) => this.#names.clientAt(networkId, bareIp(ip ?? "")) ?? [])[0]
    if (!client) throw new OvlError("name_unresolved", "none of its networks has a name server")
    if (task.networkId) client.networks = client.networks.slice(0, 1)
    const finding = this.findInContainer({ ...task, name }, ({ networkIds, asker }, each, isExact) => {
      const searched = {
        workload: "",
        networks: networkIds.flatMap((id) => clusterState.networks.get(id) ?? []),
        asker,
      }
      if (isExact) return this.#names.findExact(searched, each) ?? null
      const found = this.#names.find(searched, each)
      return typeof found === "object" ? found.known : null
    })
    return explainName({ ...this.#context, clusterState }, client, name, finding)
  }

  get projects(): WorkloadNames["projects"] {
    return this.#names.projects
  }

  /** Updates the names and listeners. Call after the data plane has applied the batch to the kernel. */
  applyBatch(batch: ChangeBatch): void {
    this.#names.applyBatch(batch)
    this.#context.ownNames.applyBatch(batch)
    this.networksChanged()
  }

  /** Call when networks may have been added to the kernel or removed from it. */
  networksChanged(): void {
    if (this.#retry.isClosed) return
    const local = new Set(this.deps.localNetworks())
    for (const id of this.#served.keys()) if (!local.has(id)) this.#stop(id)
    for (const id of local) if (!this.#served.has(id)) this.#serve(id)
  }

  /** Records whether a network has carried frames or has changed. The probes of an idle network's listeners pause. */
  noteActivity(networkId: string, isActive: boolean): void {
    for (const { monitor } of this.#served.get(networkId)?.probes.values() ?? []) monitor.noteActivity(isActive)
  }

  /** Does what `networksChanged` does, and also reopens the listeners whose hidden namespace was replaced. */
  check(): void {
    for (const [id, { namespace }] of this.#served) if (this.#identify(id) !== namespace) this.#stop(id)
    this.networksChanged()
  }

  close(): void {
    this.#retry.close()
    this.#firstProbes.close()
    this.#forwarder.close()
    for (const id of [...this.#served.keys()]) this.#stop(id)
  }

  #serve(networkId: string): void {
    const network = this.deps.clusterState.networks.get(networkId)
    const namespace = this.#identify(networkId)
    // If the namespace is missing, the data plane creates it and then causes another call of this method.
    if (!network || namespace === null || this.deps.listen === null) return
    const served: ServedNetwork = { namespace, listeners: new Map(), opened: new Set(), probes: new Map() }
    this.#served.set(networkId, served)
    this.#names.serveNetwork(networkId)
    for (const gateway of gatewaysOf(network)) void this.#listen(networkId, served, gateway)
  }

  #identify(networkId: string): string | null {
    try {
      return this.deps.kernel.identify(hiddenNamespace(networkId))
    } catch (error) {
      this.deps.log.warn("cannot identify the network's namespace", {
        network: networkId,
        why: asOvlError(error).message,
      })
      return null
    }
  }

  #stop(networkId: string): void {
    for (const listener of this.#served.get(networkId)?.listeners.values() ?? []) listener.close()
    for (const { monitor } of this.#served.get(networkId)?.probes.values() ?? []) monitor.close()
    this.#served.delete(networkId)
    this.#names.forgetNetwork(networkId)
    this.#failures.delete(networkId)
  }

  async #listen(networkId: string, served: ServedNetwork, address: string): Promise<void> {
    const { listen, clock, log } = this.deps
    // A listener that is closed while it opens is closed as soon as it is open.
    let needed = true
    const giveUp = () => {
      needed = false
    }
    served.listeners.set(address, { close: giveUp })
    try {
      const netns = hiddenNamespace(networkId)
      const gateways = gatewaysOf(this.deps.clusterState.networks.get(networkId) ?? { subnets: [] })
      const listener = await listen!({ netns, address, gateways, answer: this.#answerFor(networkId, address), clock })
      if (!needed) return listener.close()
      served.listeners.set(address, listener)
      served.opened.add(address)
      if (this.deps.probeTools) this.#firstProbes.setUnlessPending(FIRST_PROBE_MS)
      if (this.#failures.get(networkId)?.address === address) this.#failures.delete(networkId)
    } catch (error) {
      served.listeners.delete(address)
      if (!needed) return
      const why = asOvlError(error).message
      const failure = this.#failures.get(networkId)
      if (!failure) log.warn("cannot open the DNS listener, will retry", { network: networkId, address, why })
      this.#failures.set(networkId, { since: failure?.since ?? clock.monotonic(), address, why })
      this.#retry.setUnlessPending(LISTEN_RETRY_MS)
    }
  }

  /**
   * Retries the listeners that failed. A gateway address may not have existed yet, or may have been unusable during
   * IPv6 duplicate address detection.
   */
  #listenAgain(): void {
    for (const [id, served] of this.#served)
      for (const gateway of gatewaysOf(this.deps.clusterState.networks.get(id) ?? { subnets: [] }))
        if (!served.listeners.has(gateway)) void this.#listen(id, served, gateway)
  }

  #startProbes(): void {
    const { probeTools: tools, clusterState } = this.deps
    if (this.catchingUp) return this.#firstProbes.set(FIRST_PROBE_MS)
    const idleMs = Math.max(PROBE_INTERVAL_MS, 1_000 * Math.ceil(this.#served.size / NETWORKS_PROBED_PER_SECOND))
    let started = 0
    for (const [id, { opened, probes }] of this.#served) {
      const network = clusterState.networks.get(id)
      if (!network || !tools || opened.size === 0) continue
      if (started++ >= NETWORKS_PROBED_PER_SECOND)
        return this.#firstProbes.set(aligned(this.deps.clock, FIRST_PROBE_MS))
      for (const gateway of opened) {
        const probe = new NameProbe({ ...this.deps, tools, network, gateway, idleMs })
        probes.set(gateway, probe)
        probe.monitor.suspect()
      }
      opened.clear()
    }
  }

  /** Answers the query of a probe, which is neither counted nor forwarded. */
  #answerProbe(networkId: string, message: Uint8Array, reply: (message: Uint8Array) => void): void {
    const parsed = parseQuery(message)
    const network = this.deps.clusterState.networks.get(networkId)
    if (!network || !("query" in parsed)) return
    reply(
      answerIfKnown(this.#names, { networks: [network] }, parsed.query, "udp") ??
        replyTo(parsed.query, "udp", RCODE.nameError),
    )
  }

  /** Passes on the verdict of the workload's egress rules: at once, unless a rule may be about to allow the name. */
  #judge(lookup: Lookup, onVerdict: (verdict: ReturnType<EgressLookups["judge"]>) => void): void {
    const { egressLookups } = this.deps
    const judge = () => onVerdict(egressLookups.judge(lookup))
    const decided = egressLookups.whenDecided(lookup)
    if (decided) void decided.then(judge)
    else judge()
  }

  /** Asks the host's resolvers, unless the workload's egress rules refuse the name. Calls `reply` once. */
  #forward(lookup: Lookup, reply: (bytes: Uint8Array) => void): void {
    const { egressLookups } = this.deps
    const send = (bytes: Uint8Array, isForwarded: boolean) => {
      this.#counts.countAnswer(lookup.transport, bytes, isForwarded)
      reply(bytes)
    }
    this.#judge(lookup, (verdict) => {
      if ("reply" in verdict) return send(verdict.reply, false)
      this.#askResolvers({ ...lookup, query: verdict.forward }, (response) =>
        send(egressLookups.admit(lookup, response), true),
      )
    })
  }

  #askResolvers({ endpointIds, query, transport }: Lookup, reply: (response: Uint8Array) => void): void {
    const { clusterState, outsideNames } = this.deps
    const [id = ""] = endpointIds
    const domain = labelsOf(query).slice(-2).join(".")
    const network = clusterState.networks.get(clusterState.endpoints.get(id)?.networkId ?? "")
    const tenant = network?.tenant === DEFAULT_TENANT ? undefined : network?.tenant
    this.#forwarder.forward(query, { id, network }, transport, reply, (server, outcome) =>
      outsideNames?.add(server, { domain, tenant, outcome }),
    )
  }

  /** Sends a record's answer, or asks a zone's servers. For closed egress, a zone's names are outside names. */
  #sendOwn(
    own: OwnAnswer,
    client: DnsClient,
    lookup: Omit<ZoneQuery, "zone">,
    reply: (bytes: Uint8Array) => void,
  ): void {
    const { egressLookups, zones } = this.deps
    const send = (bytes: Uint8Array) => {
      this.#counts.countAnswer(lookup.transport, bytes, false)
      reply(bytes)
    }
    if ("message" in own) return send(own.hasFixedAddress ? egressLookups.admit(lookup, own.message) : own.message)
    const sources: NameSources = {
      zones,
      resolve: (query) => answerQuestion(this.#context, client, query, lookup.transport),
      askResolvers: (query, onResponse) => this.#askResolvers({ ...lookup, query }, onResponse),
    }
    this.#judge(lookup, (verdict) => {
      if ("reply" in verdict) return send(verdict.reply)
      askZone(sources, { ...lookup, ...own, query: verdict.forward }, (response) =>
        send(egressLookups.admit(lookup, response)),
      )
    })
  }

  #answerFor(networkId: string, gateway: string): AnswerQuery {
    return async (address, message, transport, reply) => {
      if (this.catchingUp) await this.catchingUp
      const parsed = this.#held.size > 0 && parseQuery(message)
      if (parsed && "query" in parsed) await this.released(parsed.query.name)
      const served = this.#served.get(networkId)
      if (!served) return
      if (served.probes.get(gateway)?.recognises(message)) return this.#answerProbe(networkId, message, reply)
      const outcome = answerMessage(this.#context, networkId, address, message, transport)
      if ("forward" in outcome)
        return this.#forward({ endpointIds: [outcome.endpointId], query: outcome.forward, transport }, reply)
      if ("own" in outcome) {
        const { own, client, query } = outcome
        return this.#sendOwn(own, client, { endpointIds: [client.endpointId!], query, transport }, reply)
      }
      if (outcome.reply === null) return this.#counts.countDropped(transport)
      if (outcome.asked) this.missed.note(...outcome.asked, outcome.reply)
      this.#counts.countAnswer(transport, outcome.reply, false)
      reply(outcome.reply)
    }
  }
}
