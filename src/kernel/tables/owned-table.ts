/**
 * Keeps one of ovl's nf_tables tables, in any namespace and family. A feature supplies its base `Table` and the
 * `Contents` for its state. Every write is one transaction.
 */
import { LinuxError, nullOnErrno, unlessRefused } from "../../linux/errno.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { type NetfilterSocket, type NftChange, UNSUPPORTED } from "../../netlink/nfnetlink.ts"
import type { MapElements } from "../../netlink/nft-elements.ts"
import type { NamespaceSockets } from "../namespace-sockets.ts"
import { type Contents, compareContents, contentChanges, elementChanges, NO_CONTENTS } from "./contents.ts"
import { RulesetHandle } from "./ruleset-handle.ts"
import { creationOf, deletionIfExists, deletionOf, FAMILY_NUMBERS, hasTable, type Table } from "./table.ts"

const ENOENT = 2

/** The daemon's open sockets and its watch of kernel notifications, for the tables that change with endpoints. */
export interface TableContext {
  namespaces: NamespaceSockets
  /** Runs a write whose notifications the watch must not take for a change by others. */
  duringWrite: (ns: NamespacePath, write: () => void) => void
}

export interface TableOptions {
  /** The daemon's open sockets and its watch. Without a context, each call opens a socket of its own. */
  context?: TableContext
  /** Returns the socket that owns a table with `endsWithProcess`. Default: a socket of `context`. */
  owner?: () => NetfilterSocket
  /** Set this option to use `isVerified`. Each write in the namespace then reads the nf_tables generation twice. */
  tracksGeneration?: true
  /** The error for a write that the kernel refuses. Default: its `LinuxError`. */
  refusal?: (cause: LinuxError) => Error
  /** The error for a namespace that `context` does not find. Default: `LinuxError` ENOENT. */
  notFound?: (ns: NamespacePath) => Error
}

/**
 * Compares and writes one nf_tables table. If the wanted contents are null, or the base table has no chains, the table
 * must not exist.
 */
export class OwnedTable {
  /** The table's family and name as nft(8) writes them, such as `inet ovl`. */
  readonly name: string
  /** The contents of the last `ensure`, unless another write has followed. */
  #ensured: Contents | null = null

  constructor(
    private readonly ns: NamespacePath,
    private readonly base: Table,
    private readonly options: TableOptions = {},
  ) {
    this.name = `${base.family} ${base.name}`
  }

  /** Returns the names of the chains and sets that differ, or null if the table is missing or has no rules. */
  difference(wanted: Contents = NO_CONTENTS): string[] | null {
    return this.#with((ruleset) => {
      // The generation is read first, so that a change during the comparison leaves the table unverified.
      const generation = this.#generation(ruleset)
      const found = compareContents(ruleset.socket, this.base, wanted)
      const names = found && [...found.chains.map((name) => `chain ${name}`), ...found.sets.map((name) => `@${name}`)]
      ruleset.setVerified(this.name, names?.length === 0 ? generation : null)
      return names
    })
  }

  matches(wanted: Contents | null = NO_CONTENTS): boolean {
    return this.#mustExist(wanted) ? this.difference(wanted)?.length === 0 : !this.#exists()
  }

  /**
   * True if the table has matched or was replaced, and only writes through the same `context` have changed the
   * namespace's rules since. It does not read the table.
   */
  isVerified(): boolean {
    return this.#with((ruleset) => ruleset.isVerified(this.name))
  }

  /**
   * Corrects the table, and returns false if it was already as wanted. A packet may miss both tables while one replaces
   * the other, so only the difference is written where possible: the difference from the last call's contents, without
   * reading, or else from the installed elements.
   */
  ensure(wanted: Contents | null = NO_CONTENTS): boolean {
    if (!this.#mustExist(wanted)) return this.#remove()
    const changes = this.#ensured ? contentChanges(this.base, this.#ensured, wanted) : []
    const hasChanged = this.#write((ruleset) => this.#tryCommit(ruleset, changes) || this.#repair(ruleset, wanted))
    this.#ensured = wanted
    return hasChanged
  }

  /** Writes the whole table, whatever is installed. */
  replace(wanted: Contents | null = NO_CONTENTS): void {
    if (this.#mustExist(wanted)) this.#write((ruleset) => this.#replace(ruleset, wanted))
    else this.#remove()
  }

  /**
   * Writes the difference between `before` and `after` without reading the table. The two may cover only a part of the
   * contents.
   */
  change(before: Contents, after: Contents): void {
    this.#commitChanges(contentChanges(this.base, before, after))
  }

  /**
   * Deletes and adds elements without reading the table. The kernel refuses with ENOENT if the table or an element of
   * `gone` is missing, even if that element is added again.
   */
  changeElements(gone: MapElements, added: MapElements): void {
    this.#commitChanges(elementChanges(this.base, gone, added))
  }

  // `read` and `commit` serve a table that is too large to be read or written at once.

  read<T>(use: (socket: NetfilterSocket) => T): T {
    return this.#with(({ socket }) => use(socket))
  }

  commit(changes: readonly NftChange[]): void {
    this.#commitChanges(changes)
  }

  /**
   * Call this method before comparing or writing the table in parts, and call the returned function if the table is as
   * wanted afterwards. The table then counts as verified, unless another program has changed the namespace's rules in
   * between.
   */
  beginVerifying(): () => void {
    const inProgress = `${this.name} in progress`
    this.#with((ruleset) => {
      ruleset.setVerified(this.name, null)
      ruleset.setVerified(inProgress, this.#generation(ruleset))
    })
    return () => this.#with((ruleset) => ruleset.moveVerified(inProgress, this.name))
  }

  #mustExist(wanted: Contents | null): wanted is Contents {
    return wanted !== null && this.base.chains.length > 0
  }

  /** Returns true if the table exists, and false on a kernel that lacks nf_tables or the table's family. */
  #exists(): boolean {
    return nullOnErrno(UNSUPPORTED, () => this.#with(({ socket }) => hasTable(socket, this.base))) ?? false
  }

  #generation({ socket }: RulesetHandle): number | null {
    return this.options.tracksGeneration ? socket.generation() : null
  }

  #repair(ruleset: RulesetHandle, wanted: Contents): boolean {
    const found = compareContents(ruleset.socket, this.base, wanted)
    if (found?.chains.length === 0) {
      if (found.sets.length === 0) return false
      if (this.#tryCommit(ruleset, elementChanges(this.base, found.surplus, found.missing))) return true
    }
    this.#replace(ruleset, wanted)
    return true
  }

  #replace(ruleset: RulesetHandle, wanted: Contents): void {
    const creation = [...creationOf(this.base), ...contentChanges(this.base, NO_CONTENTS, wanted)]
    // A deletion waits for the kernel's readers, so it is only sent if the table exists.
    const write = () => this.#commit(ruleset, [...deletionIfExists(ruleset.socket, this.base), ...creation])
    // The write is tried twice, because another program may flush the rules between the check for the table and the
    // transaction.
    if (nullOnErrno(["ENOENT"], write) === null) write()
    ruleset.setVerified(this.name, this.#generation(ruleset))
  }

  #remove(): boolean {
    this.#ensured = null
    if (!this.#exists()) return false
    return this.#write((ruleset) => {
      ruleset.setVerified(this.name, null)
      return nullOnErrno(["ENOENT"], () => this.#commit(ruleset, [deletionOf(this.base)])) !== null
    })
  }

  /**
   * Commits the changes. Returns false if there are none or the kernel refuses them, as after another program has
   * changed the table.
   */
  #tryCommit(ruleset: RulesetHandle, changes: readonly NftChange[]): boolean {
    return changes.length > 0 && unlessRefused(() => this.#commit(ruleset, changes)) !== null
  }

  #commitChanges(changes: readonly NftChange[]): void {
    if (changes.length > 0) this.#write((ruleset) => this.#commit(ruleset, changes))
  }

  #commit(ruleset: RulesetHandle, changes: readonly NftChange[]): void {
    const { owner } = this.options
    const family = FAMILY_NUMBERS[this.base.family]
    const commit = () =>
      owner ? owner().commit(changes, family) : ruleset.commit(changes, family, this.base.endsWithProcess)
    if (this.options.context) this.options.context.duringWrite(this.ns, commit)
    else commit()
  }

  #write<T>(write: (ruleset: RulesetHandle) => T): T {
    const { refusal } = this.options
    this.#ensured = null
    try {
      return this.#with(write)
    } catch (error) {
      throw refusal && error instanceof LinuxError ? refusal(error) : error
    }
  }

  #with<T>(use: (ruleset: RulesetHandle) => T): T {
    const { context, notFound } = this.options
    if (!context) return RulesetHandle.use(this.ns, use)
    const result = context.namespaces.with(this.ns, ({ ruleset }) => ({ value: use(ruleset) }))
    if (result === null) throw notFound?.(this.ns) ?? new LinuxError(`open ${this.ns}`, ENOENT)
    return result.value
  }
}

/** Deletes a table of the host. Returns a line that names it, or none if it did not exist. */
export function removeHostTable(base: Table): string[] {
  const table = new OwnedTable(HOST_NAMESPACE, base)
  return table.ensure(null) ? [`nf_tables ${table.name}`] : []
}
