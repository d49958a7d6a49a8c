/**
 * Facts about running containers that must outlast the daemon, one small file each in the data directory. They are not
 * synced to disk: containers do not outlast a loss of power either.
 */
import type * as z from "zod"
import type { StateFileKind } from "../../../agent/host/data-files.ts"
import type { StateFile, StateFiles } from "../../../agent/host/state-file.ts"
import { messageOf } from "../../../base/errors.ts"

export class ContainerFiles<Value> {
  readonly #values = new Map<string, Value>()
  /** The keys whose file was damaged when the daemon started. */
  #damaged: string[] = []

  constructor(
    private readonly stateFiles: StateFiles,
    private readonly kind: StateFileKind,
    private readonly schema: z.ZodType<Value>,
  ) {
    for (const key of stateFiles.list(kind)) {
      const file = this.#file(key)
      const value = file.load()
      if (value !== null) this.#values.set(key, value)
      if (file.isDamaged) this.#damaged.push(key)
    }
  }

  get all(): ReadonlyMap<string, Value> {
    return this.#values
  }

  /**
   * Stores a value under `key`, which must be a valid file name. A failure is only logged, because a full disk must not
   * fail the start of a container.
   */
  set(key: string, value: Value): void {
    if (Bun.deepEquals(value, this.#values.get(key))) return
    this.#values.set(key, value)
    this.#file(key).changed()
  }

  delete(key: string): void {
    if (this.#values.delete(key)) this.#remove(key)
  }

  /**
   * Removes the damaged files of containers that have ended, which loses nothing. A power cut may leave empty files.
   */
  forgetDamaged(hasEnded: (key: string) => boolean): void {
    for (const key of this.#damaged.filter(hasEnded)) {
      this.#values.delete(key)
      this.#remove(key)
    }
    this.#damaged = this.#damaged.filter((key) => !hasEnded(key))
  }

  #remove(key: string): void {
    const file = this.#file(key)
    try {
      file.remove()
    } catch (error) {
      this.stateFiles.log.warn("cannot remove a state file", { path: file.path, why: messageOf(error) })
    }
  }

  #file(key: string): StateFile<Value> {
    const path = this.stateFiles.pathOf(this.kind, key)
    return this.stateFiles.open(this.kind, this.schema, { path, content: () => this.#values.get(key) ?? null })
  }
}
