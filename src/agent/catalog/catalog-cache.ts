/**
 * Keeps the catalog on disk, so that a start without any server restores the data plane. The file has a checksum, a
 * header line and the catalog; a damaged file is kept aside.
 */
import { createHash } from "node:crypto"
import { renameSync, rmSync, statSync } from "node:fs"
import { type FileHandle, open } from "node:fs/promises"
import { dirname } from "node:path"
import * as z from "zod"
import { Timer } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { parseJson } from "../../base/json.ts"
import { type Change, featureOf } from "../../model/catalog.ts"
import { logPositionSchema } from "../../model/log-position.ts"
import type { AgentContext } from "../components.ts"
import { writeFileAtomic } from "../host/atomic-files.ts"
import { statsOf } from "../host/damaged-files.ts"
import { STATE_FILES } from "../host/data-files.ts"
import { readRegularFile, type StateFiles } from "../host/state-file.ts"
import type { CatalogSnapshot } from "./catalog-replica.ts"

const CATALOG_CACHE_MAX_BYTES = 134_217_728
/** Shortest time between two writes. */
const CATALOG_CACHE_PAUSE_MS = 1_000
/** Serialising takes at most this fraction of the time: after N ms of it, the next write waits for factor * N ms. */
const CATALOG_CACHE_PAUSE_FACTOR = 20

const headerSchema = z.object({
  /** 2: with kinds of records that 0.1.0 and 0.2.0 do not know, so that they ignore the file. */
  format: z.literal([1, 2]),
  clusterId: z.string(),
  nodeId: z.string(),
  revision: z.int().positive(),
  epoch: z.int(),
  position: logPositionSchema.optional(),
  networks: z.array(z.string()).nullable(),
})

export interface CatalogCacheOptions extends Pick<AgentContext, "nodeId" | "clusterId" | "clock" | "log"> {
  stateFiles: StateFiles
}

export class CatalogCache {
  readonly #options: CatalogCacheOptions
  readonly #path: string
  readonly #read: () => CatalogSnapshot | null
  readonly #timer: Timer
  #pauseMs = CATALOG_CACHE_PAUSE_MS
  #writing: Promise<void> | null = null
  /** The catalog has changed since the last write. */
  #stale = false
  /** Of the last write. */
  #failure: unknown = null

  /** `read` returns the catalog to write. */
  constructor(options: CatalogCacheOptions, read: () => CatalogSnapshot | null) {
    this.#options = options
    this.#path = options.stateFiles.pathOf(STATE_FILES.catalog)
    this.#timer = new Timer(options.clock, () => this.#startWrite())
    this.#read = read
  }

  /** Null where there is no usable file, or it is not wanted. */
  load(isWanted: (known: CatalogSnapshot) => boolean = () => true): CatalogSnapshot | null {
    const { stateFiles, clusterId, nodeId, log } = this.#options
    const path = this.#path
    if (!statsOf(path)) return null
    const text = stateFiles.read(path, STATE_FILES.catalog, () => readChecked(path))
    const known = text === null ? "it is damaged" : parse(text, { clusterId, nodeId })
    if (typeof known === "string") log.warn("ignoring the cached catalog", { path, why: known })
    if (typeof known === "string" || !isWanted(known)) return null
    log.info("using the cached catalog until a server answers", { revision: known.revision })
    return known
  }

  /** Schedules a write; further changes until then go into the same one. */
  changed(): void {
    this.#stale = true
    if (!this.#writing) this.#timer.setUnlessPending(this.#pauseMs)
  }

  /** Resolves when the changes so far are on disk, or writing them has failed. Calls at the same time share a write. */
  async flush(): Promise<void> {
    // A write in progress may have an older catalog.
    await this.#writing
    if (this.#stale && !this.#timer.isClosed) this.#startWrite()
    await this.#writing
  }

  /** As `flush`, but rejects with the system's error. */
  async save(): Promise<void> {
    await this.flush()
    if (this.#failure !== null) throw this.#failure
  }

  /** Writes pending changes synchronously. Resolves when a write in progress has ended too; none follows. */
  async close(): Promise<void> {
    this.#timer.close()
    try {
      const text = this.#stale ? this.#text() : null
      if (text !== null) writeFileAtomic(this.#path, text, 0o600)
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

  /** Only the serialisation blocks the event loop; CATALOG_CACHE_PAUSE_FACTOR limits its share of the time. */
  async #write(): Promise<void> {
    this.#stale = false
    try {
      const start = this.#options.clock.monotonic()
      const text = this.#text()
      const tookMs = this.#options.clock.monotonic() - start
      this.#pauseMs = Math.max(CATALOG_CACHE_PAUSE_MS, tookMs * CATALOG_CACHE_PAUSE_FACTOR)
      if (text !== null) await this.#replace(text)
      this.#failure = null
    } catch (error) {
      this.#stale = true
      this.#logFailure(error)
    }
  }

  /**
   * Writes a temporary file, syncs and renames it, and syncs the directory: a reader finds the old file or the new one.
   */
  async #replace(text: string): Promise<void> {
    const path = this.#path
    // Always the same name, so that killed daemons do not leave a file each.
    const temporaryPath = `${path}.next`
    try {
      await withFile(temporaryPath, "w", async (file) => {
        await file.writeFile(text)
        await file.sync()
      })
      // Synchronous, so that `close` cannot write a newer file between this check and the rename.
      if (this.#timer.isClosed && this.#stale) return rmSync(temporaryPath)
      renameSync(temporaryPath, path)
    } catch (error) {
      rmSync(temporaryPath, { force: true })
      throw error
    }
    await withFile(dirname(path), "r", (dir) => dir.sync())
  }

  #text(): string | null {
    const known = this.#read()
    if (known === null) return null
    const { clusterId, nodeId } = this.#options
    const { revision, epoch, position, networks, changes } = known
    const format = changes.some((change) => featureOf(change) !== undefined) ? 2 : 1
    const header = JSON.stringify({ format, clusterId, nodeId, revision, epoch, position, networks })
    const body = JSON.stringify(changes)
    const text = `${header}\n${body}\n`
    if (text.length > CATALOG_CACHE_MAX_BYTES)
      throw new Error(`the catalog is larger than ${CATALOG_CACHE_MAX_BYTES} bytes`)
    return `${checksum(text)}\n${text}`
  }

  #logFailure(error: unknown): void {
    if (this.#failure === null)
      this.#options.log.warn("cannot write the catalog cache", { why: asOvlError(error).message })
    this.#failure = error
  }
}

/** The text after the checksum. Throws if the file is damaged. */
function readChecked(path: string): string {
  if (statSync(path).size > CATALOG_CACHE_MAX_BYTES) throw new Error("the file is too large")
  const text = readRegularFile(path)
  const line = text.indexOf("\n")
  const rest = text.slice(line + 1)
  if (line < 0 || text.slice(0, line) !== checksum(rest)) throw new Error("the checksum does not match")
  return rest
}

/** The catalog, or the reason why an intact file is of no use. */
function parse(text: string, self: { clusterId: string; nodeId: string }): CatalogSnapshot | string {
  const end = text.indexOf("\n")
  const header = parseJson(headerSchema, text.slice(0, end))
  if (!header) return "a newer version has written the file"
  if (header.clusterId !== self.clusterId || header.nodeId !== self.nodeId) return "the file belongs to another node"
  const { revision, epoch, position, networks } = header
  return { revision, epoch, position, networks, changes: JSON.parse(text.slice(end + 1)) as Change[] }
}

function checksum(text: string): string {
  return createHash("sha256").update(text).digest("hex")
}

async function withFile(path: string, flags: string, use: (file: FileHandle) => Promise<void>): Promise<void> {
  const file = await open(path, flags, 0o600)
  try {
    await use(file)
  } finally {
    await file.close()
  }
}
