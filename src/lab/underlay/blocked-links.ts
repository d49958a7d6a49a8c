/**
 * Blocked links of a lab's switch: nf_tables rules of family bridge that drop the frames between two ports in both
 * directions. The interfaces keep their carrier, as with a fault somewhere between two switches.
 */
import { OvlError } from "../../base/errors.ts"
import { isErrno, LinuxError } from "../../linux/errno.ts"
import { IFNAME_MAX_CHARS } from "../../base/limits.ts"
import {
  type Attribute,
  attributesOf,
  bytes,
  type NftChange,
  DELETE_TABLE,
  GET_CHAIN,
  GET_RULE,
  NEW_CHAIN,
  NEW_RULE,
  NEW_TABLE,
  NetfilterSocket,
  nested,
  number,
  text,
  textOf,
} from "../../netlink/nfnetlink.ts"
import type { BlockedLink } from "../topology.ts"
import { BLOCK_CHAIN, BLOCK_TABLE, dropRuleText } from "./plan.ts"
import { sortedPair } from "./desired.ts"

// include/uapi/linux/netfilter/nf_tables.h and netfilter_bridge.h
const HOOK_FORWARD = 2
const PRIORITY_FILTER_BRIDGED = -200
const META_IIFNAME = 6
const META_OIFNAME = 7
const NF_DROP = 0
const NF_ACCEPT = 1
const REGISTER_0 = 8
const LIST_ELEMENT = 1
const COMMENT_KIND = 0

/** Returns each blocked pair once. `namespace`: that of the switch. */
export function readBlockedLinks(namespace: string): BlockedLink[] {
  const found = rulesOf(namespace)
  const links = new Map<string, BlockedLink>()
  for (const object of found) {
    const attributes = attributesOf(object)
    if (textOf(attributes.get(1)) !== BLOCK_TABLE) continue
    const match = /iifname "(.+)" oifname "(.+)" drop/.exec(textOf(attributes.get(7)?.subarray(2)))
    const pair = match && sortedPair([match[1]!, match[2]!])
    if (pair) links.set(pair.join(" "), pair)
  }
  return [...links.values()]
}

/** Empty on a kernel without nf_tables for bridges. */
function rulesOf(namespace: string): Buffer[] {
  try {
    return NetfilterSocket.use(namespace, (socket) => socket.dump(GET_RULE, [text(1, BLOCK_TABLE)]))
  } catch (error) {
    if (isErrno(error, "EPROTONOSUPPORT", "EOPNOTSUPP")) return []
    throw error
  }
}

/** Replaces all blocked pairs by these, in one transaction. Errors: lab_cut_refused. */
export function writeBlockedLinks(namespace: string, links: readonly BlockedLink[]): void {
  try {
    NetfilterSocket.use(namespace, (socket) => {
      const chains = socket.dump(GET_CHAIN, [])
      const exists = chains.some((chain) => textOf(attributesOf(chain).get(1)) === BLOCK_TABLE)
      const changes: NftChange[] = exists ? [{ type: DELETE_TABLE, attributes: [text(1, BLOCK_TABLE)] }] : []
      if (links.length > 0) changes.push(...newTable(links))
      if (changes.length > 0) socket.commit(changes)
    })
  } catch (error) {
    if (!(error instanceof LinuxError)) throw error
    throw new OvlError("lab_cut_refused", `lab: cannot block a link: ${error.message}`, {
      hint: "the kernel needs nf_tables for bridges (CONFIG_NF_TABLES_BRIDGE, module nf_tables)",
      cause: error,
    })
  }
}

function newTable(links: readonly BlockedLink[]): NftChange[] {
  const hook = nested(4, [number(1, HOOK_FORWARD), number(2, PRIORITY_FILTER_BRIDGED)])
  return [
    { type: NEW_TABLE, attributes: [text(1, BLOCK_TABLE)] },
    {
      type: NEW_CHAIN,
      attributes: [text(1, BLOCK_TABLE), text(3, BLOCK_CHAIN), hook, number(5, NF_ACCEPT), text(7, "filter")],
    },
    ...links.flatMap(([a, b]) => [dropRule(a, b), dropRule(b, a)]),
  ]
}

function dropRule(from: string, to: string): NftChange {
  const verdict = nested(2, [nested(2, [number(1, NF_DROP)])])
  const expressions = [
    ...isNamed(META_IIFNAME, from),
    ...isNamed(META_OIFNAME, to),
    expression("immediate", [number(1, 0), verdict]),
  ]
  const line = dropRuleText(from, to)
  const comment = Buffer.concat([Buffer.from([COMMENT_KIND, line.length + 1]), Buffer.from(`${line}\0`)])
  const attributes = [text(1, BLOCK_TABLE), text(2, BLOCK_CHAIN), nested(4, expressions), bytes(7, comment)]
  return { type: NEW_RULE, attributes }
}

function isNamed(key: number, name: string): Attribute[] {
  const padded = Buffer.alloc(IFNAME_MAX_CHARS + 1)
  padded.write(name)
  return [
    expression("meta", [number(1, REGISTER_0), number(2, key)]),
    expression("cmp", [number(1, REGISTER_0), number(2, 0), nested(3, [bytes(1, padded)])]),
  ]
}

function expression(name: string, attributes: readonly Attribute[]): Attribute {
  return nested(LIST_ELEMENT, [text(1, name), nested(2, attributes)])
}
