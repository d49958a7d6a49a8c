/** Follows `podman rename`, which calls no plugin: Podman is asked for the names when its list of containers has changed. */
import type { AgentContext } from "../../agent/components.ts"
import type { EndpointManager } from "../../agent/endpoints/endpoint-manager.ts"
import type { FormerAddresses } from "../../agent/reservations/former-addresses.ts"
import { asOvlError, messageOf } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { FileReplacements } from "../../linux/file-replacements.ts"
import { aliasesOf, isDomainName } from "../../model/aliases.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { type EndpointOfKind, endpointsOfKind } from "../../model/endpoint-kind.ts"
import { labelsAndHealthOf } from "../../model/endpoint.ts"
import type { Problem } from "../../model/node.ts"
import { isOfPodman, namesFor } from "../containers/container-attachments.ts"
import type { ContainerAliases } from "../containers/names/container-aliases.ts"
import { hasPodman, listContainers } from "./podman-command.ts"
import type { PodmanStorage } from "./podman-storage.ts"

/** Changes within this time share one question. */
const AFTER_CHANGE_MS = 1_000
/** After a failure, and while the lists cannot be watched. */
const RETRY_MS = 15_000

type Endpoint = EndpointOfKind<"container">

interface Options extends Pick<AgentContext, "nodeId" | "catalog" | "clock" | "log"> {
  endpoints: Pick<EndpointManager, "rename">
  containerAliases: Pick<ContainerAliases, "fit">
  former: Pick<FormerAddresses, "all" | "update">
  storage: Pick<PodmanStorage, "containerLists">
}

export class RenamedContainers {
  readonly #o: Options
  readonly #job: Job
  #changes: FileReplacements | null = null
  /** False while no container of Podman has an endpoint. */
  #isFollowing = false
  #failure: string | null = null

  constructor(options: Options) {
    this.#o = options
    this.#job = new Job(options.clock, RETRY_MS, () => this.#run())
  }

  catalogSynced(): void {
    this.#job.request()
  }

  applyBatch({ changes }: ChangeBatch): void {
    if (this.#isFollowing) return
    const isNew = changes.some(
      ({ type, value }) => type === "endpoint" && value?.nodeId === this.#o.nodeId && isOfPodman(value),
    )
    if (isNew) this.#job.request(AFTER_CHANGE_MS)
  }

  problems(): Problem[] {
    if (this.#failure === null || this.#endpoints().length === 0) return []
    const message = `cannot follow the names of Podman's containers: ${this.#failure}`
    const hint = "ovl tries again by itself; a renamed container also gets its name by `podman restart`"
    return [{ code: "container_manager_failed", message, hint, level: "warning" }]
  }

  close(): void {
    this.#job.close()
    this.#changes?.close()
  }

  /** Oldest first, as the first one of a workload has its name. */
  #endpoints(): Endpoint[] {
    const { catalog, nodeId } = this.#o
    const own = endpointsOfKind(catalog.endpointsOfNode(nodeId), "container").filter(isOfPodman)
    return own.sort((one, other) => one.created.localeCompare(other.created))
  }

  async #run(): Promise<JobResult> {
    const before = this.#failure
    try {
      const result = await this.#compare()
      this.#failure = null
      return result
    } catch (error) {
      this.#failure = messageOf(error)
      if (this.#failure !== before) this.#o.log.warn("cannot follow Podman's names, will retry", { why: this.#failure })
      return "again"
    }
  }

  async #compare(): Promise<JobResult> {
    this.#isFollowing = this.#endpoints().length > 0 && hasPodman()
    if (!this.#isFollowing) return "done"
    const lists = await this.#o.storage.containerLists()
    if (this.#job.isClosed) return "done"
    if (lists.length > 0) this.#changes ??= new FileReplacements(lists)
    const isWatched = this.#changes?.whenReplaced(() => this.#job.request(AFTER_CHANGE_MS))
    // One that is attached later may have a newer name than the list.
    const byContainer = Map.groupBy(this.#endpoints(), ({ owner }) => owner.id)
    for (const { Id, Names, IsInfra } of await listContainers()) {
      const [name, endpoints] = [Names?.[0], byContainer.get(Id)]
      // The endpoints of a pod have its name, which cannot change.
      if (name && endpoints && !IsInfra) await this.#follow(endpoints, name)
    }
    return isWatched ? "done" : "again"
  }

  /** Takes the endpoints of one container. Errors: those of a rename. */
  async #follow(endpoints: readonly Endpoint[], name: string): Promise<void> {
    const { catalog, former } = this.#o
    if (endpoints.every((each) => this.#isCalled(each, name))) return
    const { owner, tenant } = endpoints[0]!
    // The cluster would merge two workloads of one node that have the same name.
    const isFree = (workload: string) =>
      [...catalog.endpointsOfWorkload(workload, tenant)].every((each) => each.owner?.id === owner.id)
    for (const workload of this.#workloadNames(endpoints[0]!, name).filter(isFree)) {
      try {
        for (const endpoint of endpoints) await this.#rename(endpoint, workload, name)
        break
      } catch (error) {
        const { code } = asOvlError(error)
        if (code === "endpoint_not_found") return
        if (code !== "name_taken") throw error
      }
    }
    for (const entry of former.all) if (entry.containerId === owner.id) former.update(entry, { name })
  }

  /** As at an attach, a container's name that its workload cannot have is the first alias. */
  async #rename(endpoint: Endpoint, workload: string, name: string): Promise<void> {
    const { containerAliases, endpoints } = this.#o
    const kept = aliasesOf(endpoint).filter((alias, at) => at > 0 || !this.#isCalled(endpoint, alias))
    const aliases = new Set([...[name].filter(isDomainName), ...kept])
    const { fields, recorded } = containerAliases.fit([...aliases].filter((each) => each !== workload))
    await endpoints.rename({ id: endpoint.id, workload, ...fields, ...labelsAndHealthOf(endpoint) })
    recorded(endpoint.id)
  }

  #isCalled(endpoint: Endpoint, name: string): boolean {
    const resolves = [endpoint.workload, ...aliasesOf(endpoint)].includes(name) || !isDomainName(name)
    return resolves && this.#workloadNames(endpoint, name).includes(endpoint.workload)
  }

  #workloadNames({ owner }: Endpoint, name: string): string[] {
    return namesFor({ names: [name], owner }, this.#o.nodeId)
  }
}
