/** Replaces a file atomically without blocking the event loop. */
import { dataDisk } from "../../linux/files/disk-thread.ts"
import { removal, replacement } from "./atomic-files.ts"

interface Write {
  content: string | Uint8Array | null
  isCancelled: boolean
  done: Promise<boolean>
}

export class BackgroundFile {
  #running: Write | null = null
  #waiting: Write | null = null

  /** If `durable` is false, neither the file nor its directory is synced to disk. */
  constructor(
    private readonly path: string,
    private readonly options: { durable?: boolean; makesFolder?: boolean } = {},
  ) {}

  /**
   * Replaces the file's content; null removes the file. Resolves to true when the file has this content or a later one,
   * and to false after `cancel`. Calls during a write share the next write. Rejects with the system's error.
   */
  replace(content: Write["content"]): Promise<boolean> {
    if (this.#waiting) {
      Object.assign(this.#waiting, { content, isCancelled: false })
      return this.#waiting.done
    }
    const earlier = Promise.allSettled([this.#running?.done])
    const write: Write = { content, isCancelled: false, done: earlier.then(() => this.#run(write)) }
    this.#waiting = write
    return write.done
  }

  /** No earlier `replace` overtakes a later write of `dataDisk`. Call it before the file is written in another way. */
  cancel(): void {
    if (this.#waiting) this.#waiting.isCancelled = true
  }

  /** Removes the file, if it exists. Rejects with the system's error. */
  async remove(): Promise<void> {
    await this.replace(null)
  }

  async #run(write: Write): Promise<boolean> {
    const { path, options } = this
    const { content, isCancelled } = write
    this.#waiting = null
    if (isCancelled) return false
    this.#running = write
    await dataDisk.writeInBackground(
      content === null ? removal(path, options) : replacement(path, content, 0o600, options),
    )
    return true
  }
}
