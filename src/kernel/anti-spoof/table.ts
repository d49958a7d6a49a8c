/** The nf_tables table `bridge ovl` of a namespace: write, compare, change port by port, remove. `rules.ts` has its rules. */
import { OvlError } from "../../base/errors.ts"
import { isErrno, LinuxError } from "../../linux/errno.ts"
import { isNamespace } from "../../linux/namespaces.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { AntiSpoofPort, AntiSpoofState } from "../../model/kernel/firewall.ts"
import {
  attributeList,
  attributesOf,
  bytes,
  DELETE_ELEMENT,
  DELETE_TABLE,
  FAMILY_BRIDGE,
  GET_ELEMENT,
  nested,
  NetfilterSocket,
  NEW_ELEMENT,
  type NftChange,
  text,
  UNSUPPORTED,
} from "../../netlink/nfnetlink.ts"
import { LIST_ELEMENT } from "../../netlink/nft-rules.ts"
import { hasRules, replaceTable, ruleComments, type Table } from "../tables/table.ts"
import { antiSpoofChains, elementsOf, setsOf } from "./rules.ts"

const TABLE = "ovl"
/** Identifies the table in the kernel's notifications. */
export const ANTI_SPOOF_TABLE = { family: FAMILY_BRIDGE, table: TABLE }
const ELEMENTS_PER_MESSAGE_MAX = 512

/** Replaces the table in one transaction. Errors: `guard_refused` if the kernel has no nf_tables for bridges. */
export function writeAntiSpoofTable(ns: NamespacePath, state: AntiSpoofState): void {
  try {
    replaceTable(ns, tableOf(state), elementChanges(NEW_ELEMENT, state.ports))
  } catch (error) {
    throw refusal(error)
  }
}

function refusal(error: unknown): unknown {
  if (!(error instanceof LinuxError)) return error
  return new OvlError("guard_refused", `table bridge ovl: ${error.message}`, {
    hint: "the kernel needs nf_tables for bridges (CONFIG_NF_TABLES_BRIDGE, module nf_tables)",
    cause: error,
  })
}

function tableOf(state: AntiSpoofState): Table {
  return { family: "bridge", name: TABLE, sets: setsOf(state), chains: antiSpoofChains(state) }
}

/** Removes and adds ports of an existing table. Throws `LinuxError` ENOENT if the table or an element is missing. */
export function changeAntiSpoofPorts(
  socket: Pick<NetfilterSocket, "commit">,
  gone: readonly AntiSpoofPort[],
  added: readonly AntiSpoofPort[],
): void {
  if (gone.length + added.length === 0) return
  const changes = [...elementChanges(DELETE_ELEMENT, gone), ...elementChanges(NEW_ELEMENT, added)]
  try {
    socket.commit(changes)
  } catch (error) {
    throw isErrno(error, "ENOENT") ? error : refusal(error)
  }
}

/** True if the table is as `writeAntiSpoofTable` leaves it. */
export function antiSpoofTableMatches(ns: NamespacePath, state: AntiSpoofState): boolean {
  if (ns !== HOST_NAMESPACE && !isNamespace(ns)) return false
  return NetfilterSocket.use(ns, (socket) => {
    if (!hasRules(socket, tableOf(state))) return false
    const elements = new Map<string, Set<string>>()
    for (const port of state.ports) {
      for (const [set, key] of elementsOf(port)) {
        elements.set(set, (elements.get(set) ?? new Set()).add(key.toString("hex")))
      }
    }
    return Object.keys(setsOf(state)).every((name) => sameElements(socket, name, elements.get(name) ?? new Set()))
  })
}

/** Whether the ports of a namespace may send from any address. */
export function allowsSpoofing(ns: NamespacePath): boolean {
  const rules = NetfilterSocket.use(ns, (socket) => ruleComments(socket, { family: "bridge", name: TABLE }))
  return !rules.some((rule) => rule.startsWith("spoofing "))
}

/** Returns false if there was no such table. */
export function removeAntiSpoofTable(ns: NamespacePath): boolean {
  try {
    NetfilterSocket.use(ns, (socket) => socket.commit([{ type: DELETE_TABLE, attributes: [text(1, TABLE)] }]))
    return true
  } catch (error) {
    if (isErrno(error, "ENOENT", ...UNSUPPORTED)) return false
    throw error
  }
}

function sameElements(socket: NetfilterSocket, set: string, wanted: ReadonlySet<string>): boolean {
  const found = socket.dump(GET_ELEMENT, [text(1, TABLE), text(2, set)]).flatMap((object) => {
    const elements = attributesOf(object).get(3)
    return elements === undefined ? [] : attributeList(elements).map(([, element]) => keyOf(element))
  })
  return found.length === wanted.size && found.every((key) => wanted.has(key))
}

function keyOf(element: Buffer): string {
  const key = attributesOf(element).get(1)
  return (key && attributesOf(key).get(1))?.toString("hex") ?? ""
}

function elementChanges(type: number, ports: readonly AntiSpoofPort[]): NftChange[] {
  const bySet = Map.groupBy(ports.flatMap(elementsOf), ([set]) => set)
  const changes: NftChange[] = []
  for (const [set, elements] of bySet) {
    for (let from = 0; from < elements.length; from += ELEMENTS_PER_MESSAGE_MAX) {
      const chunk = elements.slice(from, from + ELEMENTS_PER_MESSAGE_MAX)
      const list = chunk.map(([, key]) => nested(LIST_ELEMENT, [nested(1, [bytes(1, key)])]))
      changes.push({ type, attributes: [text(1, TABLE), text(2, set), nested(3, list)] })
    }
  }
  return changes
}
