/**
 * Parses the `expect` lines of a lab file: `ns1 reaches ns2`, `ns1 does not reach 10.65.10.9`, `outside reaches n1 tcp
 * 8080`, `a reaches b with 8950 bytes`, `b hears a on 239.1.1.1`, `all of red reach each other`. Pure. `file/` checks
 * that the names exist, `verify/` checks the expectations themselves.
 */
import * as z from "zod"
import { isDnsSelector } from "../model/services/selector.ts"

/** The kinds of path between two nodes that carry frames, as `ovl status` names them. */
export const PATH_KINDS = ["vxlan", "wireguard", "relay", "tls"] as const

const reachSchema = z.strictObject({
  kind: z.literal("reach"),
  text: z.string(),
  from: z.string(),
  /** The target: a service, a workload, a node, the outside host, an address, or `dns:NAME`. */
  to: z.string(),
  holds: z.boolean(),
  /** The port to test. If it is null, a UDP datagram is sent to the responder that `lab verify` starts. */
  port: z.strictObject({ protocol: z.enum(["tcp", "udp"]), number: z.int() }).nullable(),
  /** The size of the unfragmented IP packet; null for a small packet. */
  bytes: z.int().nullable(),
  /** The kind of path that the nodes of `from` and `to` must use. It is left out if any path will do. */
  by: z.string().optional(),
  /** The service as `<service>.<network>`, if `to` names a service. `port` is then set. */
  service: z.string().optional(),
})
const hearSchema = z.strictObject({
  kind: z.literal("hear"),
  text: z.string(),
  /** `from` is the receiver, `to` the sender: "A hears B". */
  from: z.string(),
  to: z.string(),
  holds: z.boolean(),
  group: z.string(),
})
const allSchema = z.strictObject({ kind: z.literal("all"), text: z.string(), network: z.string() })

export const expectationSchema = z.discriminatedUnion("kind", [reachSchema, hearSchema, allSchema])
export type Expectation = z.infer<typeof expectationSchema>
export type ReachExpectation = z.infer<typeof reachSchema>
export type AllExpectation = z.infer<typeof allSchema>
export type HearExpectation = z.infer<typeof hearSchema>

const REACH =
  /^(\S+) (reaches|does not reach) (\S+)(?: (?:on )?(tcp|udp) (?:port )?(\d{1,5}))?(?: with (\d{1,5}) bytes)?(?: by (\S+))?$/
/** Matches a port in the form that commands print, such as `8080/tcp`. */
const PRINTED_PORT = / (?:port )?(\d{1,5})\/(tcp|udp)\b/
const HEAR = /^(\S+) (hears|does not hear) (\S+) on (\S+)$/
const ALL = /^all of (\S+) reach each other$/

export const EXPECTATION_FORMS = [
  "A reaches B",
  "A does not reach B",
  "A reaches B tcp 8080",
  "A reaches B with 8950 bytes",
  "A reaches B by tls",
  "A hears B on 239.1.1.1",
  "all of NETWORK reach each other",
]

/** Parses one `expect` line. Returns null if it has none of the forms in `EXPECTATION_FORMS`. */
export function parseExpectation(words: string): Expectation | null {
  const text = words.trim().replace(/\s+/g, " ")
  const reach = REACH.exec(text.replace(PRINTED_PORT, " $2 $1"))
  if (reach) {
    const [, from = "", verb, to = "", protocol, number, bytes, by] = reach
    const port = number === undefined ? null : { protocol: protocol as "tcp" | "udp", number: Number(number) }
    return {
      kind: "reach",
      text,
      from,
      to,
      holds: verb === "reaches",
      port,
      bytes: bytes === undefined ? null : Number(bytes),
      ...(by !== undefined && { by }),
    }
  }
  const hear = HEAR.exec(text)
  if (hear) {
    const [, from = "", verb, to = "", group = ""] = hear
    return { kind: "hear", text, from, to, holds: verb === "hears", group }
  }
  const all = ALL.exec(text)
  return all ? { kind: "all", text, network: all[1] ?? "" } : null
}

/** Returns the distinct `dns:` selectors that the expectations have as their targets. */
export function namesIn(expectations: readonly Expectation[]): string[] {
  return [...new Set(expectations.flatMap((each) => (each.kind === "reach" && isDnsSelector(each.to) ? each.to : [])))]
}
