/** The nf_tables of one namespace: sockets that are opened at first use, and the tables that need no new comparison. */
import type { NamespaceRef } from "../../linux/namespaces.ts"
import { NetfilterSocket, type NftChange } from "../../netlink/nfnetlink.ts"

export class RulesetHandle {
  #socket: NetfilterSocket | undefined
  /** The socket that owns the tables which end with this process. */
  #owner: NetfilterSocket | undefined
  /** The nf_tables generation at which each table was last known to be as wanted. Each `commit` advances it. */
  readonly #verified = new Map<string, number>()

  constructor(private readonly namespace: NamespaceRef) {}

  /** Runs `use` with a temporary ruleset of the namespace. `""` means this thread's namespace. */
  static use<T>(namespace: NamespaceRef, use: (ruleset: RulesetHandle) => T): T {
    const ruleset = new RulesetHandle(namespace)
    try {
      return use(ruleset)
    } finally {
      ruleset.release()
    }
  }

  get socket(): NetfilterSocket {
    this.#socket ??= NetfilterSocket.open(this.namespace)
    return this.#socket
  }

  /** True while a socket is open that may own tables, which `release` would remove. */
  get hasOwner(): boolean {
    return this.#owner !== undefined
  }

  /**
   * Commits one transaction, after which verified tables stay verified. Set `asOwner` for a table that ends with this
   * process; if the kernel then refuses the transaction, all such tables are removed.
   */
  commit(changes: readonly NftChange[], family: number, asOwner = false): void {
    const before = this.#verified.size > 0 ? this.socket.generation() : null
    try {
      if (asOwner) this.#owner ??= NetfilterSocket.open(this.namespace)
      ;(asOwner ? this.#owner! : this.socket).commit(changes, family)
    } catch (error) {
      // The socket is discarded, because further answers to the failed transaction may wait in it.
      if (asOwner) this.closeOwner()
      else this.#releaseSocket()
      throw error
    }
    if (before === null) return
    const after = Math.min(before + 1, this.socket.generation() ?? 0)
    for (const [table, generation] of this.#verified) if (generation === before) this.#verified.set(table, after)
  }

  /**
   * Records that the table was as wanted at this generation, or with null that it is not. The record holds until
   * anything but `commit` changes a rule.
   */
  setVerified(table: string, generation: number | null): void {
    if (generation === null) this.#verified.delete(table)
    else this.#verified.set(table, generation)
  }

  moveVerified(from: string, to: string): void {
    this.setVerified(to, this.#verified.get(from) ?? null)
    this.#verified.delete(from)
  }

  isVerified(table: string): boolean {
    return this.#verified.has(table) && this.#verified.get(table) === this.socket.generation()
  }

  /** Removes the tables that end with this process. It blocks for some ten milliseconds if there are any. */
  closeOwner(): void {
    this.#owner?.close()
    this.#owner = undefined
  }

  /** Closes the sockets without blocking. */
  release(): void {
    this.#owner?.release()
    this.#owner = undefined
    this.#releaseSocket()
  }

  #releaseSocket(): void {
    this.#socket?.release()
    this.#socket = undefined
    this.#verified.clear()
  }
}
