/** The nf_tables of one namespace: sockets that are opened at first use, and the tables that need no new comparison. */
import type { NamespaceRef } from "../../linux/namespaces.ts"
import { NetfilterSocket, type NftChange } from "../../netlink/nfnetlink.ts"

export class Ruleset {
  #socket: NetfilterSocket | undefined
  /** Tables that end with this process belong to it. */
  #owner: NetfilterSocket | undefined
  /** By table: the generation of nf_tables at which it was as wanted, moved on by each `commit`. */
  readonly #verified = new Map<string, number>()

  constructor(private readonly namespace: NamespaceRef) {}

  /** `""` is this thread's namespace. */
  static use<T>(namespace: NamespaceRef, use: (ruleset: Ruleset) => T): T {
    const ruleset = new Ruleset(namespace)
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

  /** True while `release` may remove a table. */
  get hasOwner(): boolean {
    return this.#owner !== undefined
  }

  /**
   * As `NetfilterSocket.commit`. Verified tables stay verified. `asOwner`: for a table that ends with this process; if
   * the kernel refuses, all such tables are gone.
   */
  commit(changes: readonly NftChange[], family: number, asOwner = false): void {
    const before = this.#verified.size > 0 ? this.socket.generation() : null
    try {
      if (asOwner) this.#owner ??= NetfilterSocket.open(this.namespace)
      ;(asOwner ? this.#owner! : this.socket).commit(changes, family)
    } catch (error) {
      // Further answers may wait in the socket.
      if (asOwner) this.closeOwner()
      else this.#releaseSocket()
      throw error
    }
    if (before === null) return
    const after = Math.min(before + 1, this.socket.generation() ?? 0)
    for (const [table, generation] of this.#verified) if (generation === before) this.#verified.set(table, after)
  }

  /** The table was as wanted at this generation; null: it is not. That holds until anything but `commit` changes a rule. */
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
