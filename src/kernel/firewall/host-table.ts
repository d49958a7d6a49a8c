/**
 * The host's nf_tables table `inet ovl`: the source filter, the takeover filter, the published ports, and the records
 * of forwarded connections.
 */
import { isErrno, LinuxError, nullOnErrno } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { FirewallState, PublishedPort } from "../../model/kernel/firewall.ts"
import type { Table } from "../tables/table.ts"
import { forwardingChains, forwardingSets } from "./forwarding-records.ts"
import { portElements, portFamilies, portMapChains, portMaps } from "./port-map.ts"
import { sourceFilterChain } from "./source-filter.ts"
import { takeoverChains } from "./takeover-filter.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import { UNSUPPORTED } from "../../netlink/nfnetlink.ts"
import { type Contents, NO_CONTENTS } from "../tables/contents.ts"

export const HOST_TABLE = "ovl"

type TableState = Pick<FirewallState, "egress" | "gatewayBridge" | "formerOwners" | "tunnel">

export function hostTable(state: TableState, hasPortMap: boolean, mayRecord = true): Table {
  const { egress } = state
  const families = hasPortMap ? portFamilies(state) : []
  const isRecording = mayRecord && hasWayOut(state)
  const ofEgress = isRecording ? forwardingChains(state) : egress && [sourceFilterChain(egress)]
  const chains = [
    ...(ofEgress ?? []),
    ...takeoverChains(state.formerOwners),
    ...portMapChains(families, state.tunnel === true),
  ]
  const expiringSets = isRecording ? forwardingSets(state) : {}
  return { family: "inet", name: HOST_TABLE, chains, maps: portMaps(families), expiringSets }
}

function hasWayOut({ egress, gatewayBridge }: TableState): boolean {
  return egress !== null || gatewayBridge !== undefined
}

export class HostTable {
  /**
   * False once the kernel has refused the nf_tables maps of published ports, or their rules. Published ports are then
   * rules of iptables.
   */
  hasPortMap = true
  /** False once the kernel has refused the records of forwarded connections. Egress and ports are then not observed. */
  private mayRecord = true

  /**
   * Returns true if the host's table `inet ovl` is as wanted. On a kernel whose nf_tables lacks the family `inet` it
   * returns true too, unless published ports still have to move to iptables.
   */
  matches(state: TableState): boolean {
    return nullOnErrno(UNSUPPORTED, () => this.table(state).matches(this.contents(state))) ?? !this.hasMaps(state)
  }

  /**
   * Writes the host's table `inet ovl`, or removes it if it would have no chains. Returns false if the table was
   * already as wanted.
   */
  apply(state: TableState): boolean {
    try {
      return this.table(state).ensure(this.contents(state))
    } catch (error) {
      if (this.mayRecord && hasWayOut(state) && isErrno(error, "ENOENT", ...UNSUPPORTED)) {
        this.mayRecord = false
        return this.apply(state)
      }
      const hasMaps = this.hasMaps(state)
      // ENOENT: the kernel lacks the chain type `nat`, or an expression.
      if (!isErrno(error, ...UNSUPPORTED, ...(hasMaps ? ["ENOENT"] : []))) throw error
      if (!hasMaps) return false
      // The maps may have been all that the kernel refuses, so the records get another try.
      this.hasPortMap = false
      this.mayRecord = true
      return this.apply(state)
    }
  }

  /**
   * Removes and adds published ports without reading the table. Returns false, and changes nothing, if the table is not
   * as `apply` left it.
   */
  changePorts(state: TableState, gone: readonly PublishedPort[], added: readonly PublishedPort[]): boolean {
    const families = portFamilies(state)
    const table = new OwnedTable(HOST_NAMESPACE, { family: "inet", name: HOST_TABLE, chains: [] })
    try {
      table.changeElements(portElements(families, gone), portElements(families, added))
      return true
    } catch (error) {
      if (error instanceof LinuxError) return false
      throw error
    }
  }

  /**
   * Returns a new `OwnedTable` each time, so that `ensure` reads the kernel: `changePorts` and other programs write
   * between calls.
   */
  private table(state: TableState): OwnedTable {
    return new OwnedTable(HOST_NAMESPACE, hostTable(state, this.hasPortMap, this.mayRecord))
  }

  private contents(state: TableState): Contents {
    if (!this.hasMaps(state)) return NO_CONTENTS
    return { chains: new Map(), elements: portElements(portFamilies(state), state.egress?.published ?? []) }
  }

  private hasMaps(state: TableState): boolean {
    return this.hasPortMap && portFamilies(state).length > 0
  }
}
