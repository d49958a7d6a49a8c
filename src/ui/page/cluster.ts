/** The page's copy of the cluster, and its updates. A hidden tab asks for nothing. */
import type { EndpointView } from "../../model/endpoint.ts"
import type { NetworkView } from "../../model/network.ts"
import type { NodeView, StatusView } from "../../model/node.ts"
import type { ServiceView } from "../../model/services/service.ts"
import type { TenantView } from "../../model/tenant.ts"
import type { WorkloadView } from "../../model/workload.ts"
import type { WorkloadList } from "../../model/workload-task.ts"
import type { LabFacts } from "../lab-routes.ts"
import { ActivityTracker, type ClusterActivity } from "./activity.ts"
import { linkWith, navigate } from "./address.ts"
import { ApiError, readEvents, request } from "./api.ts"
import type { Cause } from "./causes.ts"
import type { Failure } from "./parts.tsx"
import type { Registry } from "./registry.ts"
import type { Memberships, Service } from "./service-model.ts"
import type { Rights } from "./rights.ts"
import type { Selection } from "./selection.ts"

export interface Cluster extends Rights {
  status: StatusView
  /** Without those that have left. */
  nodes: NodeView[]
  networks: NetworkView[]
  services: ServiceView[]
  /** The tenant of the networks and services. */
  tenant: string
  /** Those that the user can choose. */
  tenants: TenantView[]
  /** In a lab, the words before a host's name in a command line. */
  labExec: string | null
  /** The faults that are set in a lab, as text. */
  faults: string[]
  /** Null outside of a lab, and for a tenant. */
  lab: LabFacts | null
  /** By the browser's clock. */
  loadedAt: number
}

export interface Listener {
  onCluster(cluster: Cluster): void
  onActivity(activity: ClusterActivity): void
  onConnection(connected: boolean): void
  /** The token is missing, expired or revoked. */
  onLogin(why: ApiError): void
}

const RETRY_MS = 500
const ACTIVITY_INTERVAL_MS = 500
/** Health changes without a revision. */
const STATUS_INTERVAL_MS = 2_000
/** The next load waits this many times as long as the last one took, so that a large cluster is not loaded all the time. */
const LOAD_SHARE = 2
const LOAD_PAUSE_MIN_MS = 100
/** A daemon that hangs, or a tunnel that is cut, leaves a request open for minutes. */
const SILENCE_MAX_MS = 10_000

export class ClusterFollower {
  /** Names of the hosts whose rates are shown. */
  drawn: readonly string[] = []
  /** The host of the open details, which show its rates and paths. */
  opened: string | undefined
  readonly #ended = new AbortController()
  readonly #tracker = new ActivityTracker()
  #cluster: Cluster | null = null
  /** The networks with their endpoints are large, and loaded only after a change of the catalog. */
  #isStale = true
  #isWanted = false
  #isLoading = false

  constructor(private readonly listener: Listener) {}

  start(): void {
    void this.#repeat(RETRY_MS, () => readEvents("/ui/changes", this.#ended.signal, this.refresh))
    void this.#repeat(STATUS_INTERVAL_MS, () => this.#load())
    void this.#repeat(ACTIVITY_INTERVAL_MS, () => this.#loadActivity())
    document.addEventListener("visibilitychange", this.refresh, { signal: this.#ended.signal })
  }

  stop(): void {
    this.#ended.abort()
  }

  readonly refresh = (): void => {
    this.#isStale = true
    if (!document.hidden) this.#load().catch((error) => this.#report(error))
  }

  async #repeat(pauseMs: number, step: () => Promise<void>): Promise<void> {
    for (; !this.#ended.signal.aborted; await sleep(pauseMs))
      if (!document.hidden) await step().catch((error) => this.#report(error))
  }

  async #load(): Promise<void> {
    this.#isWanted = true
    if (this.#isLoading) return
    try {
      for (this.#isLoading = true; this.#isWanted && !this.#ended.signal.aborted; ) {
        const [start, known] = [performance.now(), this.#isStale ? null : this.#cluster]
        this.#isWanted = this.#isStale = false
        const silence = setTimeout(() => this.listener.onConnection(false), SILENCE_MAX_MS)
        this.#cluster = await loadCluster(known).finally(() => clearTimeout(silence))
        this.listener.onCluster(this.#cluster)
        this.listener.onConnection(true)
        await sleep(Math.max(LOAD_PAUSE_MIN_MS, (performance.now() - start) * LOAD_SHARE))
      }
    } finally {
      this.#isLoading = false
    }
  }

  async #loadActivity(): Promise<void> {
    if (this.#cluster === null) return
    const { nodes, status } = this.#cluster
    const wanted = this.#tracker.request(nodes, status.node.name, this.drawn.concat(this.opened ?? []))
    this.listener.onActivity(
      this.#tracker.apply(nodes, status.node.name, await request("POST", "/ui/activity", wanted)),
    )
  }

  #report(error: unknown): void {
    if (this.#ended.signal.aborted) return
    this.#isStale = true
    if (error instanceof ApiError && (error.status === 401 || error.status === 403)) this.listener.onLogin(error)
    else if (error instanceof ApiError && error.code === "tenant_not_found")
      navigate(linkWith({ tenant: null }), "replace")
    else this.listener.onConnection(false)
  }
}

/** Takes the networks and services of `known`, if there is one. */
async function loadCluster(known: Cluster | null): Promise<Cluster> {
  const get = <Answer>(path: string) => request<Answer>("GET", `/api/v1/${path}`)
  const [status, nodes, networks, services, tenants, { tenant, isAdministrator, mayWrite, labExec, faults, lab }] =
    await Promise.all([
      get<StatusView>("status"),
      get<NodeView[]>("nodes"),
      known?.networks ?? get<NetworkView[]>("networks"),
      known?.services ?? get<ServiceView[]>("services"),
      known?.tenants ?? get<TenantView[]>("tenants"),
      known?.labExec === null ? known : request<Cluster>("GET", "/ui/lab"),
    ])
  return {
    status,
    nodes: nodes.filter(({ state }) => state !== "left"),
    networks,
    services,
    ...{ tenant, tenants, isAdministrator, mayWrite },
    isLimited: status.node.tenants !== undefined,
    labExec,
    faults,
    lab,
    loadedAt: Date.now(),
  }
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms))
}

/** The last answer, and why there is no newer one. */
interface Polled<Value> {
  value: Value | null
  failure: Failure | null
}

/** What the screens have in common. */
export interface View {
  cluster: Cluster
  /** False while the page's own daemon does not answer. */
  connected: boolean
  activity: ClusterActivity
  /** Of all nodes. */
  workloads: Polled<WorkloadList>
  workloadOf(endpoint: EndpointView): WorkloadView | undefined
  registry: Polled<Registry>
  /** With those of the registry, the worst first. */
  services: Service[]
  memberships: Memberships
  causes: Cause[]
  /** The number of actions so far. What a screen loads itself, it loads again when this changes. */
  changes: number
  /** By the network's name. */
  hues: Map<string, number>
  selection: Selection | null
  /** Shows the details beside the screen. */
  select(selection: Selection | null): void
  /** Opens the screen that follows a packet. */
  follow(from: string, to?: string): void
  /** Names the hosts whose rates are needed. */
  draw(hosts: readonly string[]): void
}
