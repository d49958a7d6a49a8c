/** The `FlowDriver` of this machine. */
import { type Family, ipText } from "../../model/addresses/ip.ts"
import { FLOW_RETENTION_MS, type KernelFlow, VERDICTS, type Verdict } from "../../model/flows/flow.ts"
import { FAMILY_INET, type NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { dumpElements, type MapElements, markPart, timedElements } from "../../netlink/nft-elements.ts"
import { PROTOCOL } from "../../packets/fields.ts"
import { ruleComments } from "../tables/table.ts"
import type { FlowDriver } from "../kernel.ts"
import { FAMILIES, FLOWS_TABLE, flowsTable, openedSet, overflowSet, READ_SET, seenSet } from "./tables.ts"
import type { TableContext } from "../tables/owned-table.ts"
import { networkTable } from "../tables/network-table.ts"
import { setOf } from "../tables/contents.ts"

const WAS_READ: MapElements = new Map([[READ_SET, new Map([[markPart(1), ""]])]])
const IGMP = 2
const NAMES = new Map<number, string>([
  [PROTOCOL.tcp, "tcp"],
  [PROTOCOL.udp, "udp"],
  [PROTOCOL.icmp, "icmp"],
  [PROTOCOL.icmp6, "icmp"],
])

interface Dump {
  verdict: Verdict
  family: Family
  opened: Buffer[]
  seen: Buffer[]
}

export function linuxFlows(context: TableContext): FlowDriver {
  const table = networkTable(context, flowsTable(), "rules_refused")
  return {
    read(ns) {
      const found = context.namespaces.with(ns, ({ ruleset }) => dumpSets(ruleset.socket))
      if (found?.isNew) table(ns).changeElements(new Map(), WAS_READ)
      return found
    },
    delete(ns, flows) {
      const elements: MapElements = new Map()
      for (const { verdict, family, key, connections } of flows)
        for (const nameOf of connections > 0 ? [seenSet, openedSet] : [seenSet])
          setOf({ elements }, nameOf(verdict, family)).set(key.split(" ")[1]!, "")
      table(ns).changeElements(elements, new Map())
    },
  }
}

function dumpSets(socket: NetfilterSocket): ReturnType<FlowDriver["read"]> {
  const dump = (set: string) => dumpElements(socket, FAMILY_INET, FLOWS_TABLE, set)
  const isNew = timedElements(dump(READ_SET)).next().done === true
  if (isNew && ruleComments(socket, { family: "inet", name: FLOWS_TABLE }).length === 0) return null
  // A packet adds to `seen` first, so no counter is read without its flow.
  const dumps = VERDICTS.flatMap((verdict) =>
    FAMILIES.map((family) => ({
      verdict,
      family,
      opened: dump(openedSet(verdict, family)),
      seen: dump(seenSet(verdict, family)),
    })),
  )
  const overflows = VERDICTS.flatMap((verdict) => {
    const left = Array.from(timedElements(dump(overflowSet(verdict))), ({ expiresInMs }) => expiresInMs)
    return left.length > 0 ? [[verdict, FLOW_RETENTION_MS - Math.max(...left)]] : []
  })
  return { isNew, flows: dumps.values().flatMap(flowsOf), overflowAgesMs: Object.fromEntries(overflows) }
}

function* flowsOf({ verdict, family, opened, seen }: Dump): Generator<KernelFlow> {
  const counters = new Map(timedElements(opened).map(({ key, packets }) => [key.toHex(), packets]))
  // A dump repeats elements when packets add others meanwhile.
  const done = new Set<string>()
  const bytes = family === 4 ? 4 : 16
  for (const { key, expiresInMs } of timedElements(seen)) {
    const [hex, number] = [key.toHex(), key[2 * bytes]!]
    if (number === IGMP || done.has(hex)) continue
    done.add(hex)
    const protocol = NAMES.get(number) ?? String(number)
    yield {
      ...{ key: `${verdict} ${hex}`, verdict, family, protocol },
      source: ipText(key.subarray(0, bytes)),
      destination: ipText(key.subarray(bytes, 2 * bytes)),
      port: protocol === "tcp" || protocol === "udp" ? key.readUInt16BE(2 * bytes + 4) : null,
      connections: counters.get(hex) ?? 0,
      ageMs: FLOW_RETENTION_MS - expiresInMs,
    }
  }
}
