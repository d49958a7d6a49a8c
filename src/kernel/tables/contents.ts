/** The chains, sets and elements of a table that follow the state of a feature. They are changed by difference. */
import {
  DELETE_CHAIN,
  DELETE_ELEMENT,
  DELETE_RULE,
  DELETE_SET,
  type NetfilterSocket,
  NEW_CHAIN,
  NEW_ELEMENT,
  type NftChange,
} from "../../netlink/nfnetlink.ts"
import { changeMapElements, type MapElements, readElements } from "../../netlink/nft-elements.ts"
import { type ExpiringSet, newExpiringSet, newSet, type SetKey } from "../../netlink/nft-sets.ts"
import {
  creationOf,
  FAMILY_NUMBERS,
  installedChains,
  installedSets,
  ruleComments,
  ruleCreations,
  type Table,
  wantedComments,
} from "./table.ts"
import { type FirewallRule, toText } from "../firewall/rule.ts"
import { text } from "../../netlink/nf-attributes.ts"
import { type BaseChain, newChain } from "../../netlink/nft-changes.ts"

export interface Contents {
  /**
   * The rules of each chain by name. A chain must come after the chains that it jumps to. A base chain that is listed
   * here must have no rules in its `Table`.
   */
  chains: Map<string, FirewallRule[]>
  /** The hooks of those `chains` that are base chains. The hook of a chain name never changes. */
  hooks?: Map<string, BaseChain>
  /** Sets with expiring elements, in addition to those of the `Table`. Their elements are not compared. */
  expiringSets?: Map<string, ExpiringSet>
  /** Sets in addition to those of the `Table`. Removing a set removes its elements too. */
  sets?: Map<string, SetKey>
  elements: MapElements
}

export const NO_CONTENTS: Contents = { chains: new Map(), elements: new Map() }

/** Empty contents for the caller to fill. */
export function newContents(): Contents {
  return { chains: new Map(), elements: new Map() }
}

/**
 * Merges two collections of chains, sets and elements. The chains of `second` may jump to the chains of `first`. No set
 * may have elements in both.
 */
export function merged(first: Contents, second: Contents): Contents {
  const both = <K, V>(a: Map<K, V> | undefined, b: Map<K, V> | undefined) => new Map([...(a ?? []), ...(b ?? [])])
  return {
    chains: both(first.chains, second.chains),
    hooks: both(first.hooks, second.hooks),
    sets: both(first.sets, second.sets),
    expiringSets: both(first.expiringSets, second.expiringSets),
    elements: both(first.elements, second.elements),
  }
}

/** Returns the elements of the named set or map for the caller to fill, and creates the entry if it is missing. */
export function setOf({ elements }: Pick<Contents, "elements">, name: string): Map<string, string> {
  return elements.getOrInsertComputed(name, () => new Map())
}

/**
 * Returns the nf_tables changes that turn `before` into `after`. An unchanged chain is not written, and keeps its
 * counters.
 */
export function contentChanges(table: Table, before: Contents, after: Contents): NftChange[] {
  const rulesText = (rules: readonly FirewallRule[]) => rules.map(toText).join()
  const chainChange = (type: number, name: string) => changeOfChain(type, table, name)
  const written = [...after.chains].flatMap(([name, rules]) => {
    const former = before.chains.get(name) ?? table.chains.find((each) => each.name === name)?.rules
    if (former && rulesText(former) === rulesText(rules)) return []
    const emptied = former && chainChange(DELETE_RULE, name)
    const hook = after.hooks?.get(name)
    const created = hook ? newChain(table.name, hook) : chainChange(NEW_CHAIN, name)
    return [emptied ?? created, ...ruleCreations(table, { name, rules })]
  })
  // A chain is deleted before the chains that it jumps to.
  const unused = [...before.chains.keys()].filter((name) => !after.chains.has(name)).reverse()
  let id = Object.keys({ ...table.sets, ...table.maps, ...table.expiringSets }).length
  const unusedSets = [...onlyIn(before.sets, after.sets), ...onlyIn(before.expiringSets, after.expiringSets)]
  return [
    ...onlyIn(after.sets, before.sets).map(([name, key]) => newSet(table.name, name, key, ++id)),
    ...onlyIn(after.expiringSets, before.expiringSets).map(([name, set]) =>
      newExpiringSet(table.name, name, set, ++id),
    ),
    ...written,
    ...elementChanges(table, without(before.elements, after.elements), without(after.elements, before.elements)),
    ...unused.map((name) => chainChange(DELETE_CHAIN, name)),
    ...unusedSets.map(([name]) => changeOfSet(DELETE_SET, table, name)),
  ]
}

/**
 * Returns the changes that give a table the wanted contents whatever is installed. The table keeps its base chains'
 * hooks, the elements of its expiring sets, and the chains and sets for which `isKept` returns true.
 */
export function rewriteChanges(
  socket: NetfilterSocket,
  table: Table,
  wanted: Contents,
  isKept: (name: string) => boolean = () => false,
): NftChange[] {
  const chains = [...installedChains(socket, table).keys()].filter((name) => !isKept(name))
  const sets = installedSets(socket, table).filter((name) => !isKept(name) && !table.expiringSets?.[name])
  const isWantedChain = (name: string) => wanted.chains.has(name) || table.chains.some((each) => each.name === name)
  const isWantedSet = (name: string) => table.sets?.[name] ?? table.maps?.[name] ?? wanted.sets?.get(name)
  return [
    ...chains.map((name) => changeOfChain(DELETE_RULE, table, name)),
    ...sets.map((name) => changeOfSet(isWantedSet(name) ? DELETE_ELEMENT : DELETE_SET, table, name)),
    ...chains.filter((name) => !isWantedChain(name)).map((name) => changeOfChain(DELETE_CHAIN, table, name)),
    // The kernel accepts the creation of an object that exists with the same definition.
    ...creationOf(table),
    ...contentChanges(table, NO_CONTENTS, wanted),
  ]
}

function onlyIn<T>(all: Map<string, T> | undefined, except: Map<string, T> | undefined): [string, T][] {
  return [...(all ?? [])].filter(([name]) => !except?.has(name))
}

/** Returns the nf_tables changes that delete the elements `gone` and then add the elements `added`. */
export function elementChanges(table: Table, gone: MapElements, added: MapElements): NftChange[] {
  const changes = (type: number, all: MapElements) =>
    [...all].flatMap(([name, elements]) =>
      changeMapElements(type, table.name, name, [...elements], table.maps?.[name]?.value[0] === "verdict"),
    )
  return [...changes(DELETE_ELEMENT, gone), ...changes(NEW_ELEMENT, added)]
}

/** Returns a change of a chain. `type` is NEW_CHAIN, DELETE_CHAIN, or DELETE_RULE to delete all its rules. */
export function changeOfChain(type: number, table: Pick<Table, "name">, chain: string): NftChange {
  return { type, attributes: [text(1, table.name), text(type === DELETE_RULE ? 2 : 3, chain)] }
}

/** Returns a change of a set. `type` is DELETE_SET, or DELETE_ELEMENT to delete all its elements. */
export function changeOfSet(type: number, table: Pick<Table, "name">, set: string): NftChange {
  return { type, attributes: [text(1, table.name), text(2, set)] }
}

/**
 * Returns the elements of `all` that `except` lacks or has with another value. Sets without a remaining element are
 * left out.
 */
function without(all: MapElements, except: MapElements): MapElements {
  const remaining: MapElements = new Map()
  for (const [name, elements] of all) {
    const others = except.get(name)
    for (const [key, value] of elements)
      if (others?.get(key) !== value) setOf({ elements: remaining }, name).set(key, value)
  }
  return remaining
}

/** How an installed table differs from the wanted one. */
export interface Comparison {
  /** The names of the chains and of the sets that differ. */
  chains: string[]
  sets: string[]
  /** The installed elements that are not wanted. An element with a wrong value is in both `surplus` and `missing`. */
  surplus: MapElements
  missing: MapElements
}

/** Compares the installed table with the wanted contents. Returns null if the table is missing or has no rules. */
export function compareContents(socket: NetfilterSocket, base: Table, wanted: Contents): Comparison | null {
  const comments = ruleComments(socket, base)
  if (comments.length === 0) return null
  return { chains: differentChains(comments, base, wanted), ...compareElements(socket, base, wanted) }
}

export function compareElements(socket: NetfilterSocket, base: Table, wanted: Contents): Omit<Comparison, "chains"> {
  const names = base.ignoresElements
    ? []
    : [...Object.keys({ ...base.sets, ...base.maps }), ...(wanted.sets?.keys() ?? [])]
  const installed = new Map(
    names.map((name) => [name, installedElements(socket, base, name, wanted.elements.get(name))]),
  )
  const surplus = without(installed, wanted.elements)
  const missing = without(wanted.elements, installed)
  const sets = names.filter((name) => surplus.has(name) || missing.has(name))
  return { sets, surplus, missing }
}

function differentChains(comments: string[], base: Table, { chains }: Contents): string[] {
  const all = [...base.chains, ...Array.from(chains, ([name, rules]) => ({ name, rules }))]
  const byChain = (lines: string[]) => Map.groupBy(lines, (line) => line.slice(0, line.indexOf(" ")))
  const wanted = byChain(wantedComments({ chains: all }))
  const installed = byChain(comments)
  const names = new Set([...wanted.keys(), ...installed.keys()])
  return [...names].filter((name) => !Bun.deepEquals(wanted.get(name), installed.get(name)))
}

/**
 * Reads a set's elements. A dump can miss elements while the kernel resizes the set's hash table, so an element counts
 * as missing only if a second dump lacks it too.
 */
function installedElements(
  socket: NetfilterSocket,
  { family, name }: Table,
  set: string,
  wanted: ReadonlyMap<string, string> = new Map(),
): Map<string, string> {
  const read = () => readElements(socket, FAMILY_NUMBERS[family], name, set)
  const found = read()
  if (wanted.keys().every((key) => found.has(key))) return found
  for (const [key, value] of read()) found.set(key, value)
  return found
}
