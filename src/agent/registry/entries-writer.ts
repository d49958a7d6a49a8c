/**
 * This node's copy of its registered instances and checks, and the only writer of them. One call is under way at a
 * time; what is requested meanwhile shares the next. The copy is read from the store once. From then on it is the
 * authority: after a call with an unknown outcome, or a restored backup, the store is made equal to it.
 * While no leader answers that read, the copy has a server's own state, and nothing is written.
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
  /** Adds what this node has decided by itself, until the draft is full. After a failure it is called again. */
  addPending(draft: Entries): void
  /** Called with each stored change, and with the stored entries at the start. */
  onChange(change: EntriesChange): void
}

/** Makes its changes in the draft, or throws. */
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
  /** Of the last attempt; null after a success. */
  failure: OvlError | null = null
  /** `entries` has what is stored, though perhaps only a server's own state. */
  isReadable = false
  readonly #o: EntriesWriterOptions
  readonly #writing: Job
  readonly #waiting: Request[] = []
  /** Null until the entries are read from the leader. */
  #version: string | null = null
  /** `lost`: a call may still arrive, and a new version must refuse it. `rollback`: the store may be older. */
  #doubt: "lost" | "rollback" | null = null

  constructor(options: EntriesWriterOptions) {
    this.#o = options
    this.#writing = new Job(options.clock, WRITE_RETRY_MS, () => this.#run())
  }

  get isLoaded(): boolean {
    return this.#version !== null
  }

  /** Resolves when the plan's changes are stored and in `entries`. Errors: the plan's, and those of the cluster. */
  write(plan: Plan): Promise<void> {
    if (this.#waiting.length >= REQUESTS_WAITING_MAX)
      return Promise.reject(new OvlError("cluster_busy", "too many registrations are waiting"))
    const request = { plan, ...Promise.withResolvers<void>() }
    this.#waiting.push(request)
    void this.#writing.run()
    return request.promise
  }

  /** Call when there is something for `addPending`. */
  wake(): void {
    this.#writing.request(this.failure ? WRITE_RETRY_MS : 0)
  }

  /** Call when the cluster may have continued from an older state. */
  verify(): void {
    if (this.#version) this.#doubt ??= "rollback"
    this.wake()
  }

  /** Replaces the copy by the stored entries. */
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
    this.#o.log.debug("cannot store registrations, will retry", { why: error.message })
    this.failure = error
    // Otherwise each batch would wait for its own timeout.
    if (error.kind === "unavailable" || requests.length === 0) requests.push(...this.#waiting.splice(0))
    for (const { reject } of requests) reject(error)
  }

  /** Moves the requests that it takes to `requests`. */
  async #writeSome(requests: Request[]): Promise<void> {
    if (this.#version === null) await this.#load()
    const draft = new Entries(this.entries)
    this.#o.addPending(draft)
    // Some requests even if the draft is full, so that flapping checks cannot starve them.
    while (this.#waiting.length > 0 && (!draft.isFull || requests.length === 0)) {
      const request = this.#waiting.shift()!
      const own = new Entries(draft)
      try {
        request.plan(own)
        // In one commit, a removal and a new entry would be a change of the former one, which keeps its status.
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
    this.#o.onChange(draft.change)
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

  /** Returns the new version. */
  async #send({ change }: Entries, from: string, keepsVersion = false): Promise<string> {
    const { cluster, nodeId, random } = this.#o
    const to = keepsVersion ? from : randomHex(random, 16)
    await cluster.changeEntries({ nodeId, from, to, change })
    return to
  }

  async #load(): Promise<void> {
    const { pages, version } = await this.#read().catch(async (error) => {
      // Older servers have no registry.
      if (asOvlError(error).code === "method_unknown") return { pages: [], version: "" }
      const stale = this.isReadable ? null : await this.#read("listStaleEntries").catch(() => null)
      if (stale) await this.#replaceCopy(stale.pages)
      throw error
    })
    await this.#replaceCopy(pages)
    this.#version = version
    this.#o.onChange({ instances: [], checks: [] })
  }

  async #replaceCopy(pages: EntriesChange[]): Promise<void> {
    const removed = (plural: keyof EntriesChange) => {
      const stored = new Set(pages.flatMap((page) => page[plural].map(([id]) => id)))
      return [...this.entries[plural].keys()].filter((id) => !stored.has(id)).map((id): [string, null] => [id, null])
    }
    for (const change of [{ instances: removed("instances"), checks: removed("checks") }, ...pages]) {
      this.entries.apply(change)
      this.#o.onChange(change)
      if (pages.length > 1) await sleep(this.#o.clock, 0)
    }
    this.isReadable = true
  }

  async #read(method: "listEntries" | "listStaleEntries" = "listEntries"): Promise<Stored> {
    const { cluster, nodeId } = this.#o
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

  /** Makes the stored entries equal to the copy. Returns their version. */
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
    this.#o.log.warn("the stored registrations of this node differed from its own, and are replaced")
    return draft.isEmpty ? version : this.#send(draft, version)
  }
}

/** An instance comes and goes with its checks, so that it is never listed without them. Removals first: they make room. */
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
