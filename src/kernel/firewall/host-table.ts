/**
 * The host's nf_tables table `inet ovl`: the source filter, the takeover filter and the published ports.
 *
 * The ports must stay in this table. Version 0.2 writes its own port rules and then replaces the table whole, so after
 * a downgrade no packet is lost and no map is left behind.
 */
import { isErrno, LinuxError, nullOnErrno } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { FirewallState, PublishedPort } from "../../model/kernel/firewall.ts"
import {
  DELETE_ELEMENT,
  FAMILY_INET,
  NEW_ELEMENT,
  NetfilterSocket,
  type NftChange,
  UNSUPPORTED,
} from "../../netlink/nfnetlink.ts"
import { changeMapElements, type MapElements, readElements } from "../../netlink/nft-elements.ts"
import { isTableInstalled, replaceTable, type Table } from "../tables/table.ts"
import { portElements, portFamilies, portMapChains, portMaps } from "./port-map.ts"
import { sourceFilterChains } from "./source-filter.ts"
import { takeoverChains } from "./takeover-filter.ts"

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
    const hasElements = () => this.elementChanges(state).length === 0
    // A dump can miss elements while the kernel resizes the map's hash table.
    const compare = () => this.hasRules(state) && (hasElements() || hasElements())
    return nullOnErrno(UNSUPPORTED, compare) ?? this.wantedElements(state).size === 0
  }

  /** Returns false if the table was as wanted. A table without chains is removed. */
  apply(state: TableState): boolean {
    try {
      // Another program may have flushed the rules between the reading and the transaction.
      return nullOnErrno(["ENOENT"], () => this.write(state)) ?? this.write(state)
    } catch (error) {
      const hasMaps = this.wantedElements(state).size > 0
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
    const changes = [
      ...changesOf(DELETE_ELEMENT, portElements(families, gone)),
      ...changesOf(NEW_ELEMENT, portElements(families, added)),
    ]
    try {
      commit(changes)
      return true
    } catch (error) {
      if (error instanceof LinuxError) return false
      throw error
    }
  }

  private write(state: TableState): boolean {
    if (!this.hasRules(state)) {
      const elements = changesOf(NEW_ELEMENT, this.wantedElements(state))
      replaceTable(HOST_NAMESPACE, hostTable(state, this.hasPortMap), elements)
      return true
    }
    const changes = this.elementChanges(state)
    commit(changes)
    return changes.length > 0
  }

  private hasRules(state: TableState): boolean {
    return NetfilterSocket.use(HOST_NAMESPACE, (socket) => isTableInstalled(socket, hostTable(state, this.hasPortMap)))
  }

  private wantedElements(state: TableState): MapElements {
    return portElements(this.hasPortMap ? portFamilies(state) : [], state.egress?.published ?? [])
  }

  private elementChanges(state: TableState): NftChange[] {
    return [...this.wantedElements(state)].flatMap(([map, wanted]) => {
      const installed = NetfilterSocket.use(HOST_NAMESPACE, (socket) => readElements(socket, TABLE, map))
      const missing = [...wanted].filter(([key, value]) => installed.get(key) !== value)
      if (missing.length === 0 && installed.size === wanted.size) return []
      const surplus = [...installed].filter(([key, value]) => wanted.get(key) !== value)
      return [
        ...changeMapElements(DELETE_ELEMENT, TABLE, map, surplus),
        ...changeMapElements(NEW_ELEMENT, TABLE, map, missing),
      ]
    })
  }
}

function commit(changes: readonly NftChange[]): void {
  if (changes.length > 0) NetfilterSocket.use(HOST_NAMESPACE, (socket) => socket.commit(changes, FAMILY_INET))
}

function changesOf(type: number, maps: MapElements): NftChange[] {
  return [...maps].flatMap(([map, elements]) => changeMapElements(type, TABLE, map, [...elements]))
}
