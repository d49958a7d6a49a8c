/**
 * Holds this node's copy of its registered instances and checks, and is their only writer. One call to the cluster runs
 * at a time; requests made meanwhile share the next call. The copy is read from the store once. From then on the copy
 * is the authority: after a call with an unknown outcome, or a restored backup, the store is made equal to it. While no
 * leader answers the first read, the copy holds one server's possibly stale state, and nothing is written.
 */
import { sleep } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { randomHex } from "../../base/random.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import { Entries, type EntriesChange } from "../../cluster/registry/entries.ts"
import type { AgentContext } from "../components.ts"

export const WRITE_RETRY_MS = 250
const REQUESTS_WAITING_MAX = 4_096

export interface EntriesWriterOptions extends Pick<AgentContext, "nodeId" | "clock" | "random" | "log"> {
  cluster: Pick<Cluster, "listEntries" | "listStaleEntries" | "changeEntries">
  /**
   * Adds the changes that this node has decided itself to `draft`, the next commit of its registrations, until that is
   * full. It is called again after a failure.
   */
  addPending(draft: Entries): void
  /** Called with each stored change, and with the stored entries at the start. */
  onChange(change: EntriesChange): void
}

/** A function that changes the registered instances and checks in `draft`, or throws to refuse the change. */
type Plan = (draft: Entries) => void

interface Request extends PromiseWithResolvers<void> {
  plan: Plan
}

interface Stored {
  pages: EntriesChange[]
  version: string
}

export class EntriesWriter {
  readonly entries = new Entries()
  /** The error of the last attempt to write, or null after a success. */
  failure: OvlError | null = null
  /** Whether `entries` has been loaded, though perhaps only from one server's possibly stale state. */
  isReadable = false
  readonly #writing: Job
  readonly #waiting: Request[] = []
  /** The version of the stored entries. Null until the entries are read from the leader. */
  #version: string | null = null
  /**
   * Why the store may differ from this node's copy of its registrations. `lost` means that a failed call may still
   * arrive, and a new version must be written to refuse it. `rollback` means that the store may have gone back to an
   * older state.
   */
  #doubt: "lost" | "rollback" | null = null

  constructor(private readonly deps: EntriesWriterOptions) {
    this.#writing = new Job(() => this.#run(), { retry: { clock: deps.clock, ms: WRITE_RETRY_MS } })
  }

  get isLoaded(): boolean {
    return this.#version !== null
  }

  /** Resolves when the plan's changes are stored and in `entries`. Rejects with the plan's or the cluster's error. */
  write(plan: Plan): Promise<void> {
    if (this.#waiting.length >= REQUESTS_WAITING_MAX)
      return Promise.reject(new OvlError("cluster_busy", "too many registrations are waiting"))
    const request = { plan, ...Promise.withResolvers<void>() }
    this.#waiting.push(request)
    void this.#writing.run()
    return request.promise
  }

  /** Schedules a write. Call when `addPending` has changes to add. */
  wake(): void {
    this.#writing.request(this.failure ? WRITE_RETRY_MS : 0)
  }

  /**
   * Schedules a comparison of the store with this node's copy. Call when the cluster may have gone back to an older
   * state.
   */
  verify(): void {
    if (this.#version) this.#doubt ??= "rollback"
    this.wake()
  }

  /** Replaces this node's copy of its registered instances and checks by those in the store. */
  reload(): void {
    this.#version = null
    this.#doubt = null
    this.wake()
  }

  close(): void {
    this.#writing.close()
  }

  async #run(): Promise<JobResult> {
    const requests: Request[] = []
    try {
      await this.#writeSome(requests)
      this.failure = null
      for (const { resolve } of requests) resolve()
    } catch (thrown) {
      this.#fail(requests, asOvlError(thrown))
    }
    if (this.#waiting.length > 0) void this.#writing.run()
    return this.failure ? "again" : "done"
  }

  #fail(requests: Request[], error: OvlError): void {
    this.deps.log.debug("cannot store registrations, will retry", { why: error.message })
    this.failure = error
    // Reject the waiting requests too. Otherwise each batch of them would wait for its own timeout.
    if (error.kind === "unavailable" || requests.length === 0) requests.push(...this.#waiting.splice(0))
    for (const { reject } of requests) reject(error)
  }

  /**
   * Commits the pending changes and as many waiting requests as fit. The requests that it takes are added to
   * `requests`.
   */
  async #writeSome(requests: Request[]): Promise<void> {
    if (this.#version === null) await this.#load()
    const draft = new Entries(this.entries)
    this.deps.addPending(draft)
    // At least one request is taken even if the draft is full, so that flapping checks cannot starve requests.
    while (this.#waiting.length > 0 && (!draft.isFull || requests.length === 0)) {
      const request = this.#waiting.shift()!
      const own = new Entries(draft)
      try {
        request.plan(own)
        // Defer a request that registers what this draft removes. In one commit, the two would count as a change of the
        // old entry, which would keep its status.
        if (own.restoresAnyOf(draft)) {
          this.#waiting.unshift(request)
          break
        }
        draft.apply(own.change)
        requests.push(request)
      } catch (refusal) {
        request.reject(refusal)
      }
    }
    if (draft.isEmpty && this.#doubt === null) return
    await this.#commit(draft)
    this.entries.apply(draft.change)
    this.deps.onChange(draft.change)
    if (draft.isFull) this.#writing.request()
  }

  async #commit(draft: Entries): Promise<void> {
    let doubt = this.#doubt
    const onlyCompares = draft.isEmpty && doubt === "rollback"
    this.#doubt = null
    try {
      this.#version = await this.#send(draft, this.#version!, onlyCompares).catch(async (error) => {
        if (asOvlError(error).code !== "registry_outdated") throw error
        doubt = "lost"
        return this.#send(draft, await this.#repair())
      })
    } catch (error) {
      this.#doubt = asOvlError(error).kind === "unavailable" ? "lost" : (doubt ?? this.#doubt)
      throw error
    }
  }

  /** Sends the changes to the cluster, on condition that the stored version is `from`. Returns the new version. */
  async #send({ change }: Entries, from: string, keepsVersion = false): Promise<string> {
    const { cluster, nodeId, random } = this.deps
    const to = keepsVersion ? from : randomHex(random, 16)
    await cluster.changeEntries({ nodeId, from, to, change })
    return to
  }

  async #load(): Promise<void> {
    const { pages, version } = await this.#read().catch(async (error) => {
      const stale = this.isReadable ? null : await this.#read("listStaleEntries").catch(() => null)
      if (stale) await this.#replaceCopy(stale.pages)
      throw error
    })
    await this.#replaceCopy(pages)
    this.#version = version
    this.deps.onChange({ instances: [], checks: [] })
  }

  async #replaceCopy(pages: EntriesChange[]): Promise<void> {
    const removed = (plural: keyof EntriesChange) => {
      const stored = new Set(pages.flatMap((page) => page[plural].map(([id]) => id)))
      return [...this.entries[plural].keys()].filter((id) => !stored.has(id)).map((id): [string, null] => [id, null])
    }
    for (const change of [{ instances: removed("instances"), checks: removed("checks") }, ...pages]) {
      this.entries.apply(change)
      this.deps.onChange(change)
      if (pages.length > 1) await sleep(this.deps.clock, 0)
    }
    this.isReadable = true
  }

  async #read(method: "listEntries" | "listStaleEntries" = "listEntries"): Promise<Stored> {
    const { cluster, nodeId } = this.deps
    let { page, version, next } = await cluster[method]({ nodeId, after: null })
    const pages = [page]
    while (next !== null) {
      const more = await cluster[method]({ nodeId, after: next })
      if (more.version !== version) return this.#read(method)
      pages.push(more.page)
      next = more.next
    }
    return { pages, version }
  }

  /**
   * Makes this node's registered instances and checks in the store equal to its own copy. Returns the stored version.
   */
  async #repair(): Promise<string> {
    let { pages, version } = await this.#read()
    const stored = new Entries()
    for (const page of pages) stored.apply(page)
    let draft = new Entries(stored)
    for (const step of stepsBetween(stored, this.entries)) {
      step(draft)
      if (!draft.isFull) continue
      version = await this.#send(draft, version)
      stored.apply(draft.change)
      draft = new Entries(stored)
    }
    this.deps.log.warn("the stored registrations of this node differed from its own, and are replaced")
    return draft.isEmpty ? version : this.#send(draft, version)
  }
}

/**
 * Yields the steps that turn `stored` into `wanted`. An instance is added or removed in one step with its checks, so
 * that it is never listed without them. Removals come first, because they make room.
 */
function* stepsBetween(stored: Entries, wanted: Entries): Generator<Plan> {
  for (const id of [...stored.instances.keys()]) if (!wanted.instance(id)) yield (draft) => draft.removeInstance(id)
  for (const id of [...stored.checks.keys()]) if (!wanted.check(id)) yield (draft) => draft.removeCheck(id)
  for (const id of wanted.checkIdsOf("")) yield (draft) => draft.putCheck(wanted.check(id)!)
  for (const id of wanted.instances.keys()) {
    yield (draft) => {
      draft.putInstance(wanted.instance(id)!)
      for (const checkId of wanted.checkIdsOf(id)) draft.putCheck(wanted.check(checkId)!)
    }
  }
}
