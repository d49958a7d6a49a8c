/**
 * Repairs a table of services that is too large for one transaction. Each service address is compared and written as a
 * whole, and correct addresses are not touched. Nothing else may write the table meanwhile, because a dump skips
 * elements when others are deleted.
 */
import { OvlError } from "../../../base/errors.ts"
import type { Steps } from "../../../base/steps.ts"
import { type ServicesState, sizeOf, slicesOf } from "../../../model/services/tables.ts"
import { FAMILY_INET, GET_RULE, type NetfilterSocket } from "../../../netlink/nfnetlink.ts"
import { type MapElements, readElementsInSteps } from "../../../netlink/nft-elements.ts"
import { addressHex, nextTurn } from "../../firewall/conntrack.ts"
import { type FirewallRule, rule } from "../../firewall/rule.ts"
import { type Contents, newContents, NO_CONTENTS, setOf } from "../../tables/contents.ts"
import type { OwnedTable } from "../../tables/owned-table.ts"
import { commentOf, installedChains } from "../../tables/table.ts"
import { baseTable, chainOf, contentsOf } from "./rules.ts"
import { attributesOf, text } from "../../../netlink/nf-attributes.ts"
import { commentText } from "../../../netlink/nft-changes.ts"

const BASE = baseTable()
/** The key under which the elements of `self4` and `self6` are grouped, since they belong to no service address. */
const MEMBERS = ""
/** The assumed size, in set elements, of a surplus chain whose rules have not been read yet. */
const SURPLUS_CHAIN_ELEMENTS = 64

export class SlicedRepair {
  /** The elements that are not compared yet, by `addressHex` of the address that they belong to. */
  readonly #elements = new Map<string, MapElements>()
  /** The chains that are not compared yet. */
  #chains = new Set<string>()
  readonly #different = new Set<string>()

  /** `socket` must be used by this repair alone. The repair ends early once `isWanted` returns false. */
  constructor(
    private readonly table: OwnedTable,
    private readonly socket: NetfilterSocket,
    private readonly isWanted: () => boolean,
  ) {}

  /** Implements `ServicesDriver.repairInSteps`. */
  *run(state: ServicesState, isMissing: boolean): Steps<string[] | null> {
    for (const { name, rules } of BASE.chains)
      if (!areEqual(rulesOf(this.socket, name), rules)) this.#different.add(`chain ${name}`)
    if (isMissing || this.#different.size > 0 || !(yield* this.#tryDifferences(state))) yield* this.#replace(state)
    return isMissing ? null : [...this.#different]
  }

  *#replace({ addresses, members }: ServicesState): Steps<void> {
    this.table.replace(contentsOf({ addresses: [], members }))
    // The jumps to the chains are written last, because each transaction validates all the chains that packets can
    // reach.
    const jumps: [map: string, key: string, value: string][] = []
    for (const slice of slicesOf(addresses, sizeOf)) {
      const contents = contentsOf({ addresses: slice, members: [] })
      for (const map of ["counters4", "counters6"]) {
        for (const [key, value] of contents.elements.get(map) ?? []) jumps.push([map, key, value])
        contents.elements.delete(map)
      }
      if (!(yield* this.#write(NO_CONTENTS, contents))) return
    }
    for (const slice of slicesOf(jumps, () => 1)) {
      const contents = newContents()
      for (const [map, key, value] of slice) setOf(contents, map).set(key, value)
      if (!(yield* this.#write(NO_CONTENTS, contents))) return
    }
  }

  /** Writes only the differences. Returns false if the kernel refuses them, as when a set is missing. */
  *#tryDifferences(state: ServicesState): Steps<boolean> {
    try {
      yield* this.#read()
      for (const [found, wanted] of this.#parts(state)) {
        this.#noteDifferences(found, wanted)
        if (!(yield* this.#write(found, wanted))) break
      }
      return true
    } catch (error) {
      if (error instanceof OvlError && error.code === "service_rules_refused") return false
      throw error
    }
  }

  *#read(): Steps<void> {
    for (const set of Object.keys({ ...BASE.sets, ...BASE.maps })) {
      const digits = set.startsWith("self") ? 0 : set.endsWith("4") ? 8 : 32
      yield* readElementsInSteps(this.socket, FAMILY_INET, BASE.name, set, (key, value) => {
        const elements = this.#elements.getOrInsertComputed(key.slice(0, digits), () => new Map())
        setOf({ elements }, set).set(key, value)
      })
    }
    this.#chains = new Set(installedChains(this.socket, BASE).keys()).difference(
      new Set(BASE.chains.map(({ name }) => name)),
    )
    yield* nextTurn()
  }

  /**
   * Yields the installed and the wanted contents, slice by slice. Surplus elements come after the wanted addresses, and
   * surplus chains last, because elements may jump to them.
   */
  *#parts({ addresses, members }: ServicesState): Generator<[found: Contents, wanted: Contents]> {
    yield [this.#take([MEMBERS], []), contentsOf({ addresses: [], members })]
    for (const slice of slicesOf(addresses, sizeOf)) {
      const vips = slice.map(({ vip }) => vip)
      yield [this.#take(vips.map(addressHex), vips.map(chainOf)), contentsOf({ addresses: slice, members: [] })]
    }
    const countOf = (owner: string) =>
      this.#elements
        .get(owner)!
        .values()
        .reduce((sum, set) => sum + set.size, 0)
    for (const owners of slicesOf([...this.#elements.keys()], countOf)) yield [this.#take(owners, []), NO_CONTENTS]
    for (const chains of slicesOf([...this.#chains], () => SURPLUS_CHAIN_ELEMENTS))
      yield [this.#take([], chains), NO_CONTENTS]
  }

  #take(owners: readonly string[], chains: readonly string[]): Contents {
    const found = newContents()
    for (const owner of owners) {
      for (const [set, elements] of this.#elements.get(owner) ?? [])
        for (const [key, value] of elements) setOf(found, set).set(key, value)
      this.#elements.delete(owner)
    }
    for (const name of chains) if (this.#chains.delete(name)) found.chains.set(name, rulesOf(this.socket, name))
    return found
  }

  #noteDifferences(found: Contents, wanted: Contents): void {
    for (const name of [...found.chains.keys(), ...wanted.chains.keys()])
      if (!areEqual(found.chains.get(name), wanted.chains.get(name))) this.#different.add(`chain ${name}`)
    for (const name of [...found.elements.keys(), ...wanted.elements.keys()])
      if (!Bun.deepEquals(found.elements.get(name) ?? new Map(), wanted.elements.get(name) ?? new Map()))
        this.#different.add(`@${name}`)
  }

  /**
   * Writes one slice of the services' table in the next turn of the event loop. Returns false, and writes nothing, if
   * the repair is no longer wanted.
   */
  *#write(before: Contents, after: Contents): Steps<boolean> {
    yield* nextTurn()
    if (!this.isWanted()) return false
    this.table.change(before, after)
    return true
  }
}

export function hasBaseRules(socket: NetfilterSocket): boolean {
  return BASE.chains.some(({ name }) => rulesOf(socket, name).length > 0)
}

/** Reads a chain's installed rules. The result has only their texts, which suffice for a comparison. */
function rulesOf(socket: NetfilterSocket, chain: string): FirewallRule[] {
  const rules = socket.dump(GET_RULE, [text(1, BASE.name), text(2, chain)], FAMILY_INET)
  return rules.map((each) => rule([], { text: commentText(attributesOf(each).get(7)) }))
}

function areEqual(some: readonly FirewallRule[] | undefined, others: readonly FirewallRule[] | undefined): boolean {
  return some?.map(commentOf).join() === others?.map(commentOf).join()
}
