/** Finds the devices whose forwarded IPv6 packets another program accepts with native rules of nf_tables. */
import {
  attributesOf,
  FAMILY_INET,
  FAMILY_IPV6,
  GET_CHAIN,
  GET_RULE,
  isUnsupported,
  NetfilterSocket,
  textOf,
} from "../../netlink/nfnetlink.ts"
import { COMPARE, deviceNameBytes, HOOKS, META_KEYS, NF_ACCEPT } from "../../netlink/nft-rules.ts"
import { CHAIN, EXPRESSION, type Expression, expressionsOf, RULE, targetOf, verdictOf } from "./nft-backend.ts"

/** Attributes of a chain's hook and of the expressions `meta` and `cmp` (include/uapi/linux/netfilter/nf_tables.h). */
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

/** Those that an accepting rule names by `iif`, `oif`, `iifname` or `oifname`. Sets and maps are not searched. */
export function nativelyAccepted<T extends Device>(devices: readonly T[]): T[] {
  if (devices.length === 0) return []
  try {
    const accepting = NetfilterSocket.use("", (socket) =>
      [FAMILY_INET, FAMILY_IPV6].flatMap((family) => forwardRules(socket, family)),
    ).filter((rule) => rule.some((each) => verdictOf(each).get(VERDICT_CODE)?.readInt32BE(0) === NF_ACCEPT))
    return devices.filter((device) => accepting.some((rule) => namesDevice(rule, device)))
  } catch (error) {
    if (isUnsupported(error)) return []
    throw error
  }
}

/** The rules of the forward chains, except that of ip6tables, and of the chains that they jump to. */
function forwardRules(socket: NetfilterSocket, family: number): Expression[][] {
  const reached = new Set(
    socket.dump(GET_CHAIN, [], family).flatMap((object) => {
      const chain = attributesOf(object)
      const hook = chain.get(CHAIN.hook)
      const isForward = hook && attributesOf(hook).get(HOOK_NUMBER)?.readUInt32BE(0) === HOOKS.forward
      return isForward ? `${textOf(chain.get(CHAIN.table))} ${textOf(chain.get(CHAIN.name))}` : []
    }),
  )
  if (family === FAMILY_IPV6) reached.delete("filter FORWARD")
  if (reached.size === 0) return []
  const byChain = Map.groupBy(
    socket.dump(GET_RULE, [], family).map(attributesOf),
    (rule) => `${textOf(rule.get(RULE.table))} ${textOf(rule.get(RULE.chain))}`,
  )
  const found: Expression[][] = []
  // The loop also visits the chains that it adds.
  for (const chain of reached) {
    for (const rule of byChain.get(chain) ?? []) {
      const expressions = expressionsOf(rule)
      found.push(expressions)
      const target = expressions.map(targetOf).find((name) => name !== "")
      if (target) reached.add(`${textOf(rule.get(RULE.table))} ${target}`)
    }
  }
  return found
}

/** A match is a `meta` expression followed by a `cmp`. A name with a wildcard compares only its first bytes. */
function namesDevice(rule: readonly Expression[], { name, index }: Device): boolean {
  return rule.some((expression, at) => {
    const key = dataOf(expression, "meta")?.get(META_KEY)?.readUInt32BE(0)
    const comparison = dataOf(rule[at + 1], "cmp")
    if (key === undefined || comparison?.get(CMP.operator)?.readUInt32BE(0) !== COMPARE.equal) return false
    const value = attributesOf(comparison.get(CMP.data) ?? Buffer.alloc(0)).get(DATA_VALUE)
    if (value === undefined) return false
    if (INDEX_KEYS.includes(key)) return value.equals(new Uint8Array(Uint32Array.of(index).buffer))
    return NAME_KEYS.includes(key) && value.equals(deviceNameBytes(name).subarray(0, value.length))
  })
}

function dataOf(expression: Expression | undefined, kind: string): Map<number, Buffer> | undefined {
  const data = expression?.get(EXPRESSION.data)
  return data && textOf(expression?.get(EXPRESSION.name)) === kind ? attributesOf(data) : undefined
}
