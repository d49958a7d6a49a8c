/** Writes, changes and compares the table of a network's services. `rules.ts` has its contents. */
import type { BalancerState } from "../../model/balancer.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/dataplane.ts"
import {
  DELETE_CHAIN,
  DELETE_ELEMENT,
  DELETE_RULE,
  NetfilterSocket,
  NEW_CHAIN,
  NEW_ELEMENT,
  type NftChange,
  text,
} from "../../netlink/nfnetlink.ts"
import { changeMapElements, type MapElements, readElements } from "../../netlink/nft-elements.ts"
import { flushConnections } from "../firewall/conntrack.ts"
import { replaceTable, ruleComments, ruleCreations, wantedComments } from "../firewall/nft-table.ts"
import { type Rule, toText } from "../firewall/rule.ts"
import { baseTable, type Contents, contentsOf } from "./rules.ts"

const TABLE = { family: "inet", name: "ovl" } as const
const NOTHING: Contents = { chains: new Map(), elements: new Map() }

/** In one transaction; null removes the table. Throws `LinuxError`. */
export function writeBalancerTable(ns: NamespacePath, state: BalancerState | null): void {
  if (state === null) replaceTable(ns, { ...TABLE, chains: [] })
  else replaceTable(ns, baseTable(), changesBetween(NOTHING, contentsOf(state)))
}

/** Uses every module that services need. Call it in a temporary namespace. Throws if one is missing. */
export function tryBalancer(): void {
  const members = ["192.0.2.2", "192.0.2.3"].map((ip) => ({ ip, health: "passing" as const }))
  const ports = [{ port: 80, target: 80, protocol: "tcp" as const }]
  writeBalancerTable(HOST_NAMESPACE, { addresses: [{ vip: "192.0.2.1", mac: "", ports, members }], members: [] })
  if (!NetfilterSocket.use(HOST_NAMESPACE, flushConnections)) throw new Error("nf_conntrack_netlink is not available")
}

/** Only what differs. A chain that stays keeps its counters. */
export function balancerChanges(before: BalancerState, after: BalancerState): NftChange[] {
  return changesBetween(contentsOf(before), contentsOf(after))
}

function changesBetween(before: Contents, after: Contents): NftChange[] {
  const textOf = (rules: readonly Rule[]) => rules.map(toText).join()
  const written = [...after.chains].flatMap(([name, rules]) => {
    const former = before.chains.get(name)
    if (former && textOf(former) === textOf(rules)) return []
    const emptied = former ? { type: DELETE_RULE, attributes: [text(1, TABLE.name), text(2, name)] } : null
    return [emptied ?? chainChange(NEW_CHAIN, name), ...ruleCreations(TABLE, { name, rules })]
  })
  const unused = [...before.chains.keys()].filter((name) => !after.chains.has(name))
  return [
    ...written,
    ...elementChanges(DELETE_ELEMENT, before.elements, after.elements),
    ...elementChanges(NEW_ELEMENT, after.elements, before.elements),
    ...unused.map((name) => chainChange(DELETE_CHAIN, name)),
  ]
}

function chainChange(type: number, name: string): NftChange {
  return { type, attributes: [text(1, TABLE.name), text(3, name)] }
}

function elementChanges(type: number, all: MapElements, except: MapElements): NftChange[] {
  return [...all].flatMap(([name, elements]) => {
    const changed = [...elements].filter(([key, value]) => except.get(name)?.get(key) !== value)
    return changeMapElements(type, TABLE.name, name, changed, name.startsWith("counters"))
  })
}

/** The chains and sets that differ from `state`. Null if the table is missing, or has no rules. */
export function balancerDifference(socket: NetfilterSocket, state: BalancerState): string[] | null {
  const found = ruleComments(socket, TABLE)
  if (found.length === 0) return null
  const [base, { chains, elements }] = [baseTable(), contentsOf(state)]
  const wanted = wantedComments({
    chains: [...base.chains, ...Array.from(chains, ([name, rules]) => ({ name, rules }))],
  })
  const byChain = (comments: string[]) => Map.groupBy(comments, (each) => each.slice(0, each.indexOf(" ")))
  const [expected, present] = [byChain(wanted), byChain(found)]
  const names = [...new Set([...expected.keys(), ...present.keys()])]
  const isRight = (set: string) => Bun.deepEquals(readElements(socket, TABLE.name, set), elements.get(set) ?? new Map())
  return [
    ...names.filter((name) => !Bun.deepEquals(expected.get(name), present.get(name))).map((name) => `chain ${name}`),
    ...Object.keys({ ...base.sets, ...base.maps }).flatMap((set) => (isRight(set) ? [] : `@${set}`)),
  ]
}
