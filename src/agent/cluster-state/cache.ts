/**
 * Keeps the cluster state on disk, so that a start without any server restores the data plane. The file has a checksum,
 * a header line and the records; a damaged file is kept aside.
 */
import { createHash, type Hash } from "node:crypto"
import { statSync } from "node:fs"
import * as z from "zod"
import { Timer } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { parseJson } from "../../base/json.ts"
import { runBlocking, runInBackground, type Steps } from "../../base/steps.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import { endOfSlice } from "../../linux/runtime/slices.ts"
import type { Change } from "../../model/cluster-state.ts"
import { logPositionSchema } from "../../model/store/log-position.ts"
import type { AgentContext } from "../components.ts"
import { replacement } from "../host/atomic-files.ts"
import { BackgroundFile } from "../host/background-file.ts"
import { statsOf } from "../host/damaged-files.ts"
import { STATE_FILES } from "../host/data-files.ts"
import { readRegularFile, type StateFiles } from "../host/state-file.ts"
import type { ClusterStateSnapshot } from "./replica.ts"

const CLUSTER_STATE_CACHE_MAX_BYTES = 134_217_728
/** The shortest time between two writes of the cluster state to disk. */
const CLUSTER_STATE_CACHE_PAUSE_MS = 1_000
/**
 * After N ms of serialising, the next write waits for this factor times N ms, which bounds the share of the event
 * loop's time that the cache takes.
 */
const CLUSTER_STATE_CACHE_PAUSE_FACTOR = 20
const CHANGES_PER_SLICE = 2_048

const headerSchema = z.object({
  /** Both formats have the same content. Releases up to 0.6.0 wrote 1 if the file had only records of 0.2.0's kinds. */
  format: z.literal([1, 2]),
  clusterId: z.string(),
  nodeId: z.string(),
  revision: z.int().positive(),
  epoch: z.int(),
  position: logPositionSchema.optional(),
  seenAtMs: z.number().optional(),
  networks: z.array(z.string()).nullable(),
})

export interface ClusterStateCacheOptions extends Pick<AgentContext, "nodeId" | "clusterId" | "clock" | "log"> {
  stateFiles: StateFiles
}

export class ClusterStateCache {
  readonly #options: ClusterStateCacheOptions
  readonly #path: string
  readonly #file: BackgroundFile
  readonly #read: () => ClusterStateSnapshot | null
  readonly #timer: Timer
  #pauseMs = CLUSTER_STATE_CACHE_PAUSE_MS
  #writing: Promise<void> | null = null
  /** Whether the cluster state has changed since the last write. */
  #stale = false
  /** Whether a change since the last write restricts access. */
  #lacksRestriction = false
  /** Whether the file lacks a change that restricts access, and could be neither written nor deleted. */
  #keepsRemovedAccess = false
  /** The listeners of `afterNextWrite` that no running write has taken. */
  readonly #listeners: (() => void)[] = []
  /** The error of the last write, or null if it succeeded. */
  #failure: unknown = null

  /** `read` returns the cluster state to write. If it throws, the write has failed. */
  constructor(options: ClusterStateCacheOptions, read: () => ClusterStateSnapshot | null) {
    this.#options = options
    this.#path = options.stateFiles.pathOf(STATE_FILES.clusterState)
    this.#file = new BackgroundFile(this.#path)
    this.#timer = new Timer(options.clock, () => this.#startWrite())
    this.#read = read
  }

  /** The system's error of the last write, or null if that write succeeded. */
  get failure(): unknown {
    return this.#failure
  }

  /** True while a boot without a server would give access back, because the disk refuses even the file's deletion. */
  get keepsRemovedAccess(): boolean {
    return this.#keepsRemovedAccess
  }

  /** Loads the saved cluster state. Returns null if no usable file exists, or if `isWanted` rejects its content. */
  load(isWanted: (known: ClusterStateSnapshot) => boolean = () => true): ClusterStateSnapshot | null {
    const { stateFiles, clusterId, nodeId, log } = this.#options
    const path = this.#path
    if (!statsOf(path)) return null
    const text = stateFiles.read(path, STATE_FILES.clusterState, () => readChecked(path))
    const known = text === null ? "it is damaged" : parse(text, { clusterId, nodeId })
    if (typeof known === "string") log.warn("ignoring the saved copy of the cluster state", { path, why: known })
    if (typeof known === "string" || !isWanted(known)) return null
    log.info("using the saved copy of the cluster state until a server answers", { revision: known.revision })
    return known
  }

  /** Schedules a write of the file. Further changes until then go into the same write. */
  changed(): void {
    this.#stale = true
    if (!this.#writing) this.#timer.setUnlessPending(this.#pauseMs)
  }

  /** Schedules a write like `changed`, and calls `listener` once the file has the changes so far, or is deleted. */
  afterNextWrite(listener: () => void): void {
    this.#listeners.push(listener)
    this.changed()
  }

  /** Resolves when the changes so far are on disk, or writing them has failed. Calls at the same time share a write. */
  async flush(): Promise<void> {
    // First wait for a write in progress, which may have an older cluster state.
    await this.#writing
    if (this.#stale && !this.#timer.isClosed) this.#startWrite()
    await this.#writing
  }

  /** Writes the changes so far like `flush`, but rejects with the system's error if the write fails. */
  async save(): Promise<void> {
    await this.flush()
    if (this.#failure !== null) throw this.#failure
  }

  /**
   * Writes the changes so far like `flush`, and deletes the file if that fails. Call it after a change that restricts
   * access: a boot must then wait for a server rather than use the earlier state. Never rejects.
   */
  saveOrDelete(): Promise<void> {
    this.#lacksRestriction = true
    return this.flush()
  }

  /** Writes pending changes synchronously, and resolves when a background write has ended too. No write follows. */
  async close(): Promise<void> {
    this.#timer.close()
    try {
      const file = this.#stale ? runBlocking(this.#serialise()) : null
      if (file !== null) {
        this.#file.cancel()
        dataDisk.write(replacement(this.#path, file, 0o600))
      }
    } catch (error) {
      this.#logFailure(error)
    }
    await this.#writing
  }

  #startWrite(): void {
    this.#timer.cancel()
    this.#writing ??= this.#write().then(() => {
      this.#writing = null
      if (this.#stale) this.changed()
    })
  }

  /**
   * Writes the file in the background. Only the serialisation uses the event loop, a slice in each turn, and
   * CLUSTER_STATE_CACHE_PAUSE_FACTOR limits its share of the time.
   */
  async #write(): Promise<void> {
    const lackedRestriction = this.#lacksRestriction || this.#keepsRemovedAccess
    const listeners = this.#listeners.splice(0)
    this.#stale = false
    this.#lacksRestriction = false
    try {
      const file = await runInBackground(this.#serialise())
      const hasCloseWritten = this.#timer.isClosed && this.#stale
      if (file !== null && !hasCloseWritten) await this.#file.replace(file)
      this.#failure = null
      this.#keepsRemovedAccess = false
    } catch (error) {
      this.#stale = true
      this.#logFailure(error)
      const isDeleted = lackedRestriction && (await this.#delete())
      this.#keepsRemovedAccess = lackedRestriction && !isDeleted
      if (!isDeleted) this.#listeners.push(...listeners.splice(0))
    }
    // After `close`, this write may have been cancelled.
    if (!this.#timer.isClosed) for (const listener of listeners) listener()
  }

  /** Resolves to true if the file is gone. */
  async #delete(): Promise<boolean> {
    const { log } = this.#options
    try {
      await this.#file.remove()
      log.warn("deleted the outdated copy of the cluster state; a boot needs a server until it is saved again")
      return true
    } catch (error) {
      if (!this.#keepsRemovedAccess)
        log.warn("cannot delete the outdated copy of the cluster state", { why: asOvlError(error).message })
      return false
    }
  }

  /** Builds the file's content from the current cluster state; null if the node has no cluster state yet. */
  *#serialise(): Steps<Buffer | null> {
    const { clusterId, nodeId, clock } = this.#options
    const start = clock.monotonic()
    const known = this.#read()
    if (known === null) return null
    const { revision, epoch, position, seenAtMs, networks, changes } = known
    const hash: Hash = createHash("sha256")
    const parts: Buffer[] = []
    const append = (text: string) => {
      parts.push(Buffer.from(text))
      hash.update(parts.at(-1)!)
    }
    append(`${JSON.stringify({ format: 2, clusterId, nodeId, revision, epoch, position, seenAtMs, networks })}\n[`)
    let pausedMs = 0
    for (let at = 0; at < changes.length; at += CHANGES_PER_SLICE) {
      const before = clock.monotonic()
      if (at > 0) yield* endOfSlice()
      pausedMs += clock.monotonic() - before
      append((at > 0 ? "," : "") + JSON.stringify(changes.slice(at, at + CHANGES_PER_SLICE)).slice(1, -1))
    }
    append("]\n")
    const file = Buffer.concat([Buffer.from(`${hash.digest("hex")}\n`), ...parts])
    this.#pauseMs = Math.max(
      CLUSTER_STATE_CACHE_PAUSE_MS,
      (clock.monotonic() - start - pausedMs) * CLUSTER_STATE_CACHE_PAUSE_FACTOR,
    )
    if (file.length > CLUSTER_STATE_CACHE_MAX_BYTES)
      throw new Error(`the cluster state is larger than ${CLUSTER_STATE_CACHE_MAX_BYTES} bytes`)
    return file
  }

  #logFailure(error: unknown): void {
    if (this.#failure === null)
      this.#options.log.warn("cannot save the copy of the cluster state", { why: asOvlError(error).message })
    this.#failure = error
  }
}

/** Reads the file, verifies its checksum and returns the text after the checksum. Throws if the file is damaged. */
function readChecked(path: string): string {
  if (statSync(path).size > CLUSTER_STATE_CACHE_MAX_BYTES) throw new Error("the file is too large")
  const text = readRegularFile(path)
  const line = text.indexOf("\n")
  const rest = text.slice(line + 1)
  if (line < 0 || text.slice(0, line) !== checksum(rest)) throw new Error("the checksum does not match")
  return rest
}

/** Parses the file's text. Returns the cluster state, or the reason why this node cannot use the intact file. */
function parse(text: string, self: { clusterId: string; nodeId: string }): ClusterStateSnapshot | string {
  const end = text.indexOf("\n")
  const header = parseJson(headerSchema, text.slice(0, end))
  if (!header) return "a newer version has written the file"
  if (header.clusterId !== self.clusterId || header.nodeId !== self.nodeId) return "the file belongs to another node"
  const { revision, epoch, position, seenAtMs, networks } = header
  return { revision, epoch, position, seenAtMs, networks, changes: JSON.parse(text.slice(end + 1)) as Change[] }
}

function checksum(text: string): string {
  return createHash("sha256").update(text).digest("hex")
}
