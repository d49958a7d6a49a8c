/** A temporary file for data that is not validated yet, such as an uploaded snapshot. */
import { closeSync, openSync, readSync, rmSync, writeSync } from "node:fs"
import type { OvlError } from "../../base/errors.ts"
import type { Scratch } from "./backend.ts"

/** A temporary file whose content has no meaning after a restart. A file left by a crash is overwritten. */
export class ScratchFile implements Scratch {
  readonly #path: string
  readonly #fd: number
  readonly #explain: (thrown: unknown) => OvlError
  #length = 0

  constructor(path: string, explain: (thrown: unknown) => OvlError) {
    this.#path = path
    this.#explain = explain
    try {
      this.#fd = openSync(path, "w+", 0o600)
    } catch (thrown) {
      throw explain(thrown)
    }
  }

  append(bytes: Uint8Array): void {
    try {
      for (let done = 0; done < bytes.length;)
        done += writeSync(this.#fd, bytes, done, bytes.length - done, this.#length + done)
    } catch (thrown) {
      throw this.#explain(thrown)
    }
    this.#length += bytes.length
  }

  read(offset: number, length: number): Uint8Array {
    const bytes = new Uint8Array(Math.max(0, Math.min(length, this.#length - offset)))
    for (let done = 0; done < bytes.length;) {
      const count = readSync(this.#fd, bytes, done, bytes.length - done, offset + done)
      if (count === 0) throw this.#explain(new Error("the temporary file is truncated"))
      done += count
    }
    return bytes
  }

  discard(): void {
    closeSync(this.#fd)
    rmSync(this.#path, { force: true })
  }
}
