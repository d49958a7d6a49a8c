/**
 * Observes that the DNS listener on one gateway address answers a query for the name of a workload. The query is sent
 * inside the network's namespace, where no user sees it. While another program has a table there, which may treat the
 * packets of workloads differently, it is sent from workloads instead. Programs of `ovl run` must find the name too.
 */
import { messageOf } from "../../base/errors.ts"
import { RCODE, responseCode, TYPE, queryFor, writeUpstreamQuery } from "../../dns/message.ts"
import { isShortage } from "../../linux/errno.ts"
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import { kindOf } from "../../model/endpoints/endpoint-kind.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { BRIDGE_NAME, hiddenNamespace, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import type { AgentContext } from "../components.ts"
import type { CauseSearch } from "../observations/cause-search.ts"
import { inconclusive, Monitor, type ProbeResult } from "../observations/monitor.ts"
import { awaitAnswer } from "../observations/probe-timeout.ts"
import type { askResolver } from "./host-resolvers.ts"
import { DNS_PORT } from "../../model/dns/queries.ts"
import { workloadOf } from "../../model/workloads/workload-name.ts"

export const ANSWER_TIMEOUT_MS = 700
/** The most workloads from which a query is sent. One answer is enough, since a workload's own firewall may drop it. */
const SENDERS_MAX = 3
/** A listener that gets this many queries during a probe is flooded, so that its socket may have dropped the probe. */
const FLOOD_MIN_QUERIES = 100
/** The kinds of endpoint whose namespace has the endpoint's address. */
const SENDER_KINDS: readonly string[] = ["workload", "namespace", "container", "followed"]

const OTHER_SOURCE: FoundCause = {
  text: "the workload's /etc/nsswitch.conf does not lead the C library to DNS",
  hint: "in the workload, change the line `hosts` of /etc/nsswitch.conf to `hosts: files dns`",
}

/** What the probes need of the real kernel. */
export interface NameProbeTools {
  ask: typeof askResolver
  /** Whether a network's namespace has an nf_tables table of another program. */
  hasForeignTable: (netns: NamespacePath) => boolean
  /** Whether the C library in a workload finds a name. Resolves to null unless the workload has a running command. */
  programsFind: (workload: { name: string; tenant?: string }, name: string) => Promise<boolean | null>
  causes: CauseSearch
}

export interface NameProbeOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "random"> {
  tools: NameProbeTools
  network: NetworkRecord
  gateway: string
  idleMs: number
}

interface Sender {
  netns: NamespacePath
  address: string
}

export class NameProbe {
  readonly monitor: Monitor
  /** The message of the probe in progress. */
  #message: Uint8Array | null = null
  #otherQueries = 0
  /** The workload whose programs did not find the name in the last probe. */
  #bypassing: EndpointRecord | null = null

  constructor(private readonly options: NameProbeOptions) {
    const { clock, network, gateway, idleMs } = options
    this.monitor = new Monitor({
      clock,
      subject: namesSubject(network, gateway),
      idleMs,
      probe: () => this.#probe(),
      findCause: () => this.#findCause(),
    })
  }

  /** Call with each message that the listener receives. Returns whether it is the query of this probe. */
  recognises(message: Uint8Array): boolean {
    if (this.#message === null) return false
    if (Buffer.compare(this.#message, message) === 0) return true
    this.#otherQueries++
    return false
  }

  async #probe(): Promise<ProbeResult> {
    const { tools, network, gateway, random } = this.options
    const [high = 0, low = 0] = random.bytes(2)
    const name = this.#localEndpoints().next().value?.workload
    const query = name && queryFor(name, familyOf(gateway) === 4 ? TYPE.A : TYPE.AAAA)
    if (!query) return { state: "not_observed", detail: "no workload of the network is on this node" }
    const id = (high << 8) | low
    const netns = hiddenNamespace(network.id)
    const workloads = tools.hasForeignTable(netns) ? this.#workloads() : []
    const message = writeUpstreamQuery(query, id)
    this.#otherQueries = 0
    this.#message = message
    const senders = workloads.length > 0 ? workloads : [{ netns, address: gateway }]
    const { rcode, sendErrors } = await this.#ask(senders, message, (answer) => responseCode(query, id, answer))
    this.#message = null
    const what = `a query for a workload's name${workloads.length > 0 ? ", sent from a workload," : ""}`
    this.#bypassing = rcode === RCODE.ok ? await this.#bypassingWorkload(name) : null
    if (this.#bypassing)
      return {
        state: "failing",
        detail: `programs in ${this.#bypassing.workload} do not find a name that ${gateway} answers`,
      }
    if (rcode === RCODE.ok) return { state: "working", detail: `${what} was answered` }
    if (rcode !== undefined) return inconclusive("the queried workload has no name at present")
    // A workload that cannot send has a fault of its own, whereas the network's namespace is the listener's too.
    const excuses = sendErrors.filter((error) => workloads.length > 0 || isShortage(error))
    if (excuses.length === senders.length)
      return { state: "not_observed", detail: `the probe could not be sent: ${messageOf(excuses[0])}` }
    if (this.#otherQueries >= FLOOD_MIN_QUERIES) return inconclusive("a flood of queries may have displaced the probe")
    return { state: "failing", detail: `${what} gets no answer from ${gateway}` }
  }

  /** Returns a workload whose programs do not find the name, unless the programs of another one find it. */
  async #bypassingWorkload(name: string): Promise<EndpointRecord | null> {
    const { tools } = this.options
    const failed: EndpointRecord[] = []
    for (const endpoint of this.#localEndpoints().filter((each) => kindOf(each) === "workload")) {
      const isFound = await tools.programsFind(workloadOf(endpoint), name)
      if (isFound) return null
      if (isFound === false) failed.push(endpoint)
      if (failed.length >= SENDERS_MAX) break
    }
    return failed[0] ?? null
  }

  /** Sends the message from each sender. `rcode` is the RCODE of the first answer, or undefined without one. */
  async #ask(senders: readonly Sender[], message: Uint8Array, rcodeOf: (answer: Uint8Array) => number | null) {
    const { tools, gateway, clock } = this.options
    const { promise, resolve } = Promise.withResolvers<number>()
    const sendErrors: unknown[] = []
    const onAnswer = (answer: Uint8Array | null, sendError?: unknown) => {
      if (sendError !== undefined) sendErrors.push(sendError)
      const rcode = answer && rcodeOf(answer)
      if (rcode !== null) resolve(rcode)
    }
    const cancels = senders.map((from) =>
      tools.ask({ hostname: gateway, port: DNS_PORT, from }, message, "udp", onAnswer),
    )
    const rcode = await awaitAnswer(clock, ANSWER_TIMEOUT_MS, promise)
    for (const cancel of cancels) cancel()
    return { rcode, sendErrors }
  }

  *#localEndpoints(): Generator<EndpointRecord, undefined> {
    const { clusterState, nodeId, network } = this.options
    for (const endpoint of clusterState.endpointsOfNode(nodeId)) if (endpoint.networkId === network.id) yield endpoint
  }

  /** Returns some workloads of this node that have an address in the gateway's subnet. */
  #workloads(): Sender[] {
    const { network, gateway } = this.options
    const senders = this.#localEndpoints().flatMap((endpoint) => {
      const { netns } = endpoint
      const address = addressesOf(endpoint).find((each) => subnetOfAddress(network.subnets, each)?.gateway === gateway)
      return netns && address && SENDER_KINDS.includes(kindOf(endpoint)) ? [{ netns, address: bareIp(address) }] : []
    })
    return senders.take(SENDERS_MAX).toArray()
  }

  async #findCause(): Promise<FoundCause | null> {
    if (this.#bypassing) return OTHER_SOURCE
    const { tools, network, gateway } = this.options
    const netns = hiddenNamespace(network.id)
    const [workload] = this.#workloads()
    const client = workload?.address ?? gateway
    return tools.causes.find(
      [
        { protocol: "udp", netns, from: client, to: gateway, port: DNS_PORT, arrivesAt: workload ? BRIDGE_NAME : "lo" },
        { protocol: "udp", netns, from: gateway, to: client, sourcePort: DNS_PORT, isReply: true },
      ],
      () => this.#probe(),
    )
  }
}

/** Returns what an observation of one gateway of a network is about. */
export function namesSubject({ name, tenant }: Pick<NetworkRecord, "name" | "tenant">, gateway: string) {
  return { function: "names", subject: `${name} at ${gateway}`, tenant: tenantOf({ tenant }) } as const
}
