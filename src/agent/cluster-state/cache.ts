/**
 * Keeps the cluster state on disk, so that a start without any server restores the data plane. The file has a checksum,
 * a header line and the records; a damaged file is kept aside.
 */
import { createHash, type Hash } from "node:crypto"
import { statSync } from "node:fs"
import * as z from "zod"
import { asOvlError } from "../../base/errors.ts"
import { Job } from "../../base/job.ts"
import { parseJson } from "../../base/json.ts"
import { runInBackground, type Steps } from "../../base/steps.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import { endOfSlice } from "../../linux/runtime/slices.ts"
import type { Change } from "../../model/cluster-state.ts"
import { logPositionSchema } from "../../model/store/log-position.ts"
import type { AgentContext } from "../components.ts"
import { removal, replacement } from "../../linux/files/atomic-files.ts"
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
  readonly #path: string
  readonly #writing: Job<void>
  #pauseMs = CLUSTER_STATE_CACHE_PAUSE_MS
  /** Whether the cluster state has changed since the last write. */
  #stale = false
  /** Whether a change since the last write restricts access. */
  #lacksRestriction = false
  /** Whether the file lacks a change that restricts access, and could be neither written nor deleted. */
  #keepsRemovedAccess = false
  /** The listeners of `changed` that no running write has taken. */
  readonly #listeners: (() => void)[] = []
  /** The error of the last write, or null if it succeeded. */
  #failure: unknown = null

  /** `read` returns the cluster state to write. */
  constructor(
    private readonly options: ClusterStateCacheOptions,
    private readonly read: () => ClusterStateSnapshot | null,
  ) {
    this.#path = options.stateFiles.pathOf(STATE_FILES.clusterState)
    this.#writing = new Job(() => this.#write(), { retry: { clock: options.clock, ms: CLUSTER_STATE_CACHE_PAUSE_MS } })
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
    const { stateFiles, clusterId, nodeId, log } = this.options
    const path = this.#path
    if (!statsOf(path)) return null
    const text = stateFiles.read(path, STATE_FILES.clusterState, () => readChecked(path))
    const known = text === null ? "it is damaged" : parse(text, { clusterId, nodeId })
    if (typeof known === "string") log.warn("ignoring the saved copy of the cluster state", { path, why: known })
    if (typeof known === "string" || !isWanted(known)) return null
    log.info("using the saved copy of the cluster state until a server answers", { revision: known.revision })
    return known
  }

  /**
   * Schedules a write of the file. Further changes until then go into the same write. `onSaved` is called once the file
   * has the changes so far, or is deleted.
   */
  changed(onSaved?: () => void): void {
    this.#stale = true
    if (onSaved) this.#listeners.push(onSaved)
    this.#writing.request(this.#pauseMs)
  }

  /**
   * Resolves when the changes so far are on disk, or writing them has failed. Calls at the same time share a write.
   * Set `restricts` after a change that restricts access. A failed write then deletes the file, because a boot must wait
   * for a server rather than use the earlier state. Never rejects.
   */
  async commit({ restricts = false } = {}): Promise<void> {
    this.#lacksRestriction ||= restricts
    await (this.#writing.isClosed ? this.#writing.pending : this.#writing.run())
  }

  /** Writes the present cluster state, which has no records of other tenants. Rejects with the system's error. */
  async eraseForeignRecords(): Promise<void> {
    await this.commit()
    if (this.#failure !== null) throw this.#failure
  }

  /** Writes the last changes. No write follows. */
  close(): Promise<void> {
    const written = this.commit()
    this.#writing.close()
    return written
  }

  /**
   * Writes the file in the background. Only the serialisation uses the event loop, a slice in each turn, and
   * CLUSTER_STATE_CACHE_PAUSE_FACTOR limits its share of the time.
   */
  async #write(): Promise<void> {
    if (!this.#stale) return
    const lackedRestriction = this.#lacksRestriction || this.#keepsRemovedAccess
    const listeners = this.#listeners.splice(0)
    this.#stale = false
    this.#lacksRestriction = false
    try {
      const file = await runInBackground(this.#serialise())
      await this.options.stateFiles.commitBeforeClusterState()
      if (file !== null) await dataDisk.writeInBackground(replacement(this.#path, file, 0o600))
      this.#failure = null
      this.#keepsRemovedAccess = false
    } catch (error) {
      this.changed()
      this.#logFailure(error)
      const isDeleted = lackedRestriction && (await this.#delete())
      this.#keepsRemovedAccess = lackedRestriction && !isDeleted
      if (!isDeleted) this.#listeners.push(...listeners.splice(0))
    }
    for (const listener of listeners) listener()
  }

  /** Resolves to true if the file is gone. */
  async #delete(): Promise<boolean> {
    const { log } = this.options
    try {
      await dataDisk.writeInBackground(removal(this.#path))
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
    const { clusterId, nodeId, clock } = this.options
    const start = clock.monotonic()
    const known = this.read()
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
      this.options.log.warn("cannot save the copy of the cluster state", { why: asOvlError(error).message })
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
  return Bun.SHA256.hash(text, "hex")
}
