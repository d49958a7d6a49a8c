/** What a trace reads from this machine's kernel besides ovl's own objects. */
import type { NamespacePath } from "../model/dataplane.ts"
import { NftTrace } from "../netlink/nft-trace.ts"
import { payload } from "./firewall/matches.ts"
import { creationOf } from "./firewall/nft-table.ts"
import { rule, TRACE } from "./firewall/rule.ts"

/** Before defragmentation and the table `raw`. */
const TRACE_PRIORITY = -500

/** Bytes that a packet has at an offset from its transport header. */
export interface TransportMark {
  offset: number
  value: Uint8Array
}

export function traceRules(ns: NamespacePath, name: string, marks: readonly TransportMark[]): NftTrace {
  const rules = marks.map(({ offset, value }) => rule([payload("transport", offset, value)], TRACE, "ovl trace"))
  const hooks = ["prerouting", "output"] as const
  const chains = hooks.map((hook) => ({ name: hook, hook, priority: TRACE_PRIORITY, rules }))
  return new NftTrace(ns, creationOf({ family: "inet", name, chains }, true))
}
