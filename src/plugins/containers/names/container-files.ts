/**
 * Facts about running containers that must outlast the daemon, one small file each in the data directory. They are not
 * synced to disk: containers do not outlast a loss of power either.
 */
import { mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type * as z from "zod"
import { readTextIfExists } from "../../../agent/host/atomic-files.ts"
import { messageOf, tryOr } from "../../../base/errors.ts"
import { parseJson } from "../../../base/json.ts"
import type { Log } from "../../../base/log.ts"

/** In the data directory. */
export const CONTAINER_FILES_DIRECTORY = "containers"

export class ContainerFiles<Value> {
  readonly #directory: string
  readonly #log: Log
  readonly #values = new Map<string, Value>()

  /** Damaged files are ignored. */
  constructor({ dataDir, log }: { dataDir: string; log: Log }, kind: string, schema: z.ZodType<Value>) {
    this.#directory = join(dataDir, CONTAINER_FILES_DIRECTORY, kind)
    this.#log = log
    for (const key of tryOr([], () => readdirSync(this.#directory))) {
      const value = parseJson(schema, readTextIfExists(join(this.#directory, key)))
      if (value !== null) this.#values.set(key, value)
    }
  }

  get all(): ReadonlyMap<string, Value> {
    return this.#values
  }

  /** `key` must be a valid file name. */
  set(key: string, value: Value): void {
    const text = JSON.stringify(value)
    if (text === JSON.stringify(this.#values.get(key))) return
    this.#values.set(key, value)
    this.#change(() => {
      mkdirSync(this.#directory, { recursive: true, mode: 0o700 })
      writeFileSync(join(this.#directory, key), text, { mode: 0o600 })
    })
  }

  delete(key: string): void {
    if (this.#values.delete(key)) this.#change(() => rmSync(join(this.#directory, key), { force: true }))
  }

  /** A full disk must not fail the start of a container. */
  #change(write: () => void): void {
    try {
      write()
    } catch (error) {
      this.#log.warn("cannot save facts about a container", { directory: this.#directory, why: messageOf(error) })
    }
  }
}
