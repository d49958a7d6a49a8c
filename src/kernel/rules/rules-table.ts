/**
 * Compares and writes the table `inet ovl_rules`, in slices if it is large. New chains of groups are written first, while
 * nothing jumps to them. One transaction then changes the jumps, the elements and the epoch, and the former chains are deleted
 * afterwards. So a packet meets either the former rules or the new ones, and a write may end after any slice.
 */
import { randomInt } from "node:crypto"
import { tryOr } from "../../base/errors.ts"
import type { Steps } from "../../base/steps.ts"
import { endOfSlice } from "../../linux/slices.ts"
import type { RulesChange, RulesState } from "../../model/rules/tables.ts"
import {
  DELETE_CHAIN,
  DELETE_ELEMENT,
  DELETE_RULE,
  DELETE_SET,
  NEW_CHAIN,
  type NftChange,
} from "../../netlink/nfnetlink.ts"
import { changeOfChain, compareElements, contentChanges, NO_CONTENTS, changeOfSet } from "../tables/contents.ts"
import type { OwnedTable } from "../tables/owned-table.ts"
import {
  creationOf,
  installedChains,
  installedSets,
  ruleComments,
  ruleCreations,
  wantedComments,
} from "../tables/table.ts"
import { baseTable, DIRECTIONS, directionChains, epochChains, refusalChain } from "./connection-chains.ts"
import { type Chains, elementsOf, groupChains, groupCost, groupNames, jumpChains, usedGroups } from "./rules.ts"

/** In the unit of `groupCost`. A slice ends when it has done this much, which takes 10 to 20 ms. */
export const SLICE_COST = 500
/** The cost of deleting an unknown line, which may have many ranges, or a set, which the kernel finds by a linear search. */
const DELETION_COST = 2

const BASE = baseTable()
const SETS = Object.keys(BASE.sets!)

/** Work that is not divided. It is prepared when its turn has come. */
interface Piece<T> {
  cost: number
  make: () => T[]
}

/** The chains and sets that differ. Null if the table is missing, has no rules, or has none of these in force yet. */
export function* rulesDifference(table: OwnedTable, state: RulesState): Steps<string[] | null> {
  const confirm = table.beginVerifying()
  const installed = table.read((socket) => installedChains(socket, BASE))
  if (installed.values().every((use) => use === 0)) return null
  // A first write has ended between two slices.
  if (!installed.get("forward") && usedGroups(state).length > 0) return null
  const surplus = new Set(installed.keys())
  const differing: string[] = []
  const compare = (chains: Chains) => {
    for (const [name, rules] of chains) {
      const found = surplus.delete(name) ? table.read((socket) => ruleComments(socket, BASE, name)) : null
      if (!Bun.deepEquals(found, wantedComments({ chains: [{ name, rules }] }))) differing.push(name)
    }
  }
  yield* inSlices(
    groupPieces(state, usedGroups(state), (chains) => chains),
    compare,
  )
  compare([...fixedChains(state, 0), refusalChain()])
  const sets = table.read((socket) => [
    ...new Set(installedSets(socket, BASE)).symmetricDifference(new Set(SETS)),
    ...compareElements(socket, BASE, { ...NO_CONTENTS, elements: elementsOf(state) }).sets,
  ])
  const names = [...[...differing, ...surplus].map((name) => `chain ${name}`), ...sets.map((name) => `@${name}`)]
  if (names.length === 0) confirm()
  return names
}

/** Changes an installed table in place, also one of an earlier release: a packet can miss both tables while one replaces another. */
export function* writeRules(table: OwnedTable, state: RulesState): Steps<void> {
  try {
    yield* writeInPlace(table, state)
  } catch {
    // Another program has deleted a part meanwhile, or has put in what cannot be changed. The gate keeps the network closed.
    yield* removeRules(table)
    yield* writeInPlace(table, state)
  }
}

function* writeInPlace(table: OwnedTable, state: RulesState): Steps<void> {
  const confirm = table.beginVerifying()
  const installed = table.read((socket) => installedChains(socket, BASE))
  const surplus = new Map(installed)
  const write = (chains: Chains) =>
    chains.flatMap(([name, rules]) => [
      changeOfChain(surplus.delete(name) ? DELETE_RULE : NEW_CHAIN, BASE, name),
      ...ruleCreations(BASE, { name, rules }),
    ])
  // The groups go to these chains.
  const targets = Object.values(DIRECTIONS)
    .map(({ allowed }) => allowed)
    .filter((name) => !installed.has(name))
  const begin = () => [...creationOf(BASE), ...targets.map((name) => changeOfChain(NEW_CHAIN, BASE, name))]
  const takeEffect = () => [
    ...write(fixedChains(state, newEpoch())),
    ...(installed.size > 0 ? SETS.map((set) => changeOfSet(DELETE_ELEMENT, BASE, set)) : []),
    ...contentChanges(BASE, NO_CONTENTS, { chains: new Map(), elements: elementsOf(state) }),
  ]
  // A chain that is there has the same lines, unless another program has changed it.
  const groups = groupPieces(state, usedGroups(state), write)
  yield* commitInSlices(table, [{ cost: 0, make: begin }, ...groups, { cost: 0, make: takeEffect }])
  // It drops unmarked packets, and a packet can pass the chain that marks before a commit, and this one after it.
  table.commit(write([refusalChain()]))
  const sets = table.read((socket) => installedSets(socket, BASE)).filter((set) => !SETS.includes(set))
  yield* commitInSlices(table, [
    ...Array.from(surplus, ([name, use]) => deletion(use, changeOfChain(DELETE_CHAIN, BASE, name))),
    ...sets.map((set) => deletion(1, changeOfSet(DELETE_SET, BASE, set))),
  ])
  confirm()
}

/** Reads nothing. */
export function changeRules(table: OwnedTable, { before, after, isNarrower }: RulesChange): Steps<void> {
  const changedIn = (state: RulesState) => usedGroups(state).filter((at) => before.groups[at] !== after.groups[at])
  // A group keeps its chains if the rules that have changed have no lines.
  const isIn = (state: RulesState, at: number, name: string) =>
    state.groups[at]!.length > 0 && groupNames(state, at).includes(name)
  const create = (chains: Chains, at: number) => {
    const added = chains.filter(([name]) => !isIn(before, at, name))
    return contentChanges(BASE, NO_CONTENTS, { ...NO_CONTENTS, chains: new Map(added) })
  }
  const partOf = (state: RulesState, epoch: number) => {
    const jumps = before.groups === after.groups ? [] : jumpChains(state)
    const ofEpoch = isNarrower ? Object.values(epochChains(epoch)).flat() : []
    return { chains: new Map([...jumps, ...ofEpoch]), elements: elementsOf(state) }
  }
  const retire = (at: number) =>
    groupNames(before, at).flatMap((name) => (isIn(after, at, name) ? [] : changeOfChain(DELETE_CHAIN, BASE, name)))
  return commitInSlices(table, [
    ...groupPieces(after, changedIn(after), create),
    // No epoch is 0.
    { cost: 0, make: () => contentChanges(BASE, partOf(before, 0), partOf(after, newEpoch())) },
    ...changedIn(before).map((at) => ({ cost: groupCost(before, at) / 2, make: () => retire(at) })),
  ])
}

export function* removeRules(table: OwnedTable): Steps<void> {
  // First, as the chains of a deleted table work until their hooks are unregistered, one by one. Another program may have deleted it.
  tryOr(undefined, () => table.commit([changeOfChain(DELETE_RULE, BASE, refusalChain()[0])]))
  // The kernel reports each rule that it deletes, so a large table is emptied first. `forward` is the first chain.
  const chains = table.read((socket) => installedChains(socket, BASE))
  yield* commitInSlices(
    table,
    Array.from(chains, ([name, use]) => deletion(use, changeOfChain(DELETE_RULE, BASE, name))),
  )
  table.replace(null)
}

/** All but the groups and the refusal, each after those that it jumps to. */
function fixedChains(state: RulesState, epoch: number): Chains {
  const { allowed, forward } = epochChains(epoch)
  return [...allowed, ...jumpChains(state), ...directionChains(), ...forward]
}

/** Random, because the marks of connections outlast the daemon, and a restored cluster repeats its revisions. */
function newEpoch(): number {
  return 2 * randomInt(1, 2 ** 31)
}

function groupPieces<T>(state: RulesState, groups: number[], use: (chains: Chains, at: number) => T[]): Piece<T>[] {
  return groups.map((at) => ({ cost: groupCost(state, at), make: () => use(groupChains(state, at), at) }))
}

function deletion(objects: number, change: NftChange): Piece<NftChange> {
  return { cost: objects * DELETION_COST, make: () => [change] }
}

function commitInSlices(table: OwnedTable, pieces: readonly Piece<NftChange>[]): Steps<void> {
  return inSlices(pieces, (changes) => table.commit(changes))
}

/** Calls `use` once for each slice. */
function* inSlices<T>(pieces: readonly Piece<T>[], use: (made: T[]) => void): Steps<void> {
  let [slice, spent]: [T[][], number] = [[], 0]
  for (const { cost, make } of pieces) {
    if (spent >= SLICE_COST && cost > 0) {
      use(slice.flat())
      yield* endOfSlice()
      ;[slice, spent] = [[], 0]
    }
    slice.push(make())
    spent += cost
  }
  use(slice.flat())
}
