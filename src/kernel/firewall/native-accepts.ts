/** Finds the devices whose forwarded IPv6 packets another program accepts with native rules of nf_tables. */
import { FAMILY_INET, FAMILY_IPV6, GET_CHAIN, GET_RULE, GET_TABLE, NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { COMPARE, deviceNameBytes, META_KEYS, NF_ACCEPT } from "../../netlink/nft-rules.ts"
import { CHAIN, EXPRESSION, type Expression, expressionsOf, RULE, targetOf, verdictOf } from "./nft-backend.ts"
import { attributesOf, readString } from "../../netlink/nf-attributes.ts"
import { HOOKS } from "../../netlink/nft-changes.ts"

/**
 * Attributes of a table, a chain's hook and the expressions `meta` and `cmp`
 * (include/uapi/linux/netfilter/nf_tables.h).
 */
const TABLE = { name: 1, flags: 2 } as const
const TABLE_DORMANT = 1
const HOOK_NUMBER = 1
const META_KEY = 2
const CMP = { operator: 2, data: 3 } as const
const DATA_VALUE = 1
const VERDICT_CODE = 1
const INDEX_KEYS: readonly number[] = [META_KEYS.iif, META_KEYS.oif]
const NAME_KEYS: readonly number[] = [META_KEYS.iifname, META_KEYS.oifname]

interface Device {
  name: string
  index: number
}

/**
 * Returns the devices that an accepting rule names by `iif`, `oif`, `iifname` or `oifname`. Sets and maps are not
 * searched.
 */
export function nativelyAccepted<T extends Device>(devices: readonly T[]): T[] {
  if (devices.length === 0) return []
  const rules = NetfilterSocket.useIfSupported("", (socket) =>
    [FAMILY_INET, FAMILY_IPV6].flatMap((family) => forwardRules(socket, family)),
  )
  const accepts = (expression: Expression) => verdictOf(expression).get(VERDICT_CODE)?.readInt32BE(0) === NF_ACCEPT
  const accepting = (rules ?? []).filter((rule) => rule.some(accepts))
  const forIpv6 = accepting.filter((rule) => valuesOf(rule, [META_KEYS.nfproto]).every(([to]) => to === FAMILY_IPV6))
  return devices.filter((device) => device.name !== "lo" && forIpv6.some((rule) => namesDevice(rule, device)))
}

/** Returns the rules of all forward chains except ip6tables' FORWARD, and of the chains that they jump to. */
function forwardRules(socket: NetfilterSocket, family: number): Expression[][] {
  const dormant = socket
    .dump(GET_TABLE, [], family)
    .map(attributesOf)
    .flatMap((table) =>
      (table.get(TABLE.flags)?.readUInt32BE(0) ?? 0) & TABLE_DORMANT ? readString(table.get(TABLE.name)) : [],
    )
  const reached = new Set(
    socket.dump(GET_CHAIN, [], family).flatMap((object) => {
      const chain = attributesOf(object)
      const hook = chain.get(CHAIN.hook)
      const isForward = hook && attributesOf(hook).get(HOOK_NUMBER)?.readUInt32BE(0) === HOOKS.forward
      const table = readString(chain.get(CHAIN.table))
      return isForward && !dormant.includes(table) ? `${table} ${readString(chain.get(CHAIN.name))}` : []
    }),
  )
  if (family === FAMILY_IPV6) reached.delete("filter FORWARD")
  if (reached.size === 0) return []
  const byChain = Map.groupBy(
    socket.dump(GET_RULE, [], family).map(attributesOf),
    (rule) => `${readString(rule.get(RULE.table))} ${readString(rule.get(RULE.chain))}`,
  )
  const found: Expression[][] = []
  // The loop also visits the chains that it adds.
  for (const chain of reached) {
    for (const rule of byChain.get(chain) ?? []) {
      const expressions = expressionsOf(rule)
      found.push(expressions)
      const target = expressions.map(targetOf).find((name) => name !== "")
      if (target) reached.add(`${readString(rule.get(RULE.table))} ${target}`)
    }
  }
  return found
}

/**
 * Returns true if the rule matches the device by index or name. A name with a wildcard compares only its first bytes.
 */
function namesDevice(rule: readonly Expression[], { name, index }: Device): boolean {
  return (
    valuesOf(rule, INDEX_KEYS).some((value) => value.equals(new Uint8Array(Uint32Array.of(index).buffer))) ||
    valuesOf(rule, NAME_KEYS).some((value) => value.equals(deviceNameBytes(name).subarray(0, value.length)))
  )
}

/** The values that the rule requires of these keys. Such a match is a `meta` expression followed by a `cmp`. */
function valuesOf(rule: readonly Expression[], keys: readonly number[]): Buffer[] {
  return rule.flatMap((expression, at) => {
    const key = dataOf(expression, "meta")?.get(META_KEY)?.readUInt32BE(0)
    const comparison = dataOf(rule[at + 1], "cmp")
    if (!keys.includes(key ?? -1) || comparison?.get(CMP.operator)?.readUInt32BE(0) !== COMPARE.equal) return []
    return attributesOf(comparison.get(CMP.data) ?? Buffer.alloc(0)).get(DATA_VALUE) ?? []
  })
}

function dataOf(expression: Expression | undefined, kind: string): Map<number, Buffer> | undefined {
  const data = expression?.get(EXPRESSION.data)
  return data && readString(expression?.get(EXPRESSION.name)) === kind ? attributesOf(data) : undefined
}
