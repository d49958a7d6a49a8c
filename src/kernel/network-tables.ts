/** Reads and writes the tables of a network's namespace, so that the watch ignores the writes and few reads are needed. */
import { OvlError } from "../base/errors.ts"
import { LinuxError } from "../linux/errno.ts"
import type { NamespacePath } from "../model/kernel/dataplane.ts"
import { FAMILY_INET, type NetfilterSocket, type NftChange } from "../netlink/nfnetlink.ts"
import { namespaceNotFound } from "./apply/errors.ts"
import type { NamespaceSockets, OpenNamespace } from "./namespace-sockets.ts"

export interface TableAccess {
  /** As nft(8) names the table. */
  name: string
  /** Of the error for a write that the kernel refuses. */
  code: "service_rules_refused" | "rules_refused"
}

export class NetworkTables {
  /** `unnoticed` runs a write whose notifications the watch must ignore. */
  constructor(
    private readonly namespaces: NamespaceSockets,
    private readonly unnoticed: (ns: NamespacePath, write: () => void) => void,
  ) {}

  /** Errors: netns_not_found. */
  inside<T>(ns: NamespacePath, use: (open: OpenNamespace) => T): T {
    const result = this.namespaces.with(ns, (open) => ({ value: use(open) }))
    if (result === null) throw namespaceNotFound(ns)
    return result.value
  }

  /** The result of `compare`. With `isKnown` it is called only if others have changed the rules since the table matched. */
  difference(
    ns: NamespacePath,
    { name }: TableAccess,
    isKnown: boolean,
    compare: (socket: NetfilterSocket) => string[] | null,
  ): string[] | null {
    return this.inside(ns, (open) => {
      let difference: string[] | null = []
      if (isKnown && open.isVerified(name)) return difference
      open.verifyTable(name, (socket) => {
        difference = compare(socket)
        return difference?.length === 0
      })
      return difference
    })
  }

  /** `write` replaces the whole table, or removes it. */
  replace(ns: NamespacePath, table: TableAccess, isWanted: boolean, write: () => void): void {
    this.#write(ns, table, (open) => {
      write()
      open.verifyTable(table.name, () => isWanted)
    })
  }

  /** One transaction in the family `inet`. The namespace's tables need no new comparison after it. */
  commit(ns: NamespacePath, table: TableAccess, changes: readonly NftChange[]): void {
    if (changes.length > 0) this.#write(ns, table, (open) => open.commit(changes, FAMILY_INET))
  }

  #write(ns: NamespacePath, { name, code }: TableAccess, change: (open: OpenNamespace) => void): void {
    try {
      this.unnoticed(ns, () => this.inside(ns, change))
    } catch (cause) {
      if (!(cause instanceof LinuxError)) throw cause
      const hint = "`ovl doctor` names missing kernel modules"
      throw new OvlError(code, `table ${name}: ${cause.message}`, { hint, cause })
    }
  }
}
