/**
 * Remembers where the search for a free service address continues in each subnet, so that the search passes a taken
 * address only once.
 */
import { partitionPoint } from "../../base/collections.ts"
import { firstHostIp, formatIp, lastHostIp, parseIp, type Subnet, subnetContains } from "../../model/addresses/ip.ts"
import * as keys from "../../model/store/keys.ts"
import type { Entry } from "../../store/store.ts"
import type { Index, Records } from "../draft.ts"
import { read } from "../records.ts"

/** The names and addresses of a network's removed services, in the order of their removal. */
export type FormerVips = { name: string; vips: string[] }[]

interface Former {
  byName: ReadonlyMap<string, string[]>
  /** The addresses of the network's removed services, starting with the service that was removed earliest. */
  remembered: ReadonlySet<string>
}

interface Cursor {
  subnet: Subnet
  /** The highest address that the search for a free service address, which runs downwards, has not reached yet. */
  next: bigint
  /**
   * The addresses that the search for a free service address has passed (those above `next`) and that no service or
   * endpoint has, the highest first. Some may have been taken since.
   */
  gaps: { value: bigint; address: string }[]
}

/**
 * Matches the keys that affect the search for a free service address: `vipKey`, `addressKey`, `formerVipsKey` and the
 * record key of a network.
 */
const CONCERNED_KEY = /^ovl\/(vips|addresses|cursors\/vips|networks)\/([^/]+)(?:\/(.+))?$/

export class VipCursors implements Index {
  static readonly prefix = keys.OVL_PREFIX
  /** The state of the search for a free service address in each network that has been searched, by network id. */
  readonly #networks = new Map<string, { cursors: Cursor[]; former?: Former }>()

  constructor(private readonly store: Records) {}

  update(key: string, entry: Entry | null): void {
    const [, folder, networkId = "", address] = CONCERNED_KEY.exec(key) ?? []
    const network = this.#networks.get(networkId)
    if (!network) return
    if (folder === "cursors/vips") network.former = undefined
    else if (folder === "networks") this.#networks.delete(networkId)
    else if (!entry) for (const cursor of network.cursors) addGap(cursor, address!)
  }

  formerOn(networkId: string): Former {
    const network = this.#of(networkId)
    if (network.former) return network.former
    const former = read<FormerVips>(this.store, keys.formerVipsKey(networkId)) ?? []
    const byName = new Map(former.map(({ name, vips }) => [name, vips]))
    network.former = { byName, remembered: new Set(former.flatMap(({ vips }) => vips)) }
    return network.former
  }

  /**
   * Returns the subnet's highest address that no service or endpoint has, that no removed service had, and that
   * `isWanted` accepts.
   */
  lastUnused(networkId: string, subnet: Subnet, isWanted: (address: string) => boolean): string | undefined {
    const cursor = this.#cursorOf(networkId, subnet)
    const { gaps } = cursor
    const isUsed = (address: string) =>
      this.store.get(keys.vipKey(networkId, address)) ?? this.store.get(keys.addressKey(networkId, address))
    const { remembered } = this.formerOn(networkId)
    for (let at = 0; at < gaps.length || cursor.next >= firstHostIp(subnet);) {
      if (at === gaps.length) {
        const value = cursor.next--
        gaps.push({ value, address: formatIp({ family: subnet.family, value }) })
      }
      const { address } = gaps[at]!
      if (remembered.has(address)) at++
      else if (isUsed(address)) gaps.splice(at, 1)
      else if (isWanted(address)) return address
      else at++
    }
    return undefined
  }

  #of(networkId: string) {
    return this.#networks.getOrInsertComputed(networkId, () => ({ cursors: [] }))
  }

  #cursorOf(networkId: string, subnet: Subnet): Cursor {
    const { cursors } = this.#of(networkId)
    const known = cursors.find((each) => each.subnet.family === subnet.family && each.subnet.address === subnet.address)
    if (!known) cursors.push({ subnet, next: lastHostIp(subnet), gaps: [] })
    return known ?? cursors.at(-1)!
  }
}

function addGap({ subnet, next, gaps }: Cursor, address: string): void {
  const ip = parseIp(address)!
  if (!subnetContains(subnet, ip) || ip.value <= next) return
  const at = partitionPoint(gaps, ({ value }) => value > ip.value)
  if (gaps[at]?.value !== ip.value) gaps.splice(at, 0, { value: ip.value, address })
}
