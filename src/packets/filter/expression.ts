/**
 * Parses capture filters, a subset of pcap-filter(7): hosts, networks, ports and protocols, combined with `and`, `or`,
 * `not` and parentheses.
 */
import { OvlError } from "../../base/errors.ts"
import { formatSubnet, type Ip, parseIp, parseSubnet, type Subnet } from "../../model/addresses/ip.ts"

export const PROTOCOLS = ["arp", "ip", "ip6", "icmp", "icmp6", "tcp", "udp"] as const
export type Protocol = (typeof PROTOCOLS)[number]
/** Which address or port is compared. */
export type Side = "src" | "dst" | "either"

export type Expression =
  | { kind: "and" | "or"; parts: Expression[] }
  | { kind: "not"; part: Expression }
  | { kind: "protocol"; protocol: Protocol }
  | { kind: "net"; side: Side; subnet: Subnet }
  | { kind: "port"; side: Side; port: number }

/**
 * The maximum number of protocols, hosts, networks and ports in one filter. The kernel accepts programs of up to 4,096
 * instructions.
 */
export const FILTER_TERMS_MAX = 32

/** Returns the addresses of the workload that `host NAME` refers to, or null if there is no such workload. */
export type ResolveHost = (name: string) => readonly string[] | null

/** Parses a capture filter. Errors: `filter_invalid` (usage), which names the wrong word. */
export function parseFilter(text: string, resolve: ResolveHost = () => null): Expression {
  const parser = new Parser(text.match(/[()!]|&&|\|\||[^\s()!&|]+/g) ?? [], resolve)
  return parser.whole()
}

const OPERATORS = ["and", "&&", "or", "||"] as const

/** The words before a value in a filter, such as `tcp dst port`. */
interface Qualifiers {
  protocol: Protocol | null
  side: Side
  what: "host" | "net" | "port"
}

class Parser {
  #at = 0
  #terms = 0
  /** The qualifiers of the last term. They also apply to a value that follows alone, as in `port 80 or 443`. */
  #qualifiers: Qualifiers | null = null

  constructor(
    private readonly words: readonly string[],
    private readonly resolve: ResolveHost,
  ) {}

  whole(): Expression {
    const expression = this.#sequence()
    if (this.#at < this.words.length) throw invalid(`unexpected ${JSON.stringify(this.words[this.#at])}`)
    return expression
  }

  /** `and` and `or` have the same precedence and associate to the left, as in pcap-filter(7). */
  #sequence(): Expression {
    let left = this.#one()
    for (let word = this.#take(OPERATORS); word !== null; word = this.#take(OPERATORS))
      left = { kind: word === "and" || word === "&&" ? "and" : "or", parts: [left, this.#one()] }
    return left
  }

  #one(): Expression {
    if (this.#take(["not", "!"]) !== null) return { kind: "not", part: this.#one() }
    if (this.#take(["("]) === null) return this.#term()
    const outside = this.#qualifiers
    const inside = this.#sequence()
    if (this.#take([")"]) === null) throw invalid("a parenthesis is not closed")
    this.#qualifiers = outside
    return inside
  }

  /** Parses one term, such as `icmp`, `tcp dst port 80`, or a value alone. `src` and `dst` alone mean a host. */
  #term(): Expression {
    const protocol = this.#take(PROTOCOLS)
    const side = this.#take(["src", "dst"] as const) ?? "either"
    const what = this.#take(["host", "net", "port"] as const) ?? (side === "either" ? null : "host")
    if (what !== null) this.#qualifiers = { protocol, side, what }
    else if (protocol !== null) {
      this.#qualifiers = null
      return this.#counted({ kind: "protocol", protocol })
    }
    const value = this.words[this.#at++]
    if (value === undefined) throw invalid(what === null ? "it ends too early" : `${what} needs a value`)
    if (this.#qualifiers === null) throw invalid(`unknown word ${JSON.stringify(value)}`)
    return this.#comparison(this.#qualifiers, value)
  }

  #comparison({ protocol, side, what }: Qualifiers, value: string): Expression {
    if (protocol !== null) {
      const rest = this.#comparison({ protocol: null, side, what }, value)
      return { kind: "and", parts: [this.#counted({ kind: "protocol", protocol }), rest] }
    }
    // A port may also be written as ovl prints it, such as `53/udp`.
    const [, number, transport] = (what === "port" && /^(\d+)\/(tcp|udp)$/.exec(value)) || []
    if (number !== undefined) return this.#comparison({ protocol: transport as "tcp" | "udp", side, what }, number)
    if (what === "port") return this.#counted({ kind: "port", side, port: portOf(value) })
    const subnets = what === "net" ? [parseSubnet(value)] : this.#hosts(value).map(hostSubnet)
    const parts = subnets.map((subnet) => this.#counted({ kind: "net", side, subnet }))
    return parts.length === 1 ? parts[0]! : { kind: "or", parts }
  }

  #counted(term: Expression): Expression {
    if (++this.#terms > FILTER_TERMS_MAX) throw invalid(`more than ${FILTER_TERMS_MAX} terms`)
    return term
  }

  #hosts(value: string): Ip[] {
    const ip = parseIp(value)
    if (ip) return [ip]
    const found = (this.resolve(value) ?? []).map((address) => parseIp(address)!)
    if (found.length === 0) throw invalid(`host ${JSON.stringify(value)} is neither an address nor a workload`)
    return found
  }

  #take<Word extends string>(words: readonly Word[]): Word | null {
    const word = words.find((each) => each === this.words[this.#at])
    if (word === undefined) return null
    this.#at++
    return word
  }
}

function hostSubnet({ family, value }: Ip): Subnet {
  return { family, address: value, prefix: family === 4 ? 32 : 128 }
}

function portOf(text: string): number {
  const port = /^\d{1,5}$/.test(text) ? Number(text) : 0
  if (port < 1 || port > 65_535) throw invalid(`port ${JSON.stringify(text)} is not a number from 1 to 65535`)
  return port
}

function invalid(why: string): OvlError {
  return new OvlError("filter_invalid", `filter: ${why}`, { hint: "for example: tcp port 80 and not host 10.65.10.2" })
}

/** Renders a filter as text without workload names, so that `parseFilter` can read it without `resolve`. */
export function filterText(expression: Expression): string {
  switch (expression.kind) {
    case "and":
    case "or":
      return `(${expression.parts.map(filterText).join(` ${expression.kind} `)})`
    case "not":
      return `not ${filterText(expression.part)}`
    case "protocol":
      return expression.protocol
    case "net":
      return `${sideText(expression.side)}net ${formatSubnet(expression.subnet)}`
    case "port":
      return `${sideText(expression.side)}port ${expression.port}`
  }
}

function sideText(side: Side): string {
  return side === "either" ? "" : `${side} `
}
