/**
 * Moves damaged state files aside, and reports them. The moved copy is the only record of the damage, and outlasts
 * restarts. The warning, and the node's cautious behaviour (`safeSide`), end when the operator removes the copy.
 */
import { chmodSync, lstatSync, readdirSync, renameSync, rmSync, type Stats, truncateSync } from "node:fs"
import { join } from "node:path"
import { messageOf, tryOr } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { shellWord } from "../../base/shell-word.ts"
import type { StateFileKind } from "./data-files.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** Suffixes of the copies of a damaged file. When all are in use, a further copy replaces the last copy. */
const COPY_SUFFIXES = [".damaged", ".damaged.2", ".damaged.3", ".damaged.4"]

export class DamagedFiles {
  /** The kind of each damaged file, by the path of the original. */
  readonly #kinds = new Map<string, StateFileKind>()
  /** Damaged files that could not be moved. */
  readonly #inPlace = new Set<string>()

  /** `mayMove` is true only in the daemon. Other programs must not move files, because the daemon may be running. */
  constructor(
    private readonly log: Log,
    private readonly mayMove: boolean,
  ) {}

  /** Notes the copies that earlier daemons have made of this file. */
  findCopies(path: string, kind: StateFileKind): void {
    if (copiesOf(path).length > 0) this.#kinds.set(path, kind)
  }

  /** Records a damaged file and tries to move it aside. Returns whether its path is free afterwards. */
  add(path: string, kind: StateFileKind, why: string): boolean {
    this.#kinds.set(path, kind)
    this.#inPlace.add(path)
    if (!this.mayMove) return false
    this.log.error("a state file is damaged", { path, why, lost: kind.lost })
    try {
      this.moveAside(path)
    } catch (error) {
      this.log.error("cannot keep a damaged state file aside", { path, why: messageOf(error) })
    }
    return !this.#inPlace.has(path)
  }

  /** Moves a damaged file aside if it is still at `path`. Call before writing the file. Throws the system's error. */
  moveAside(path: string): void {
    if (!this.#inPlace.has(path)) return
    const stats = statsOf(path)
    if (stats) {
      const copy = path + (COPY_SUFFIXES.find((suffix) => !statsOf(path + suffix)) ?? COPY_SUFFIXES.at(-1))
      if (!stats.isSymbolicLink()) chmodSync(path, stats.isDirectory() ? 0o700 : 0o600)
      rmSync(copy, { recursive: true, force: true })
      renameSync(path, copy)
    }
    this.#inPlace.delete(path)
  }

  has(path: string): boolean {
    return this.#kinds.has(path) && this.#remainsOf(path).length > 0
  }

  /** Removes the file's copies, which ends the report. Throws the system's error. */
  remove(path: string): void {
    for (const each of this.#remainsOf(path)) rmSync(each, { recursive: true, force: true })
    this.#inPlace.delete(path)
    this.#kinds.delete(path)
  }

  /** Empties the copies that may hold records of other tenants. They stay reported. Throws the system's error. */
  eraseForeignRecords(): void {
    for (const [path, { holdsTenantRecords }] of this.#kinds)
      if (holdsTenantRecords) this.#remainsOf(path).forEach(empty)
  }

  problems(): Problem[] {
    return [...this.#kinds].flatMap(([path, { lost, safeSide, remedy }]): Problem[] => {
      const remains = this.#remainsOf(path)
      if (remains.length === 0) return []
      const state = remains.includes(path) ? "is damaged" : `was damaged, and is kept as ${remains.at(-1)}`
      const message = `${path} ${state}. May be lost: ${lost}; ${safeSide}`
      const remove = `\`rm -rf ${remains.map(shellWord).join(" ")}\` clears this warning`
      return [newProblem("state_file_damaged", { message, hint: remedy ? `${remedy}; then ${remove}` : remove })]
    })
  }

  #remainsOf(path: string): string[] {
    return this.#inPlace.has(path) && statsOf(path) ? [...copiesOf(path), path] : copiesOf(path)
  }
}

function copiesOf(path: string): string[] {
  return COPY_SUFFIXES.map((suffix) => path + suffix).filter(statsOf)
}

/** Returns the lstat(2) result, which does not follow a symbolic link; undefined if the entry does not exist. */
export function statsOf(path: string): Stats | undefined {
  return tryOr(undefined, () => lstatSync(path, { throwIfNoEntry: false }))
}

function empty(path: string): void {
  const stats = lstatSync(path)
  if (stats.isFile()) truncateSync(path)
  if (stats.isDirectory()) for (const name of readdirSync(path)) rmSync(join(path, name), { recursive: true })
}
