/**
 * DNS for this node's workloads. Each network with an endpoint here has a listener on its gateway addresses, in its
 * hidden namespace. Answers come from the catalog, which already has a change when the kernel is updated.
 */
import { Timer, waitAtMost } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { gauge, type Measure } from "../../base/measures.ts"
import { answerIfKnown, answerMessage, type DnsTransport } from "../../dns/answer.ts"
import type { Query } from "../../dns/message.ts"
import { DnsMetrics } from "../../dns/metrics.ts"
import { Forwarder, type Upstreams } from "../../dns/forwarder.ts"
import { SearchListQueries } from "../../dns/resolv-conf.ts"
import { WorkloadNames } from "../../dns/workload-names.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import type { Problem } from "../../model/node.ts"
import type { AgentContext } from "../components.ts"
import type { AnswerQuery, OpenDnsListener } from "./dns-listener.ts"
import { gatewaysOf } from "../../model/network.ts"
import { problemOfTenant } from "../../model/tenant.ts"

const LISTEN_RETRY_MS = 200
/** After a start, queries wait this long for the cluster's catalog: the cached one may lack the newest names. */
const CATCH_UP_MAX_MS = 2_000
/** Failures that last this long are reported: duplicate address detection keeps an IPv6 address unusable for 1 to 2 s. */
export const REPORT_FAILURE_AFTER_MS = 3_000

export interface NameServersOptions extends Pick<AgentContext, "nodeId" | "catalog" | "clock" | "random" | "log"> {
  kernel: Pick<Kernel, "identify">
  /** Left out: the health of members is that of the catalog. */
  serviceTracker?: AgentContext["serviceTracker"]
  /** Ids of the networks that are in this node's kernel. */
  localNetworks: () => Iterable<string>
  /** Null: DNS is disabled. */
  listen: OpenDnsListener | null
  upstreams: Upstreams
  /** Resolves when the catalog has caught up with the cluster. Left out: it has. */
  synced?: Promise<void>
}

interface ListenFailure {
  /** On the monotonic clock. */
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
}

export class NameServers {
  readonly #o: NameServersOptions
  readonly #names: WorkloadNames
  readonly #search: SearchListQueries
  readonly #forwarder: Forwarder
  readonly #served = new Map<string, ServedNetwork>()
  /** Failures to listen, by network. They are reported only after REPORT_FAILURE_AFTER_MS. */
  readonly #failures = new Map<string, ListenFailure>()
  readonly #counts = new DnsMetrics()
  readonly #retry: Timer
  /** Await it before `answerIfKnown`. */
  catchingUp: Promise<void> | null = null

  constructor(options: NameServersOptions) {
    this.#o = options
    this.#retry = new Timer(options.clock, () => this.#listenAgain())
    this.#names = new WorkloadNames(options.catalog, options.nodeId, options.clock, options.serviceTracker)
    this.#search = new SearchListQueries(options.clock, () => options.upstreams.searchDomains())
    this.#forwarder = new Forwarder(options)
    if (options.synced && options.listen)
      this.catchingUp = waitAtMost(options.clock, CATCH_UP_MAX_MS, options.synced).then(() => {
        this.catchingUp = null
      })
  }

  /** Networks without DNS. */
  problems(): Problem[] {
    const now = this.#o.clock.monotonic()
    return [...this.#failures].flatMap(([id, { since, address, why }]) => {
      if (now - since < REPORT_FAILURE_AFTER_MS) return []
      const { name = id, tenant } = this.#o.catalog.networks.get(id) ?? {}
      const message = `network ${name}: no DNS for its workloads on this node: cannot listen on ${address}: ${why}`
      const hint = "ovl retries automatically; the daemon's log has details"
      return problemOfTenant({ code: "names_not_served", message, hint, level: "error" }, tenant)
    })
  }

  measures(): Measure[] {
    return [
      ...this.#counts.measures(),
      gauge("ovl_dns_networks", "Networks with a DNS listener on this node", this.#served.size),
    ]
  }

  /** Null unless the query is for a workload on one of these networks. `exactName` is looked up instead of the query's. */
  answerIfKnown(
    networkIds: readonly string[],
    query: Query,
    transport: DnsTransport,
    exactName?: string,
  ): Uint8Array | null {
    const networks = networkIds.flatMap((id) => this.#o.catalog.networks.get(id) ?? [])
    const reply = answerIfKnown(this.#names, networks, query, transport, exactName)
    if (reply) this.#counts.countAnswer(transport, reply, false)
    return reply
  }

  /** Call after the kernel has followed the batch. */
  applyBatch(batch: ChangeBatch): void {
    this.#names.applyBatch(batch)
    this.networksChanged()
  }

  /** Call when networks may have been added to the kernel or removed from it. */
  networksChanged(): void {
    if (this.#retry.isClosed) return
    const local = new Set(this.#o.localNetworks())
    for (const id of this.#served.keys()) if (!local.has(id)) this.#stop(id)
    for (const id of local) if (!this.#served.has(id)) this.#serve(id)
  }

  /** As `networksChanged`; also reopens listeners whose hidden namespace was replaced. */
  check(): void {
    for (const [id, { namespace }] of this.#served) if (this.#identify(id) !== namespace) this.#stop(id)
    this.networksChanged()
  }

  close(): void {
    this.#retry.close()
    this.#forwarder.close()
    for (const id of [...this.#served.keys()]) this.#stop(id)
  }

  #serve(networkId: string): void {
    const network = this.#o.catalog.networks.get(networkId)
    const namespace = this.#identify(networkId)
    // The data plane creates the namespace and then calls this again.
    if (!network || namespace === null || this.#o.listen === null) return
    const served: ServedNetwork = { namespace, listeners: new Map() }
    this.#served.set(networkId, served)
    this.#names.serveNetwork(networkId)
    for (const gateway of gatewaysOf(network)) void this.#listen(networkId, served, gateway)
  }

  #identify(networkId: string): string | null {
    try {
      return this.#o.kernel.identify(hiddenNamespace(networkId))
    } catch (error) {
      this.#o.log.warn("cannot identify the network's namespace", {
        network: networkId,
        why: asOvlError(error).message,
      })
      return null
    }
  }

  #stop(networkId: string): void {
    for (const listener of this.#served.get(networkId)?.listeners.values() ?? []) listener.close()
    this.#served.delete(networkId)
    this.#names.forgetNetwork(networkId)
    this.#failures.delete(networkId)
  }

  async #listen(networkId: string, served: ServedNetwork, address: string): Promise<void> {
    const { listen, clock, log } = this.#o
    // A listener that is closed while it opens is closed as soon as it is open.
    let needed = true
    const giveUp = () => {
      needed = false
    }
    served.listeners.set(address, { close: giveUp })
    try {
      const netns = hiddenNamespace(networkId)
      const gateways = gatewaysOf(this.#o.catalog.networks.get(networkId) ?? { subnets: [] })
      const listener = await listen!({ netns, address, gateways, answer: this.#answerFor(networkId), clock })
      if (!needed) return listener.close()
      served.listeners.set(address, listener)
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

  /** The gateway address may not exist yet, or be unusable during IPv6 duplicate address detection. */
  #listenAgain(): void {
    for (const [id, served] of this.#served)
      for (const gateway of gatewaysOf(this.#o.catalog.networks.get(id) ?? { subnets: [] }))
        if (!served.listeners.has(gateway)) void this.#listen(id, served, gateway)
  }

  #answerFor(networkId: string): AnswerQuery {
    return async (address, message, transport, reply) => {
      if (this.catchingUp) await this.catchingUp
      if (!this.#served.has(networkId)) return
      const counted = (bytes: Uint8Array) => {
        this.#counts.countAnswer(transport, bytes, "forward" in outcome)
        reply(bytes)
      }
      const outcome = answerMessage(
        { names: this.#names, search: this.#search },
        networkId,
        address,
        message,
        transport,
      )
      if ("forward" in outcome) this.#forwarder.forward(outcome.forward, `${networkId}/${address}`, transport, counted)
      else if (outcome.reply !== null) counted(outcome.reply)
      else this.#counts.countDropped(transport)
    }
  }
}
