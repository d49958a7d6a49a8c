/** Records in a router namespace which servers have answered the network's workloads, and which were asked since. */
import { nullOnErrno } from "../../linux/errno.ts"
import { type Family, ipText } from "../../model/addresses/ip.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { Contact } from "../../model/routing/route-probe.ts"
import { OVERLAY_DEVICE } from "../../model/routing/router-namespace.ts"
import { DELETE_ELEMENT, NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { changeMapElements, dumpElements, timedElements } from "../../netlink/nft-elements.ts"
import type { Field } from "../../netlink/nft-rules.ts"
import type { ExpiringSet } from "../../netlink/nft-sets.ts"
import { FAMILIES, PROTOCOL } from "../../packets/fields.ts"
import { ctState, iif, IS_REPLY, l4proto, memberOf, network, oif } from "../firewall/matches.ts"
import { type FirewallRule, rule, update } from "../firewall/rule.ts"
import { FAMILY_NUMBERS } from "../tables/table.ts"

export const ROUTER_TABLE = "ovl"
const TIMEOUTS_MS = { answered: 86_400_000, asked: 30_000 } as const
/** The most servers that a router remembers in each family. */
export const CONTACTS_MAX = 256
/** A router with more than `above` servers forgets all but the `kept` that have answered most recently. */
const EVICTION = { above: 192, kept: 128 }
const GC_INTERVAL_MS = 30_000

export const CONTACT_SETS: Record<string, ExpiringSet> = Object.fromEntries(
  FAMILIES.flatMap((family) =>
    Object.entries(TIMEOUTS_MS).map(([name, timeoutMs]): [string, ExpiringSet] => [
      `${name}${family}`,
      {
        key: [`ipv${family}_addr`, "inet_proto", "inet_service"],
        timeoutMs,
        size: CONTACTS_MAX,
        gcIntervalMs: GC_INTERVAL_MS,
      },
    ]),
  ),
)

/** Returns the rules of the forward hook that fill `CONTACT_SETS`. They have no verdict. */
export function contactRules(families: readonly Family[]): FirewallRule[] {
  return families.flatMap((family) => {
    const key: Field[] = [{ ct: `daddr${family}` }, { ct: "protocol" }, { ct: "dport" }]
    const isAnswer = [oif(OVERLAY_DEVICE), network(family), IS_REPLY, ctState("ESTABLISHED")]
    const isAttempt = [ctState("NEW"), iif(OVERLAY_DEVICE), network(family), l4proto("tcp")]
    return [
      rule(isAnswer, update(`answered${family}`, key)),
      rule([...isAttempt, memberOf(`answered${family}`, ...key)], update(`asked${family}`, key)),
    ]
  })
}

interface ContactElement {
  key: Buffer
  agoMs: number
}

/** Reads the servers of a router, and makes room for further ones, since the kernel evicts nothing from a full set. */
export function pollContacts(ns: NamespacePath, family: Family): Contact[] {
  return NetfilterSocket.use(ns, (socket) => {
    const read = (name: keyof typeof TIMEOUTS_MS) =>
      Array.from(
        timedElements(dumpElements(socket, FAMILY_NUMBERS.inet, ROUTER_TABLE, `${name}${family}`)),
        ({ key, expiresInMs }) => ({ key, agoMs: TIMEOUTS_MS[name] - expiresInMs }),
      )
    const asked = read("asked")
    const answered = read("answered")
    if (answered.length > EVICTION.above) {
      const deletions = changeMapElements(DELETE_ELEMENT, ROUTER_TABLE, `answered${family}`, evicted(answered, asked))
      // An element may have expired since it was read. The next reading tries again.
      nullOnErrno(["ENOENT"], () => socket.commit(deletions, FAMILY_NUMBERS.inet))
    }
    return contactsOf(answered, asked)
  })
}

/** Returns the elements to delete. A server that workloads are asking stays, because its silence is what counts. */
function evicted(answers: readonly ContactElement[], attempts: readonly ContactElement[]): [string, string][] {
  const asked = new Set(attempts.map(({ key }) => key.toHex()))
  const oldest = answers.toSorted((a, b) => a.agoMs - b.agoMs).slice(EVICTION.kept)
  return oldest.flatMap(({ key }): [string, string][] => (asked.has(key.toHex()) ? [] : [[key.toHex(), ""]]))
}

/** Joins the elements of the two sets. A full set misses the answers of further servers, so no attempt counts then. */
export function contactsOf(answers: readonly ContactElement[], attempts: readonly ContactElement[]): Contact[] {
  const counted = answers.length < CONTACTS_MAX ? attempts : []
  const asked = new Map(counted.map(({ key, agoMs }) => [key.toHex(), agoMs]))
  return answers.flatMap(({ key, agoMs }) => {
    // The address is followed by the protocol and the port, each padded to four bytes.
    const protocol = (["tcp", "udp"] as const).find((name) => PROTOCOL[name] === key.at(-8))
    if (!protocol) return []
    const server = { to: ipText(key.subarray(0, -8)), protocol, port: key.readUInt16BE(key.length - 4) }
    return { ...server, answeredAgoMs: agoMs, askedAgoMs: asked.get(key.toHex()) ?? null }
  })
}
