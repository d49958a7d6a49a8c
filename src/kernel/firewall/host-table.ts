/**
 * The host's nf_tables table `inet ovl`: the source filter, the takeover filter and the published ports.
 *
 * The ports must stay in this table. Version 0.2 writes its own port rules and then replaces the table whole, so after
 * a downgrade no packet is lost and no map is left behind.
 */
import { isErrno, LinuxError, nullOnErrno } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/dataplane.ts"
import type { FirewallState, PublishedPort } from "../../model/firewall.ts"
import {
  attributesOf,
  DELETE_ELEMENT,
  FAMILY_INET,
  GET_ELEMENT,
  NEW_ELEMENT,
  NetfilterSocket,
  type NftChange,
  text,
  UNSUPPORTED,
} from "../../netlink/nfnetlink.ts"
import { changeMapElements } from "../../netlink/nft-rules.ts"
import { isTableInstalled, replaceTable, type Table } from "./nft-table.ts"
import { type MapElements, portElements, portFamilies, portMapChains, portMaps } from "./port-map.ts"
import { sourceFilterChains } from "./source-filter.ts"
import { takeoverChains } from "./takeover-filter.ts"

const TABLE = "ovl"
/** NFTA_SET_ELEM_LIST_ELEMENTS, then the key and value of an element (include/uapi/linux/netfilter/nf_tables.h). */
const ELEMENT = { list: 3, key: 1, value: 2 } as const
/** `struct nlattr`: length, then type. */
const HEADER_BYTES = 4
const NOTHING = Buffer.alloc(0)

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
      const installed = readElements(map)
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

function readElements(map: string): Map<string, string> {
  const request = [text(1, TABLE), text(2, map)]
  const found = new Map<string, string>()
  const messages = NetfilterSocket.use(HOST_NAMESPACE, (socket) => socket.dump(GET_ELEMENT, request, FAMILY_INET))
  for (const message of messages) addElements(attributesOf(message).get(ELEMENT.list) ?? NOTHING, found)
  return found
}

/** Reads by offsets: a buffer and a map for each of thousands of elements would take milliseconds. */
function addElements(list: Buffer, found: Map<string, string>): void {
  const hex = list.toString("hex")
  const endOf = (attribute: number) => attribute + ((list.readUInt16LE(attribute) + 3) & ~3)
  for (let element = 0; element < list.length; element = endOf(element)) {
    const parts: string[] = []
    // A key or value is an attribute within an attribute.
    for (let at = element + HEADER_BYTES; at < endOf(element); at = endOf(at))
      parts[list[at + 2]!] = hex.slice(2 * (at + 2 * HEADER_BYTES), 2 * endOf(at))
    found.set(parts[ELEMENT.key] ?? "", parts[ELEMENT.value] ?? "")
  }
}

function commit(changes: readonly NftChange[]): void {
  if (changes.length > 0) NetfilterSocket.use(HOST_NAMESPACE, (socket) => socket.commit(changes, FAMILY_INET))
}

function changesOf(type: number, maps: MapElements): NftChange[] {
  return [...maps].flatMap(([map, elements]) => changeMapElements(type, TABLE, map, [...elements]))
}
