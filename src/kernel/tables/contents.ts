/** The chains, sets and elements of a table of the family `inet`, which are changed by difference. */
import { LinuxError } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import {
  DELETE_CHAIN,
  DELETE_ELEMENT,
  DELETE_RULE,
  DELETE_SET,
  FAMILY_INET,
  NetfilterSocket,
  NEW_CHAIN,
  NEW_ELEMENT,
  type NftChange,
  text,
} from "../../netlink/nfnetlink.ts"
import { changeMapElements, type MapElements, readElements } from "../../netlink/nft-elements.ts"
import { newSet, type SetKey } from "../../netlink/nft-rules.ts"
import { replaceTable, ruleComments, ruleCreations, type Table, wantedComments } from "./table.ts"
import { type FirewallRule, toText } from "../firewall/rule.ts"

export interface Contents {
  /** By name, a chain after those that it jumps to. A base chain must have no rules in its `Table`. */
  chains: Map<string, FirewallRule[]>
  /** Beside those of the `Table`. One that is removed takes its elements with it. */
  sets?: Map<string, SetKey>
  elements: MapElements
}

export const NO_CONTENTS: Contents = { chains: new Map(), elements: new Map() }

/** The elements of a set or map, to be filled. */
export function setOf({ elements }: Contents, name: string): Map<string, string> {
  return elements.getOrInsertComputed(name, () => new Map())
}

/** Only what differs. A chain that stays keeps its counters. */
export function contentChanges(table: Table, before: Contents, after: Contents): NftChange[] {
  const textOf = (rules: readonly FirewallRule[]) => rules.map(toText).join()
  const chainChange = (type: number, name: string) => ({ type, attributes: [text(1, table.name), text(3, name)] })
  const written = [...after.chains].flatMap(([name, rules]) => {
    const former = before.chains.get(name) ?? table.chains.find((each) => each.name === name)?.rules
    if (former && textOf(former) === textOf(rules)) return []
    const emptied = former ? { type: DELETE_RULE, attributes: [text(1, table.name), text(2, name)] } : null
    return [emptied ?? chainChange(NEW_CHAIN, name), ...ruleCreations(table, { name, rules })]
  })
  const unused = [...before.chains.keys()].filter((name) => !after.chains.has(name))
  const setsOf = ({ sets = new Map() }: Contents, except: Contents) =>
    [...sets].filter(([name]) => !except.sets?.has(name))
  const firstId = Object.keys({ ...table.sets, ...table.maps }).length + 1
  return [
    ...setsOf(after, before).map(([name, key], at) => newSet(table.name, name, key, firstId + at)),
    ...written,
    ...elementChanges(table, DELETE_ELEMENT, before.elements, after.elements),
    ...elementChanges(table, NEW_ELEMENT, after.elements, before.elements),
    ...unused.map((name) => chainChange(DELETE_CHAIN, name)),
    ...setsOf(before, after).map(([name]) => ({ type: DELETE_SET, attributes: [text(1, table.name), text(2, name)] })),
  ]
}

function elementChanges(table: Table, type: number, all: MapElements, except: MapElements): NftChange[] {
  return [...all].flatMap(([name, elements]) => {
    const changed = [...elements].filter(([key, value]) => except.get(name)?.get(key) !== value)
    return changeMapElements(type, table.name, name, changed, table.maps?.[name]?.value[0] === "verdict")
  })
}

/** The chains and sets that differ. Null if the table is missing, or has no rules. */
export function contentDifference(
  socket: NetfilterSocket,
  base: Table,
  { chains, sets, elements }: Contents,
): string[] | null {
  const found = ruleComments(socket, base)
  if (found.length === 0) return null
  const wanted = wantedComments({
    chains: [...base.chains, ...Array.from(chains, ([name, rules]) => ({ name, rules }))],
  })
  const byChain = (comments: string[]) => Map.groupBy(comments, (each) => each.slice(0, each.indexOf(" ")))
  const [expected, present] = [byChain(wanted), byChain(found)]
  const names = [...new Set([...expected.keys(), ...present.keys()])]
  const isRight = (set: string) => Bun.deepEquals(readElements(socket, base.name, set), elements.get(set) ?? new Map())
  return [
    ...names.filter((name) => !Bun.deepEquals(expected.get(name), present.get(name))).map((name) => `chain ${name}`),
    ...[...Object.keys({ ...base.sets, ...base.maps }), ...(sets?.keys() ?? [])].flatMap((set) =>
      isRight(set) ? [] : `@${set}`,
    ),
  ]
}

/**
 * Writes a table of the host, and returns false if it was as wanted. `before` was last written to the same base table. A
 * packet may miss both tables while one replaces the other, so only what differs from it is written. Throws `LinuxError`.
 */
export function ensureContents(table: Table, before: Contents | null, contents: Contents): boolean {
  const changes = before ? contentChanges(table, before, contents) : []
  if (changes.length > 0 && tryCommit(changes)) return true
  const difference = NetfilterSocket.use(HOST_NAMESPACE, (socket) => contentDifference(socket, table, contents))
  if (difference?.length === 0) return false
  replaceTable(HOST_NAMESPACE, table, contentChanges(table, NO_CONTENTS, contents))
  return true
}

/** False if the kernel refuses, as after another program has changed the table. */
function tryCommit(changes: readonly NftChange[]): boolean {
  try {
    NetfilterSocket.use(HOST_NAMESPACE, (socket) => socket.commit(changes, FAMILY_INET))
    return true
  } catch (error) {
    if (error instanceof LinuxError) return false
    throw error
  }
}
