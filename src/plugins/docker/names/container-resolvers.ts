/**
 * Resolves the names of other hosts' containers. A listener in each container searches the container's networks in
 * Docker's order. It answers if the first network with the name is an ovl network, and passes every other query
 * unchanged to Docker's resolver, so `--dns` and other networks work as without ovl. `OutsideQueries` has the
 * exception for closed and recorded egress.
 *
 * The listener stands before Docker's resolver, not behind it. That resolver forwards nothing on internal networks, and
 * since Docker 28 it forwards from the host's namespace, where the container cannot be identified
 * (libnetwork/resolver.go).
 */
import { RULES_APPLY_WITHIN_MS } from "../../../agent/cluster-state/pending-rules.ts"
import { waitAtMost } from "../../../base/clock.ts"
import { tryOr } from "../../../base/errors.ts"
import { addressRecord, asksAboutDomain, replyTo } from "../../../dns/answer.ts"
import { lastAddress, type Query, RCODE, TYPE } from "../../../dns/message.ts"
import { hasAnswer } from "../../../dns/response.ts"
import { systemClock } from "../../../linux/runtime/system-clock.ts"
import { subnetOfAddress } from "../../../model/addresses/network-subnets.ts"
import { isUnidentified } from "../../../model/endpoints/endpoint-kind.ts"
import { type Asker, endpointsCalled, projectHasName } from "../../../model/endpoints/name-choice.ts"
import type { Observation } from "../../../model/nodes/observation.ts"
import { ContainerListeners, type ContainerQuery, LISTENER_HINT } from "../../containers/names/container-listeners.ts"
import { mirroredNetwork, type PluginContext } from "../host.ts"
import { LocalContainers } from "./local-containers.ts"
import { type Attachment, inLookupOrder, lookups } from "./lookup-order.ts"
import { DockerHolders } from "./docker-holders.ts"
import { type Client, OutsideQueries } from "./outside-queries.ts"
import { DOCKER_RESOLVER } from "../../containers/names/dns-tables.ts"
import { recordsEgress } from "../../../model/networks/network.ts"
import { newProblem, type Problem } from "../../../model/problem.ts"
import { nameInDocker } from "../../../model/networks/long-names.ts"
import type { ContainerFinding } from "../../../dns/explain.ts"
import type { AskNetworks } from "../../../agent/dns/name-servers.ts"
import type { Named } from "../../../dns/workload-names.ts"
import type { ExplainTask, NameTarget } from "../../../model/dns/explanation.ts"
import { foldName } from "../../../model/names.ts"

/** The first queries of a container wait this long for Docker's API to show it. */
const DESCRIBED_WITHIN_MS = 2_000
const DESCRIBED_POLL_MS = 5
/** How long to wait for Docker's resolver to answer for its own containers, which it does at once. */
const OWN_ANSWER_WITHIN_MS = 250

interface Sandbox {
  /** Docker's ids of the container's ovl networks. */
  dockerNetworks: string[]
  endpointIds: string[]
  /** Until when queries wait for Docker's API to show the container, on the monotonic clock. */
  describedBy: number
  waiting: Promise<void> | null
  /** The ids of the container's endpoints on closed networks for which no query has waited yet. */
  joinedClosed: string[]
  rulesApply: Promise<unknown> | null
  /** The links that the container's replicas have had. They are kept while a replica is replaced. */
  replicaLinks: Map<string, string>
}

/** Makes the results of a search: an answer to a query, or what `ovl name resolve` explains. */
interface Results<T> {
  ask: AskNetworks<T>
  /** Makes a result of what the search has found without the cluster's names. */
  give: (finding: ContainerFinding) => T | null
}

export class ContainerResolvers {
  readonly containers: LocalContainers
  readonly outside: OutsideQueries
  readonly holders: DockerHolders
  readonly #c: PluginContext
  readonly #listeners: ContainerListeners
  /** The containers on ovl's networks, by the path of their namespace. */
  #sandboxes = new Map<string, Sandbox>()

  constructor(context: PluginContext) {
    this.#c = context
    this.containers = new LocalContainers(context.api, context.containerLabels.origins, context.log)
    this.holders = new DockerHolders(context)
    this.outside = new OutsideQueries(context, this.containers)
    context.names.findInContainer = (task, ask) => this.#findFor(task, ask)
    this.#listeners = new ContainerListeners({
      dnsRedirects: context.dnsRedirects,
      isReady: () => context.node.clusterState.revision > 0,
      resolve: (asked) => this.#resolve(asked),
      networkOf: (netns) => this.#clientIn(netns).networks[0],
      isGuarded: (netns) => this.#isClosed(netns),
    })
  }

  /**
   * Opens and closes the DNS listeners in containers after containers have joined or left ovl's networks. `running` is
   * true if new containers among them have already run without a listener.
   */
  update({ running } = { running: false }): void {
    const { bindings, networks } = this.#c.state
    const joined = bindings.values().filter(({ sandbox, dockerNetwork }) => sandbox && networks.has(dockerNetwork))
    const sandboxes = new Map<string, Sandbox>()
    for (const [path, own] of Map.groupBy(joined, ({ sandbox }) => sandbox!)) {
      const known = this.#sandboxes.get(path) ?? newSandbox()
      sandboxes.set(path, {
        ...known,
        dockerNetworks: own.map(({ dockerNetwork }) => dockerNetwork),
        endpointIds: own.map(({ id }) => id),
      })
    }
    this.#sandboxes = sandboxes
    this.#listeners.update(new Map(sandboxes.keys().map((path) => [path, [DOCKER_RESOLVER]])), running)
    this.updateGuards()
  }

  /** Keeps the containers with closed egress, and no others, from Docker's resolver. */
  updateGuards(): void {
    this.#listeners.updateGuards()
  }

  /**
   * Makes the next DNS answers of a container that has joined a closed network wait until the rules apply to it, which
   * also delays its first packet. Rules select the container only once its aliases and labels are stored, which Docker
   * shows after its command has started. Call after `update`.
   */
  joinedClosedNetwork(netns: string, endpointId: string): void {
    this.#sandboxes.get(netns)?.joinedClosed.push(endpointId)
  }

  /** Returns the ids of a container's ovl networks, in the order in which Docker ranks them. */
  networkOrder(netns: string): string[] {
    const sandbox = this.#sandboxes.get(netns)
    const attachments = sandbox ? this.#attachmentsOf(netns, sandbox) : []
    return attachments.flatMap(({ dockerNetwork }) => this.#c.state.networks.get(dockerNetwork) ?? [])
  }

  observations(): Observation[] {
    return this.#listeners.observations("containers of Docker")
  }

  problems(): Problem[] {
    const failures = this.#listeners.failures()
    const others = [...this.#listeners.guardFailures().map(resolverOpen), ...this.holders.problems(this.containers)]
    if (failures.length === 0) return others
    const message = `${failures.length} of Docker's containers cannot resolve names of other hosts: ${failures[0]}`
    return [...others, newProblem("docker_names_failed", { message, hint: LISTENER_HINT })]
  }

  close(): void {
    this.#listeners.close()
  }

  async #resolve(asked: ContainerQuery): Promise<Uint8Array | null> {
    const { netns, query } = asked
    const answer =
      (await this.#ownAnswer(asked)) ??
      (this.#isBlocked(netns) ? null : await this.outside.answer(asked, this.#clientIn(netns)))
    if (query) this.#c.names.missed.note(this.#sandboxes.get(netns)?.endpointIds[0] ?? "", query, answer)
    return answer
  }

  /** Returns ovl's answer to a query, or null if the query is to be passed to Docker's resolver. */
  async #ownAnswer(asked: ContainerQuery): Promise<Uint8Array | null> {
    const { netns, query } = asked
    const sandbox = this.#sandboxes.get(netns)
    if (!sandbox || !query) return null
    if (sandbox.joinedClosed.length > 0) sandbox.rulesApply = this.#awaitRules(sandbox.joinedClosed.splice(0))
    await this.#c.names.catchingUp
    if (!this.#described(netns)) {
      sandbox.waiting ??= this.#awaitDescription(netns, sandbox)
      await sandbox.waiting
    }
    await sandbox.rulesApply
    const described = this.#described(netns)
    const search = () => this.#answer(query, asked, this.#askerIn(netns, sandbox), this.#attachmentsOf(netns, sandbox))
    let answer = search()
    // The container that has to answer may have started a moment ago.
    if (described && answer && query.type === TYPE.A && !hasAnswer(answer) && (await this.#awaitRecords()))
      answer = search()
    if (described || !answer || query.labels > 1 || this.#isClosed(netns)) return answer
    return (await this.#answerOfOtherNetwork(asked, sandbox)) ?? answer
  }

  #askerIn(netns: string, { endpointIds, dockerNetworks }: Sandbox): Asker {
    const { node } = this.#c
    const endpoint = node.clusterState.endpoints.get(endpointIds[0] ?? "")
    if (endpoint && !isUnidentified(endpoint)) return endpoint
    const container = this.containers.inSandbox(netns)
    if (!container) return { nodeId: node.id, isUnknown: true }
    return this.holders.askerOf(container, mirroredNetwork(this.#c, dockerNetworks[0] ?? ""))
  }

  /** Waits a limited time until the starting containers have their names. Resolves with false if none is starting. */
  async #awaitRecords(): Promise<boolean> {
    const { node, state } = this.#c
    const isStarting = (id: string) => node.clusterState.endpoints.get(id)?.owner?.id === ""
    const starting = [...state.bindings.values()].filter(({ id }) => isStarting(id))
    const deadline = performance.now() + DESCRIBED_WITHIN_MS
    while (starting.some(({ id }) => isStarting(id)) && performance.now() < deadline) await Bun.sleep(DESCRIBED_POLL_MS)
    return starting.length > 0
  }

  /** Returns a container's attachments. If its Compose files are unknown, it gets the links that its replicas have. */
  #attachmentsOf(netns: string, sandbox: Sandbox): readonly Attachment[] {
    const attachments = this.#withJoined(this.#described(netns) ?? [], sandbox, netns)
    if (!this.containers.lacksComposeFiles(netns)) return attachments
    const { replicaLinks } = sandbox
    const { project, identity } = this.#askerIn(netns, sandbox)
    const service = foldName(identity?.service ?? "")
    for (const other of endpointsCalled(this.#c.node.clusterState, service, this.#clientIn(netns).networks))
      if (other.project === project && other.identity?.service === identity?.service)
        for (const [alias, name] of other.identity?.links ?? []) replicaLinks.set(alias, name)
    return attachments.map((each) =>
      replicaLinks.size > 0 && mirroredNetwork(this.#c, each.dockerNetwork)
        ? { ...each, links: new Map([...replicaLinks, ...each.links]) }
        : each,
    )
  }

  #described(netns: string): readonly Attachment[] | undefined {
    return this.containers.isLoaded ? this.containers.attachmentsOf(netns) : undefined
  }

  async #awaitDescription(netns: string, { describedBy }: Sandbox): Promise<void> {
    // Without Docker's resolver the answers depend on the description, so a slow start must not use up the wait.
    const isNeeded = this.#clientIn(netns).networks.some(recordsEgress)
    const deadline = isNeeded ? performance.now() + RULES_APPLY_WITHIN_MS : describedBy
    while (!this.#described(netns) && performance.now() < deadline) await Bun.sleep(DESCRIBED_POLL_MS)
  }

  /**
   * Waits a limited time until the endpoints' names, and the rules and services of their labels, are stored, and the
   * nodes have applied them. Never rejects.
   */
  async #awaitRules(endpointIds: readonly string[]): Promise<void> {
    const { node, endpoints, contact, pendingRules } = this.#c
    const deadline = performance.now() + RULES_APPLY_WITHIN_MS
    await pendingRules.wait(endpointIds)
    const stored = endpointIds.flatMap((id) => node.clusterState.endpoints.get(id) ?? [])
    if (stored.length === 0 || !contact.isUp || pendingRules.has(endpointIds)) return
    const programmed = endpoints.allocator.records.awaitOtherNodes(stored, node.clusterState.revision)
    await waitAtMost(
      systemClock,
      Math.max(0, deadline - performance.now()),
      Promise.all([programmed, this.#c.dataplane.settled()]),
    )
  }

  /**
   * Returns the container's attachments, with the ovl networks that Docker's API does not show yet, and without the ovl
   * networks that the container has left.
   */
  #withJoined(described: readonly Attachment[], { dockerNetworks }: Sandbox, netns: string): readonly Attachment[] {
    const isOvl = (id: string) => this.#c.state.networks.has(id)
    const current = described.filter(({ dockerNetwork: id }) => !isOvl(id) || dockerNetworks.includes(id))
    const added = dockerNetworks.flatMap((dockerNetwork) => {
      const record = mirroredNetwork(this.#c, dockerNetwork)
      if (!record || current.some((each) => each.dockerNetwork === dockerNetwork)) return []
      const { internal, subnets } = record
      // Docker moves the interface into a running container only after Join. Until then, a connection to an address of
      // the new network would take the source address of another network, and hang.
      if (described.length > 0 && !subnets.some(({ gateway }) => gateway && this.#isOnLink(netns, gateway))) return []
      const gateways = new Set(subnets.map(({ subnet }) => subnet.includes(":"))).size
      return { dockerNetwork, network: nameInDocker(record), internal, gateways, priority: 0, links: new Map() }
    })
    return added.length === 0 ? current : inLookupOrder([...current, ...added])
  }

  #answer(query: Query, { transport }: ContainerQuery, asker: Asker, attachments: readonly Attachment[]) {
    const asked = query.name ?? ""
    const isAboutDomain = asksAboutDomain(query)
    if (isAboutDomain && attachments.some(({ links }) => links.has(asked))) return null
    return this.#search(asked, asker, attachments, {
      ask: (on, name, isExact) => {
        const shortened = isExact || name === asked ? query : { ...query, name }
        return this.#c.names.answerIfKnown(on, shortened, transport, isExact ? name : undefined)
      },
      give: ({ neighbours = [] }) => {
        const records = neighbours.flatMap(({ address }) => addressRecord(address, query.type))
        return isAboutDomain ? null : replyTo(query, transport, RCODE.ok, records)
      },
    })
  }

  /** Searches as for a query of the task's container. Returns undefined if the endpoint is in none of Docker's. */
  #findFor({ endpointId, name, networkId }: ExplainTask, ask: AskNetworks<Named>): ContainerFinding | undefined {
    const found = this.#sandboxes.entries().find(([, { endpointIds }]) => endpointIds.includes(endpointId))
    if (!found) return undefined
    const [netns, sandbox] = found
    const attachments = this.#attachmentsOf(netns, sandbox).filter(
      ({ dockerNetwork }) => networkId === undefined || mirroredNetwork(this.#c, dockerNetwork)?.id === networkId,
    )
    const finding = this.#search<ContainerFinding>(name, this.#askerIn(netns, sandbox), attachments, {
      ask: (...question) => {
        const named = ask(...question)
        return named && { named }
      },
      give: (each) => each,
    })
    const neighbours = lookups(name, attachments)
      .map(([attachment, each]) => this.#neighboursOn(attachment, each))
      .find(({ length }) => length > 0)
    return { ...(finding ?? { neighbours }), link: attachments.flatMap(({ links }) => links.get(name) ?? [])[0] }
  }

  /** Searches a container's networks in Docker's order. Returns null if Docker's resolver is to answer. */
  #search<T>(asked: string, asker: Asker, attachments: readonly Attachment[], { ask, give }: Results<T>): T | null {
    const { state } = this.#c
    const on = (some: readonly Attachment[]) => ({
      networkIds: some.flatMap((each) => state.networks.get(each.dockerNetwork) ?? []),
      asker,
    })
    const preferred = this.#preferProject(asked, asker, attachments)
    for (const [attachment, name] of lookups(asked, preferred)) {
      const answer = ask(on([attachment]), name, true)
      if (answer) return answer
      const { dockerNetwork } = attachment
      const isLocal = this.containers.has(dockerNetwork, name)
      if ((isLocal || asker.isUnknown) && this.#c.nameHolders.isWithheld(name, state.networks.get(dockerNetwork)))
        return give({ named: { name, reason: "holder" } })
      // Docker's resolver would take the first network with the name, which may be another project's.
      if (isLocal) return preferred === attachments ? null : give({ neighbours: this.#neighboursOn(attachment, name) })
    }
    // The project's own container is stopped, and the other networks must not answer in its place.
    if (preferred !== attachments) return give({ named: { name: asked, reason: "projectStopped" } })
    // This search serves reverse look-ups, and names that use the cluster's name of a network instead of Docker's.
    let answer = ask(on(attachments), asked, false)
    // Names such as `all.<service>` yield to all others, and may end with Docker's name of a network too.
    for (const [attachment, name] of lookups(asked, attachments))
      if (name !== asked) answer ??= ask(on([attachment]), name, false)
    return answer
  }

  #neighboursOn({ dockerNetwork, network }: Attachment, name: string): NameTarget[] {
    return this.containers.addressesOf(dockerNetwork, name).map((address) => ({ address, network }))
  }

  /**
   * Returns the networks to search for a name. If the asker's Compose project has the name on some of them, and ovl has
   * it on another, only the former count. A stopped container of the project counts only if no running one has the name.
   */
  #preferProject(name: string, asker: Asker, attachments: readonly Attachment[]): readonly Attachment[] {
    const { project } = asker
    if (attachments.length < 2 || !name || !project || attachments.some(({ links }) => links.has(name)))
      return attachments
    const { clusterState } = this.#c.node
    const runsOn = ({ dockerNetwork }: Attachment) => {
      const network = mirroredNetwork(this.#c, dockerNetwork)
      return network
        ? endpointsCalled(clusterState, name, [network]).some((each) => each.project === project)
        : this.containers.runsInProject(dockerNetwork, project, name)
    }
    const hasRunOn = ({ dockerNetwork }: Attachment) => {
      const network = mirroredNetwork(this.#c, dockerNetwork)
      return network
        ? projectHasName(clusterState, name, [network], project) ||
            this.#c.names.projects.isLost(name, [network], asker)
        : this.containers.projectHasName(dockerNetwork, project, name)
    }
    const own = attachments.filter(attachments.some(runsOn) ? runsOn : hasRunOn)
    const isRival = (each: Attachment) => {
      const network = !own.includes(each) && mirroredNetwork(this.#c, each.dockerNetwork)
      if (!network) return !own.includes(each) && this.containers.has(each.dockerNetwork, name)
      const service = clusterState.serviceNamed(network.id, name)
      return service !== undefined || endpointsCalled(clusterState, name, [network]).length > 0
    }
    return own.length > 0 && attachments.some(isRival) ? own : attachments
  }

  /**
   * Returns the answer of Docker's resolver if the name is on a network of another driver. Docker's API does not answer
   * while the engine starts the containers of a boot, so the container's other networks are unknown. A name on such a
   * network wins, because the same name in the cluster may be another project's.
   */
  async #answerOfOtherNetwork(asked: ContainerQuery, { dockerNetworks }: Sandbox): Promise<Uint8Array | null> {
    const answer = await asked.forward(DOCKER_RESOLVER, { timeoutMs: OWN_ANSWER_WITHIN_MS })
    const address = answer && lastAddress(answer)
    const subnets = dockerNetworks.flatMap((id) => mirroredNetwork(this.#c, id)?.subnets ?? [])
    if (!address || subnetOfAddress(subnets, address)) return null
    // Accept only an on-link address: Docker forwards names that it does not know, and the host's resolver may answer
    // them.
    return this.#isOnLink(asked.netns, address) ? answer : null
  }

  #isOnLink(netns: string, address: string): boolean {
    const route = tryOr(null, () => this.#c.kernel.diagnostics.route(netns, address, null))
    return route?.via === null && route.device !== "lo"
  }

  #clientIn(netns: string): Client {
    const { endpointIds = [], dockerNetworks = [] } = this.#sandboxes.get(netns) ?? {}
    return { endpointIds, networks: dockerNetworks.flatMap((id) => mirroredNetwork(this.#c, id) ?? []) }
  }

  #isClosed(netns: string): boolean {
    return this.#clientIn(netns).networks.some(({ closedEgress }) => closedEgress) || this.#isBlocked(netns)
  }

  /** Whether the container has lost the network that closed its egress, and has no other one that does. */
  #isBlocked(netns: string): boolean {
    const { node, dataplane, lostAttachments } = this.#c
    const lost = lostAttachments.closedEndpoints()
    if (lost.length === 0) return false
    const { endpointIds, networks } = this.#clientIn(netns)
    if (networks.some(({ closedEgress }) => closedEgress)) return false
    const remaining = endpointIds.flatMap((id) => node.clusterState.endpoints.get(id) ?? [])
    return lost.some(({ id }) => endpointIds.includes(id)) || remaining.some(dataplane.edge.hasLostClosure)
  }
}

function resolverOpen(why: string): Problem {
  const message = `a container with closed egress reaches Docker's resolver: ${why}`
  return newProblem("egress_not_closed", { message, hint: "restart the container" })
}

function newSandbox(): Omit<Sandbox, "dockerNetworks" | "endpointIds"> {
  return {
    describedBy: performance.now() + DESCRIBED_WITHIN_MS,
    waiting: null,
    joinedClosed: [],
    rulesApply: null,
    replicaLinks: new Map(),
  }
}
