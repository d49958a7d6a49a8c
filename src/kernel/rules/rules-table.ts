/**
 * Compares and writes the table `inet ovl_rules`, in time slices if it is large. The new chains of rule groups are
 * written first, while nothing jumps to them. One transaction then changes the jumps, the set elements and the epoch,
 * and the former chains are deleted afterwards. So a packet meets either the former or the new rules, and a write may
 * stop after any slice.
 */
import { randomInt } from "node:crypto"
import { tryOr } from "../../base/errors.ts"
import type { Steps } from "../../base/steps.ts"
import { endOfSlice } from "../../linux/runtime/slices.ts"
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
import {
  baseTable,
  DIRECTIONS,
  directionChains,
  ENDED,
  epochChains,
  refusalChain,
  resetChains,
} from "./connection-chains.ts"
import { type Chains, elementsOf, groupChains, groupCost, groupNames, jumpChains, usedGroups } from "./rules.ts"

/** The work of one time slice, in the unit of `groupCost`. This much takes 10 to 20 ms. */
export const SLICE_COST = 500
/**
 * The cost of deleting an unknown nf_tables rule, which may have many port ranges, or a set, which the kernel finds by
 * a linear search.
 */
const DELETION_COST = 2

const BASE = baseTable()
const SETS = Object.keys(BASE.sets!)

/** A unit of work that is never divided between slices. `make` is called only when the piece's slice is reached. */
interface Piece<T> {
  cost: number
  make: () => T[]
}

/**
 * Returns the names of the chains and sets that differ. Returns null if the table is missing, has no rules, or its
 * first write has not taken effect.
 */
export function* rulesDifference(table: OwnedTable, state: RulesState): Steps<string[] | null> {
  const confirm = table.beginVerifying()
  const installed = table.read((socket) => installedChains(socket, BASE))
  if (installed.values().every((use) => use === 0)) return null
  // An empty chain `forward` means that the table's first write was interrupted between two slices.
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

/**
 * Writes the rules. An installed table, even that of an earlier release, is changed in place, because a packet can miss
 * both tables while one replaces the other.
 */
export function* writeRules(table: OwnedTable, state: RulesState): Steps<void> {
  try {
    yield* writeInPlace(table, state)
  } catch {
    // Another program has deleted a part meanwhile, or has added something that cannot be changed, so the table is
    // rebuilt. The table `bridge ovl_gate` keeps the network closed meanwhile.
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
  // The rule groups send allowed packets to these chains, so missing chains are created first.
  const targets = Object.values(DIRECTIONS)
    .map(({ allowed }) => allowed)
    .filter((name) => !installed.has(name))
  const begin = () => [...creationOf(BASE), ...targets.map((name) => changeOfChain(NEW_CHAIN, BASE, name))]
  const takeEffect = () => [
    ...write(fixedChains(state, newEpoch())),
    ...(installed.size > 0 ? SETS.map((set) => changeOfSet(DELETE_ELEMENT, BASE, set)) : []),
    ...contentChanges(BASE, NO_CONTENTS, { chains: new Map(), elements: elementsOf(state) }),
  ]
  // Existing chains of groups are rewritten too. They have the same rules, unless another program has changed them.
  const groups = groupPieces(state, usedGroups(state), write)
  yield* commitInSlices(table, [{ cost: 0, make: begin }, ...groups, { cost: 0, make: takeEffect }])
  // The refusal chain gets a later transaction. It drops unmarked packets, and a packet can pass the marking chain
  // before a commit and the refusal chain after it.
  table.commit(write([refusalChain()]))
  const sets = table.read((socket) => installedSets(socket, BASE)).filter((set) => !SETS.includes(set))
  yield* commitInSlices(table, [
    ...Array.from(surplus, ([name, use]) => deletion(use, changeOfChain(DELETE_CHAIN, BASE, name))),
    ...sets.map((set) => deletion(1, changeOfSet(DELETE_SET, BASE, set))),
  ])
  confirm()
}

/** Changes the table from the rules `before` to the rules `after`, without reading it. */
export function changeRules(table: OwnedTable, { before, after, isNarrower }: RulesChange): Steps<void> {
  const changedIn = (state: RulesState) => usedGroups(state).filter((at) => before.groups[at] !== after.groups[at])
  // A changed group keeps its chains if the change does not affect the group's nf_tables rules.
  const isIn = (state: RulesState, at: number, name: string) =>
    state.groups[at]!.length > 0 && groupNames(state, at).includes(name)
  const create = (chains: Chains, at: number) => {
    const added = chains.filter(([name]) => !isIn(before, at, name))
    return contentChanges(BASE, NO_CONTENTS, { ...NO_CONTENTS, chains: new Map(added) })
  }
  const partOf = (state: RulesState, epoch: number) => {
    const jumps = before.groups === after.groups ? [] : jumpChains(state)
    const changedEpochChains = isNarrower ? Object.values(epochChains(epoch)).flat() : []
    return { chains: new Map([...jumps, ...changedEpochChains]), elements: elementsOf(state) }
  }
  const retire = (at: number) =>
    groupNames(before, at).flatMap((name) => (isIn(after, at, name) ? [] : changeOfChain(DELETE_CHAIN, BASE, name)))
  return commitInSlices(table, [
    ...groupPieces(after, changedIn(after), create),
    // The epoch 0 is never installed, so the chains that contain the epoch (the connection mark of allowed connections)
    // always differ and are rewritten.
    { cost: 0, make: () => contentChanges(BASE, partOf(before, 0), partOf(after, newEpoch())) },
    ...changedIn(before).map((at) => ({ cost: groupCost(before, at) / 2, make: () => retire(at) })),
  ])
}

export function* removeRules(table: OwnedTable): Steps<void> {
  // The refusal chain is emptied first, because the chains of a deleted table work until their hooks are unregistered,
  // one by one. Errors are ignored, since another program may have deleted the chain.
  tryOr(undefined, () => table.commit([changeOfChain(DELETE_RULE, BASE, refusalChain()[0])]))
  // The kernel reports each rule that it deletes, so a large table is emptied first. `forward` is the first chain.
  const chains = table.read((socket) => installedChains(socket, BASE))
  yield* commitInSlices(
    table,
    Array.from(chains, ([name, use]) => deletion(use, changeOfChain(DELETE_RULE, BASE, name))),
  )
  table.replace(null)
}

/**
 * Returns all chains except those of the rule groups and the refusal chain. Each comes after the chains that it jumps
 * to.
 */
function fixedChains(state: RulesState, epoch: number): Chains {
  const { allowed, forward } = epochChains(epoch)
  return [...allowed, ...jumpChains(state), ...directionChains(), ...forward, ...resetChains()]
}

/**
 * Returns a new epoch, the even number that marks the connections which the current rules have allowed. It is random,
 * because connection marks outlast the daemon, and a restored cluster repeats its revisions.
 */
export function newEpoch(): number {
  return ENDED + 2 * randomInt(1, 2 ** 31 - 1)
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

/** Groups the pieces into slices of about SLICE_COST, calls `use` once for each slice, and yields between slices. */
function* inSlices<T>(pieces: readonly Piece<T>[], use: (made: T[]) => void): Steps<void> {
  let slice: T[][] = []
  let spent: number = 0
  for (const { cost, make } of pieces) {
    if (spent >= SLICE_COST && cost > 0) {
      use(slice.flat())
      yield* endOfSlice()
      slice = []
      spent = 0
    }
    slice.push(make())
    spent += cost
  }
  use(slice.flat())
}
