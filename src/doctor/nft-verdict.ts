/** Follows the first packet of a connection through the rules of `nft --json list ruleset`. Pure. */
import * as z from "zod"

const chainSchema = z.object({
  family: z.string(),
  table: z.string(),
  name: z.string(),
  type: z.string().optional(),
  hook: z.string().optional(),
  prio: z.number().optional(),
  policy: z.string().optional(),
})
const statementSchema = z.record(z.string(), z.unknown())
const ruleSchema = z.object({
  family: z.string(),
  table: z.string(),
  chain: z.string(),
  handle: z.number(),
  expr: z.array(statementSchema),
})
const tableSchema = z.object({ family: z.string(), name: z.string(), flags: z.unknown().optional() })
const rulesetSchema = z.object({
  nftables: z.array(
    z.object({ table: tableSchema.optional(), chain: chainSchema.optional(), rule: ruleSchema.optional() }),
  ),
})
const matchSchema = z.object({ op: z.string(), left: z.unknown(), right: z.unknown() })
const fieldSchema = z.union([
  z.object({ meta: z.object({ key: z.string() }) }).transform(({ meta }) => meta.key),
  z.object({ ct: z.strictObject({ key: z.string() }) }).transform(({ ct }) => `ct ${ct.key}`),
  z
    .object({ payload: z.object({ protocol: z.string(), field: z.string() }) })
    .transform(({ payload }) => `${payload.protocol} ${payload.field}`),
])
const valuesSchema = z.union([
  z.array(z.unknown()),
  z.object({ set: z.array(z.unknown()) }).transform(({ set }) => set),
])
const rangeSchema = z.object({ range: z.tuple([z.number(), z.number()]) })
const targetSchema = z.object({ target: z.string() })
const extensionSchema = z.object({ type: z.string(), name: z.string() })

export type Chain = z.infer<typeof chainSchema>
type Rule = z.infer<typeof ruleSchema>

/** What is known of a packet, by nft's names: `iifname`, `ct state`, `tcp dport`. Null: it has no such field. */
export type PacketFields = Readonly<Record<string, string | number | null>>

/** A chain's rule, or its policy. */
export interface Dropper {
  chain: Chain
  handle: number | null
}

/** What may become of the packet in a chain. */
interface Outcomes {
  accepted: boolean
  returned: boolean
  /** The last rule that may drop it. */
  dropper: Dropper | null
}

/** Statements that neither select packets nor decide about them. */
const NEUTRAL = new Set(["counter", "log", "comment"])

export class Ruleset {
  readonly #chains: Chain[]
  readonly #rules: Map<string, Rule[]>

  /**
   * Throws if the text is not nft's. nft does not show the arguments of iptables' matches, such as `-m conntrack`. In the
   * chains that `assumesWorst` selects, a rule with such a match drops every packet if it can drop any, and accepts none.
   */
  constructor(json: string, assumesWorst = (_chain: string) => false) {
    const { nftables } = rulesetSchema.parse(JSON.parse(json))
    const dormant = nftables.flatMap(({ table }) => (table && String(table.flags).includes("dormant") ? [table] : []))
    const isActive = (chain: Chain) => !dormant.some((it) => it.family === chain.family && it.name === chain.table)
    this.#chains = nftables.flatMap(({ chain }) => chain ?? []).filter(isActive)
    const rules = nftables.flatMap(({ rule }) => rule ?? [])
    const written = byChain(rules)
    this.#rules = byChain(rules.flatMap((rule) => (assumesWorst(rule.chain) ? worstCaseOf(rule, written) : rule)))
  }

  /** The filter chains that IPv4 packets pass at a hook. */
  baseChains(hook: string): Chain[] {
    return this.#chains.filter((it) => it.hook === hook && it.type === "filter" && ["ip", "inet"].includes(it.family))
  }

  /** What drops the packet, if the base chain does so whatever its unknown fields are; else null. */
  dropperIn(chain: Chain, packet: PacketFields): Dropper | null {
    const { accepted, returned, dropper } = this.#follow(chain, packet)
    if (accepted || (returned && chain.policy !== "drop")) return null
    return returned ? { chain, handle: null } : dropper
  }

  /** The kernel refuses loops of jumps, so this ends. */
  #follow(chain: Chain, packet: PacketFields): Outcomes {
    const all: Outcomes = { accepted: false, returned: false, dropper: null }
    for (const { expr, handle } of this.#rules.get(`${chain.family} ${chain.table} ${chain.name}`) ?? []) {
      const applies = ruleApplies(expr.slice(0, -1), packet)
      if (applies === false) continue
      const { goesOn, accepted, returned, dropper } = this.#act(expr.at(-1) ?? {}, { chain, handle }, packet)
      all.accepted ||= accepted
      all.returned ||= returned
      all.dropper = dropper ?? all.dropper
      if (applies && !goesOn) return all
    }
    return { ...all, returned: true }
  }

  /** Carries out the last statement of a rule. `goesOn`: the packet may reach the next rule. */
  #act(statement: Record<string, unknown>, rule: Dropper, packet: PacketFields): Outcomes & { goesOn: boolean } {
    const none = { accepted: false, returned: false, dropper: null, goesOn: false }
    if (drops(statement)) return { ...none, dropper: rule }
    if ("return" in statement) return { ...none, returned: true }
    // A verdict map or a program behind a queue may accept it.
    if (["accept", "vmap", "queue"].some((key) => key in statement))
      return {
        ...none,
        accepted: "vmap" in statement ? mapMayAccept(statement.vmap, packet) : true,
        goesOn: "vmap" in statement,
      }
    const name = targetSchema.safeParse(statement.jump ?? statement.goto).data?.target
    if (name === undefined) return { ...none, goesOn: true }
    const inner = this.#follow({ ...rule.chain, name }, packet)
    return "goto" in statement ? { ...inner, goesOn: false } : { ...inner, returned: false, goesOn: inner.returned }
  }
}

function drops(statement: Record<string, unknown>): boolean {
  return "drop" in statement || "reject" in statement || extensionSchema.safeParse(statement.xt).data?.name === "REJECT"
}

function byChain(rules: readonly Rule[]): Map<string, Rule[]> {
  return Map.groupBy(rules, ({ family, table, chain }) => `${family} ${table} ${chain}`)
}

function canDrop({ family, table, expr }: Rule, rules: Map<string, Rule[]>): boolean {
  const last = expr.at(-1) ?? {}
  const target = targetSchema.safeParse(last.jump ?? last.goto).data?.target
  if (target === undefined) return drops(last)
  return (rules.get(`${family} ${table} ${target}`) ?? []).some((rule) => canDrop(rule, rules))
}

function worstCaseOf(rule: Rule, rules: Map<string, Rule[]>): Rule[] {
  const shown = rule.expr.filter((statement) => {
    const extension = extensionSchema.safeParse(statement.xt).data
    return extension?.type !== "match" || NEUTRAL.has(extension.name)
  })
  if (shown.length === rule.expr.length) return [rule]
  return canDrop(rule, rules) ? [{ ...rule, expr: [...shown.slice(0, -1), { drop: null }] }] : []
}

const mapSchema = z.object({ key: z.unknown(), data: z.object({ set: z.array(z.tuple([z.unknown(), z.unknown()])) }) })

function mapMayAccept(vmap: unknown, packet: PacketFields): boolean {
  const map = mapSchema.safeParse(vmap).data
  if (!map) return true
  return map.data.set.some(([right]) => matches({ op: "==", left: map.key, right }, packet) !== false)
}

/** Here and below, null means that it depends on something unknown. */
function ruleApplies(conditions: readonly Record<string, unknown>[], packet: PacketFields): boolean | null {
  const results = conditions.map((statement) => {
    const [kind = ""] = Object.keys(statement)
    if (NEUTRAL.has(extensionSchema.safeParse(statement.xt).data?.name ?? kind)) return true
    return kind === "match" ? matches(matchSchema.parse(statement.match), packet) : null
  })
  return results.includes(false) ? false : results.includes(null) ? null : true
}

function matches({ op, left, right }: z.infer<typeof matchSchema>, packet: PacketFields): boolean | null {
  const value = packet[fieldSchema.safeParse(left).data ?? ""]
  if (value === undefined || !["==", "!=", "in"].includes(op)) return null
  if (value === null) return false
  const results = (valuesSchema.safeParse(right).data ?? [right]).map((wanted) => isValue(value, wanted))
  if (results.includes(true)) return op !== "!="
  return results.includes(null) ? null : op === "!="
}

function isValue(value: string | number, wanted: unknown): boolean | null {
  const range = rangeSchema.safeParse(wanted).data?.range
  if (range && typeof value === "number") return range[0] <= value && value <= range[1]
  if (typeof wanted !== typeof value) return null
  if (typeof wanted !== "string") return wanted === value
  // A named set.
  if (wanted.startsWith("@")) return null
  return wanted.endsWith("*") ? String(value).startsWith(wanted.slice(0, -1)) : wanted === value
}
