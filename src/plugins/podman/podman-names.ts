/**
 * Keeps the names and the identity of Podman's containers in their endpoints. Podman passes neither labels nor mounts to
 * a plugin, answers no question until the start has ended, and calls no plugin for `podman rename`. So a start is never
 * refused: a container gets a name that another host has too only once Podman has described it.
 */
import type { AgentContext } from "../../agent/components.ts"
import type { NameServers } from "../../agent/dns/name-servers.ts"
import type { EndpointManager } from "../../agent/endpoints/endpoint-manager.ts"
import type { FormerAddress, FormerAddresses } from "../../agent/reservations/former-addresses.ts"
import { waitAtMost } from "../../base/clock.ts"
import { keepOnly } from "../../base/collections.ts"
import { asOvlError, messageOf } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { withNames } from "../../cluster/endpoints/rename.ts"
import { FileReplacements } from "../../linux/files/file-replacements.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { aliasesOf, isDomainName } from "../../model/endpoints/aliases.ts"
import {
  type ContainerIdentity,
  isSecondCopy,
  isWithoutNames,
  REPLICAS_LABEL,
} from "../../model/endpoints/container-identity.ts"
import { type EndpointOfKind, endpointsOfKind, isUnidentified } from "../../model/endpoints/endpoint-kind.ts"
import { labelsAndHealthOf } from "../../model/endpoints/endpoint.ts"
import { NAME_PATTERN } from "../../model/name-rule.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { type ContainerNetwork, isOfPodman, namesFor, SHORT_ID_CHARS } from "../containers/container-attachments.ts"
import type { ContainerAliases } from "../containers/names/container-aliases.ts"
import type { NameHolders, Subject } from "../containers/names/name-holders.ts"
import { type Description, describeContainers } from "./descriptions.ts"
import { hasPodman, listContainers } from "./podman-command.ts"
import type { PodmanStorage } from "./podman-storage.ts"

/** The delay before Podman is asked for the names, so that all changes within this time share one call. */
const AFTER_CHANGE_MS = 1_000
/** The delay before the holders of names are compared after a change in the cluster. */
const AFTER_BATCH_MS = 100
/** The time until Podman is asked again after a failure, and while its lists of containers cannot be watched. */
const RETRY_MS = 15_000
/** The longest wait of a query for a name of a container that is starting. Resolvers wait 5 s by default. */
const QUERY_WAIT_MS = 3_000

type Endpoint = EndpointOfKind<"container">

interface Options extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "log"> {
  endpoints: Pick<EndpointManager, "rename">
  containerAliases: Pick<ContainerAliases, "fit">
  former: Pick<FormerAddresses, "all" | "update" | "setWithheld">
  nameHolders: NameHolders
  names: Pick<NameServers, "holdQueries">
  storage: Pick<PodmanStorage, "containerLists">
}

export class PodmanNames {
  readonly #deps: Options
  /** Describes new containers, and updates the records. A slow list of all containers must not delay it. */
  readonly #job: Job
  readonly #listJob: Job
  /** What Podman has said about the containers that have an endpoint or a reservation, by id. */
  readonly #descriptions = new Map<string, Description | null>()
  #changes: FileReplacements | null = null
  /** False while no container of Podman has an endpoint. */
  #isFollowing = false
  readonly #failures = new Map<Job, string>()

  constructor(options: Options) {
    this.#deps = options
    this.#job = this.#newJob(() => this.#update())
    this.#listJob = this.#newJob(() => this.#followRenames())
  }

  clusterStateSynced(): void {
    this.#job.request()
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    if (!snapshot && this.#descriptions.size === 0) return
    const hasData = this.#descriptions.values().some((each) => each?.subject.data)
    const types = hasData ? ["node", "alive", "endpoint", "reservation"] : ["node"]
    if (snapshot || changes.some(({ type }) => types.includes(type))) this.#job.request(AFTER_BATCH_MS)
  }

  /** Returns the names that a starting container must not have yet. Call `attached` when it has its endpoint. */
  namesToWithhold({ owner, names, aliases }: ContainerNetwork, network: NetworkRecord): string[] {
    const { clusterState, nameHolders } = this.#deps
    this.#descriptions.delete(owner.id)
    if (network.subnets.length === 0 || !hasPodman()) return []
    const { claim } = this.#entryOf({ owner, networkId: network.id }) ?? {}
    const all = [...new Set([...names, ...aliases])].filter((each) => !isId(each, owner))
    if (claim && isSecondCopy(claim)) return all
    // The workload's name holds on the networks that Podman attaches next too.
    const networksOf = (name: string) => (names.includes(name) ? [...clusterState.networks.keys()] : [network.id])
    return all.filter((name) => networksOf(name).some((id) => nameHolders.isContested(name, id)))
  }

  /** Lets Podman describe the container. Meanwhile this host's queries for the withheld names wait. */
  attached(containerId: string, withheld: readonly string[]): void {
    const { clock, names } = this.#deps
    this.#descriptions.delete(containerId)
    const described = this.#job.run()
    if (withheld.length > 0) names.holdQueries(withheld, waitAtMost(clock, QUERY_WAIT_MS, described))
  }

  problems(): Problem[] {
    const endpoints = this.#endpoints()
    const ofNames = endpoints.flatMap(({ owner, networkId }) => {
      const description = this.#descriptions.get(owner.id)
      return (description && this.#deps.nameHolders.problemOf(description.subject, networkId)) ?? []
    })
    const [failure] = this.#failures.values()
    if (failure === undefined || endpoints.length === 0) return ofNames
    const message = `cannot follow the names of Podman's containers: ${failure}`
    const hint = "ovl tries again by itself; until then, a new container gets no name that another host has too"
    return [...ofNames, newProblem("container_manager_failed", { message, hint })]
  }

  close(): void {
    this.#job.close()
    this.#listJob.close()
    this.#changes?.close()
  }

  /** Returns the endpoints of Podman's containers, oldest first, because a workload's first endpoint bears its name. */
  #endpoints(): Endpoint[] {
    const { clusterState, nodeId } = this.#deps
    const own = endpointsOfKind(clusterState.endpointsOfNode(nodeId), "container").filter(isOfPodman)
    return own.sort((one, other) => one.created.localeCompare(other.created))
  }

  #entryOf({ owner, networkId }: Pick<Endpoint, "owner" | "networkId">): FormerAddress | undefined {
    return this.#deps.former.all.find((each) => each.containerId === owner.id && each.networkId === networkId)
  }

  /** Returns a job that never rejects. Its failure is reported until a run succeeds. */
  #newJob(task: () => Promise<JobResult>): Job {
    const { clock, log } = this.#deps
    const run = async (): Promise<JobResult> => {
      try {
        const result = await task()
        this.#failures.delete(job)
        return result
      } catch (error) {
        const why = messageOf(error)
        if (why !== this.#failures.get(job)) log.warn("cannot follow Podman's names, will retry", { why })
        this.#failures.set(job, why)
        return "again"
      }
    }
    const job: Job = new Job(run, { retry: { clock, ms: RETRY_MS } })
    return job
  }

  async #update(): Promise<JobResult> {
    if (!this.#isFollowing && this.#endpoints().length > 0) this.#listJob.request(AFTER_CHANGE_MS)
    await this.#describe()
    for (const [id, endpoints] of Map.groupBy(this.#endpoints(), ({ owner }) => owner.id)) {
      const description = this.#descriptions.get(id)
      if (description === undefined || this.#job.isClosed) continue
      const withholding = endpoints.map((each) => this.#entryOf(each)).find((each) => each?.withheld)
      const name = description?.subject.name ?? withholding?.name ?? endpoints.find(isUnidentified)?.workload
      if (name) await this.#record(endpoints, name, description)
    }
    return "done"
  }

  async #describe(): Promise<void> {
    const { former, nameHolders } = this.#deps
    const running = new Set(this.#endpoints().map(({ owner }) => owner.id))
    // A container that has been stopped since before version 0.7.0 does not claim its names yet.
    const unclaimed = former.all.filter(({ manager, claim, withheld }) => manager === "podman" && !claim && !withheld)
    const ids = running.union(new Set(unclaimed.map(({ containerId }) => containerId)))
    keepOnly(this.#descriptions, ids)
    for (const [id, description] of await describeContainers([...ids.difference(this.#descriptions)])) {
      this.#descriptions.set(id, description)
      if (description && !running.has(id)) nameHolders.claim(description.subject, { hasExited: true })
    }
  }

  /** Reads the names of Podman's containers, now and whenever its list of containers changes. */
  async #followRenames(): Promise<JobResult> {
    this.#isFollowing = this.#endpoints().length > 0 && hasPodman()
    if (!this.#isFollowing) return "done"
    const lists = await this.#deps.storage.containerLists()
    if (this.#listJob.isClosed) return "done"
    if (lists.length > 0) this.#changes ??= new FileReplacements(lists)
    const isWatched = this.#changes?.whenReplaced(() => this.#listJob.request(AFTER_CHANGE_MS))
    for (const { Id, Names } of await listContainers()) {
      const subject = this.#descriptions.get(Id)?.subject
      if (!subject || !Names?.[0] || subject.name === Names[0]) continue
      subject.name = Names[0]
      this.#job.request()
    }
    return isWatched ? "done" : "again"
  }

  /** Brings the endpoints of one container up to date. Throws the errors of `EndpointManager.rename`. */
  async #record(endpoints: readonly Endpoint[], name: string, description: Description | null): Promise<void> {
    const { clusterState, former, nameHolders } = this.#deps
    const { owner, tenant, workload: present } = endpoints[0]!
    for (const entry of former.all) if (entry.containerId === owner.id) former.update(entry, { name })
    const identities = endpoints.map(
      (each) => (description && nameHolders.identify(description.subject, description.createdAt, each)) ?? undefined,
    )
    const all = this.#workloadNames(endpoints[0]!, name, identities.some(isWithoutNames))
    const wasWithheld = endpoints.some((each) => this.#entryOf(each)?.withheld?.includes(name))
    const candidates = all.includes(present) && !wasWithheld ? [present] : all
    // Skip names that another container has: the cluster would merge two workloads of one node with the same name.
    const isFree = (workload: string) =>
      [...clusterState.endpointsOfWorkload(workload, tenant)].every((each) => each.owner?.id === owner.id)
    for (const workload of candidates.filter(isFree)) {
      try {
        for (const [at, endpoint] of endpoints.entries())
          await this.#rename(endpoint, { workload, name, subject: description?.subject, identity: identities[at] })
        return
      } catch (error) {
        const { code } = asOvlError(error)
        if (code === "endpoint_not_found") return
        if (code !== "name_taken") throw error
      }
    }
  }

  /**
   * Renames one endpoint. If the workload cannot have the container's name, that name becomes the first alias, as it
   * does at an attach.
   */
  async #rename(endpoint: Endpoint, { workload, name, subject, identity }: WantedNames): Promise<void> {
    const { containerAliases, endpoints, former, nameHolders } = this.#deps
    const { id, owner, networkId } = endpoint
    const entry = this.#entryOf(endpoint)
    const isFormerName = (alias: string) =>
      alias !== name && [false, true].some((is) => this.#workloadNames(endpoint, alias, is).includes(endpoint.workload))
    const kept = aliasesOf(endpoint).filter((alias, at) => at > 0 || !isFormerName(alias))
    const all = [...new Set([...[name].filter(isDomainName), ...kept, ...(entry?.withheld ?? [])])]
    if (subject) nameHolders.claim(subject, { aliases: { networkId, names: all.filter((each) => !isId(each, owner)) } })
    // `podman-compose run` gives its container the alias of the service, which may lead to another host's data.
    const isRun = subject?.isOneOff && subject.compose === "podman-compose"
    const ofRun = (isRun && entry?.withheld) || []
    const withheld = isWithoutNames(identity) ? all.filter((each) => !isId(each, owner)) : ofRun
    if (entry && withheld.length > 0) former.setWithheld(entry, withheld)
    const { fields } = containerAliases.fit(all.filter((each) => each !== workload && !withheld.includes(each)))
    const names = {
      id,
      workload,
      ...fields,
      ...labelsAndHealthOf({ ...endpoint, starting: undefined }),
      ...(subject?.project && { project: subject.project }),
      ...(subject?.isReplica && { labels: { ...endpoint.labels, [REPLICAS_LABEL]: "true" } }),
      ...(identity && nameHolders.storesIdentities && { identity }),
    }
    if (withNames(endpoint, names) !== endpoint) await endpoints.rename(names)
    if (entry) former.setWithheld(entry, withheld)
  }

  /** Returns the names that the workload may have, best first. A second copy is called `NAME.NODE`. */
  #workloadNames({ owner }: Endpoint, name: string, isSecond: boolean): string[] {
    const { clusterState, nodeId } = this.#deps
    const names = namesFor({ names: [name], owner }, nodeId)
    const qualified = `${name}.${clusterState.nameOf("nodes", nodeId)}`
    return isSecond ? [qualified, names.at(-1)!].filter((each) => NAME_PATTERN.test(each)) : names
  }
}

interface WantedNames {
  workload: string
  /** The container's name in Podman. */
  name: string
  subject: Subject | undefined
  identity: ContainerIdentity | undefined
}

/** Podman gives every container its short id as an alias. */
function isId(alias: string, owner: { id: string }): boolean {
  return alias === owner.id.slice(0, SHORT_ID_CHARS)
}
