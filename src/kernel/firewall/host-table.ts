/**
 * The host's nf_tables table `inet ovl`: the source filter, the takeover filter and the published ports.
 *
 * The ports must stay in this table. Version 0.2 writes its own port rules and then replaces the table whole, so after
 * a downgrade no packet is lost and no map is left behind.
 */
import { isErrno, LinuxError, nullOnErrno } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { FirewallState, PublishedPort } from "../../model/kernel/firewall.ts"
import type { Table } from "../tables/table.ts"
import { portElements, portFamilies, portMapChains, portMaps } from "./port-map.ts"
import { sourceFilterChains } from "./source-filter.ts"
import { takeoverChains } from "./takeover-filter.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import { UNSUPPORTED } from "../../netlink/nfnetlink.ts"
import { type Contents, NO_CONTENTS } from "../tables/contents.ts"

const TABLE = "ovl"

type TableState = Pick<FirewallState, "egress" | "formerOwners" | "tunnel">

export function hostTable(state: TableState, hasPortMap: boolean): Table {
  const families = hasPortMap ? portFamilies(state) : []
  const chains = [
    ...sourceFilterChains(state.egress),
    ...takeoverChains(state.formerOwners),
    ...portMapChains(families, state.tunnel === true),
  ]
  return { family: "inet", name: TABLE, chains, maps: portMaps(families) }
}

export class HostTable {
  /** False once the kernel has refused the maps or their rules. The ports are then rules of iptables. */
  hasPortMap = true

  /** True on a kernel whose nf_tables lack the family `inet`, unless ports still have to move to iptables. */
  matches(state: TableState): boolean {
    return nullOnErrno(UNSUPPORTED, () => this.table(state).matches(this.contents(state))) ?? !this.hasMaps(state)
  }

  /** Returns false if the table was as wanted. A table without chains is removed. */
  apply(state: TableState): boolean {
    try {
      return this.table(state).ensure(this.contents(state))
    } catch (error) {
      const hasMaps = this.hasMaps(state)
      // ENOENT: the kernel lacks the chain type `nat`, or an expression.
      if (!isErrno(error, ...UNSUPPORTED, ...(hasMaps ? ["ENOENT"] : []))) throw error
      if (!hasMaps) return false
      this.hasPortMap = false
      return this.apply(state)
    }
  }

  /** Reads nothing. Returns false, and changes nothing, if the table is not as `apply` left it. */
  changePorts(state: TableState, gone: readonly PublishedPort[], added: readonly PublishedPort[]): boolean {
    const families = portFamilies(state)
    const table = new OwnedTable(HOST_NAMESPACE, { family: "inet", name: TABLE, chains: [] })
    try {
      table.changeElements(portElements(families, gone), portElements(families, added))
      return true
    } catch (error) {
      if (error instanceof LinuxError) return false
      throw error
    }
  }

  /** A new one each time, so that `ensure` reads the kernel: `changePorts` and other programs write in between. */
  private table(state: TableState): OwnedTable {
    return new OwnedTable(HOST_NAMESPACE, hostTable(state, this.hasPortMap))
  }

  private contents(state: TableState): Contents {
    if (!this.hasMaps(state)) return NO_CONTENTS
    return { chains: new Map(), elements: portElements(portFamilies(state), state.egress?.published ?? []) }
  }

  private hasMaps(state: TableState): boolean {
    return this.hasPortMap && portFamilies(state).length > 0
  }
}
