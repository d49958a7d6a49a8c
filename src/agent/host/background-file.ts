/**
 * Replaces a file atomically without blocking the event loop. Each step can take seconds on a busy disk, the rename
 * too.
 */
import { rmSync } from "node:fs"
import { type FileHandle, open, rename, rm } from "node:fs/promises"
import { dirname } from "node:path"

interface Write {
  content: string | Uint8Array
  isCancelled: boolean
  done: Promise<boolean>
}

/**
 * Numbers the instances, so that each has its own temporary file. The cancelled write of a closed instance may still
 * run when the same path is opened again.
 */
let instances = 0

export class BackgroundFile {
  /**
   * The file that is written before the rename. `StateFiles.start` removes such files that a killed daemon has left.
   */
  readonly #temporaryPath: string
  #running: Write | null = null
  #waiting: Write | null = null

  /** If `durable` is false, neither the file nor its directory is synced to disk. */
  constructor(
    private readonly path: string,
    private readonly durable = true,
  ) {
    // The name has the form that `writeFileAtomic` uses, but its leading 0 keeps the number from matching a pid.
    this.#temporaryPath = `${path}.0${++instances}.new`
  }

  /**
   * Replaces the file's content. Resolves to true when the file has this content or a later one, and to false after
   * `cancel`. Calls during a write share the next write. Rejects with the system's error.
   */
  replace(content: string | Uint8Array): Promise<boolean> {
    if (this.#waiting) {
      Object.assign(this.#waiting, { content, isCancelled: false })
      return this.#waiting.done
    }
    const earlier = Promise.allSettled([this.#running?.done])
    const write: Write = { content, isCancelled: false, done: earlier.then(() => this.#run(write)) }
    this.#waiting = write
    return write.done
  }

  /**
   * No earlier `replace` changes the file after this has returned. Call it before the file is written in another way.
   */
  cancel(): void {
    if (this.#waiting) this.#waiting.isCancelled = true
    if (!this.#running) return
    this.#running.isCancelled = true
    // Remove the temporary file, so that a rename that is under way finds nothing to rename.
    rmSync(this.#temporaryPath, { force: true })
  }

  /** Removes the file, if it exists. Call it while no `replace` is pending. Rejects with the system's error. */
  async remove(): Promise<void> {
    await rm(this.path, { force: true })
    await this.#syncDirectory()
  }

  async #syncDirectory(): Promise<void> {
    if (this.durable) await withFile(dirname(this.path), "r", (dir) => dir.sync())
  }

  async #run(write: Write): Promise<boolean> {
    this.#waiting = null
    if (write.isCancelled) return false
    this.#running = write
    try {
      await this.#writeTemporary(write.content)
      if (write.isCancelled) return await this.#discard()
      await rename(this.#temporaryPath, this.path)
      await this.#syncDirectory()
      return true
    } catch (error) {
      await this.#discard()
      if (write.isCancelled) return false
      throw error
    } finally {
      this.#running = null
    }
  }

  #writeTemporary(content: string | Uint8Array): Promise<void> {
    return withFile(this.#temporaryPath, "w", async (file) => {
      await file.writeFile(content)
      if (this.durable) await file.sync()
    })
  }

  async #discard(): Promise<false> {
    await rm(this.#temporaryPath, { force: true })
    return false
  }
}

async function withFile(path: string, flags: string, use: (file: FileHandle) => Promise<void>): Promise<void> {
  const file = await open(path, flags, 0o600)
  try {
    await use(file)
  } finally {
    await file.close()
  }
}
