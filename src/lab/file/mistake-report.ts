/** Collects the mistakes that are found in a file that matches the schema: references, addresses, duplicates. */
import { OvlError } from "../../base/errors.ts"
import { foldName } from "../../model/names.ts"
import type { LabFileMistake } from "./file-error.ts"
import { type Path, pathText, type YamlSource } from "./yaml-source.ts"

export class MistakeReport {
  readonly mistakes: LabFileMistake[] = []
  readonly #source: YamlSource

  constructor(source: YamlSource) {
    this.#source = source
  }

  /** Reports the value at this path, or its parent if it is missing. */
  add(path: Path, why: string): void {
    this.mistakes.push({ ...this.#source.place(path), what: pathText(path), why })
  }

  /** Reports the key at this path. */
  addForKey(path: Path, why: string): void {
    this.mistakes.push({ ...this.#source.keyPlace(path), what: pathText(path), why })
  }

  /** Returns the result of `check`; if that throws an OvlError, reports its message and returns null. */
  validate<T>(path: Path, check: () => T): T | null {
    try {
      return check()
    } catch (error) {
      if (!(error instanceof OvlError)) throw error
      this.add(path, error.hint.startsWith("did you mean") ? `${error.message}: ${error.hint}` : error.message)
      return null
    }
  }

  /** The source text of a scalar. */
  text(path: Path): string {
    return this.#source.textOf(path) ?? ""
  }
}

/** Values that must be unique, such as names and addresses, and their owners. Case is ignored. */
export class UniqueValues {
  readonly #owners = new Map<string, string>()

  /** Assigns the value to `owner` and returns null; if it has an owner already, returns that one. */
  claim(value: string, owner: string): string | null {
    const known = this.#owners.get(foldName(value))
    if (known !== undefined) return known
    this.#owners.set(foldName(value), owner)
    return null
  }

  has(value: string): boolean {
    return this.#owners.has(foldName(value))
  }
}
