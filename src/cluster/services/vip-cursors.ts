/** Where the search for a service's address continues in each subnet, so that it passes a taken address only once. */
import { firstHostIp, formatIp, lastHostIp, parseIp, type Subnet, subnetContains } from "../../model/addresses/ip.ts"
import * as keys from "../../model/keys.ts"
import type { Entry } from "../../store/store.ts"
import type { Index, Records } from "../draft.ts"
import { read } from "../records.ts"

/** The removed services of a network, the earliest first. */
export type FormerVips = { name: string; vips: string[] }[]

interface Former {
  byName: ReadonlyMap<string, string[]>
  /** The earliest first. */
  remembered: ReadonlySet<string>
}

interface Cursor {
  subnet: Subnet
  /** The highest address that no search has reached. */
  next: bigint
  /** All addresses above `next` that no service or endpoint has, the highest first. Some may have been taken since. */
  gaps: { value: bigint; address: string }[]
}

/** `vipKey`, `addressKey`, `formerVipsKey` and the key of a network. */
const CONCERNED_KEY = /^ovl\/(vips|addresses|cursors\/vips|networks)\/([^/]+)(?:\/(.+))?$/

export class VipCursors implements Index {
  static readonly prefix = keys.OVL_PREFIX
  /** By id, those that have been searched. */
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

  /** The highest address of the subnet that no service or endpoint has, that is not remembered, and that is wanted. */
  lastUnused(networkId: string, subnet: Subnet, isWanted: (address: string) => boolean): string | undefined {
    const cursor = this.#cursorOf(networkId, subnet)
    const { gaps } = cursor
    const isUsed = (address: string) =>
      this.store.get(keys.vipKey(networkId, address)) ?? this.store.get(keys.addressKey(networkId, address))
    const { remembered } = this.formerOn(networkId)
    for (let at = 0; at < gaps.length || cursor.next >= firstHostIp(subnet); ) {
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
  let [low, high] = [0, gaps.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (gaps[middle]!.value > ip.value) low = middle + 1
    else high = middle
  }
  if (gaps[low]?.value !== ip.value) gaps.splice(low, 0, { value: ip.value, address })
}
