/** The `FlowDriver` of this machine. */
import { type Family, ipText } from "../../model/addresses/ip.ts"
import { FLOW_RETENTION_MS, type KernelFlow, shortcutOf, VERDICTS, type Verdict } from "../../model/flows/flow.ts"
import { FAMILY_INET, FAMILY_NETDEV, type NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { dumpElements, type MapElements, markPart, timedElements } from "../../netlink/nft-elements.ts"
import { PROTOCOL } from "../../packets/fields.ts"
import { ruleComments } from "../tables/table.ts"
import type { FlowDriver } from "../kernel.ts"
import { FAMILIES, FLOWS_TABLE, flowsTable, openedSet, overflowSet, READ_SET, seenSet } from "./tables.ts"
import type { TableContext } from "../tables/owned-table.ts"
import { networkTable } from "../tables/network-table.ts"
import type { LinuxShortcut } from "../shortcut/linux-shortcut.ts"
import { SHORTCUT_NAME } from "../shortcut/rules.ts"
import { setOf } from "../tables/contents.ts"

const WAS_READ: MapElements = new Map([[READ_SET, new Map([[markPart(1), ""]])]])
const IGMP = 2
const NAMES = new Map<number, string>([
  [PROTOCOL.tcp, "tcp"],
  [PROTOCOL.udp, "udp"],
  [PROTOCOL.icmp, "icmp"],
  [PROTOCOL.icmp6, "icmp"],
])

/** The table with a flow's sets. `id` is that of a shortcut. */
interface Source {
  family: number
  table: string
  id?: string
}

const FLOWS_SOURCE: Source = { family: FAMILY_INET, table: FLOWS_TABLE }

interface Dump {
  verdict: Verdict
  family: Family
  shortcut: string | undefined
  opened: Buffer[]
  seen: Buffer[]
}

export function linuxFlows(context: TableContext, shortcuts: Pick<LinuxShortcut, "recording">): FlowDriver {
  const table = networkTable(context, flowsTable(), "rules_refused")
  return {
    read(ns) {
      const shortcut = shortcuts.recording(ns)?.id
      const found = context.namespaces.with(ns, ({ ruleset }) => dumpSets(ruleset.socket, shortcut))
      if (found?.isNew) table(ns).changeElements(new Map(), WAS_READ)
      return found
    },
    delete(ns, flows) {
      const [bySource, shortcut] = [Map.groupBy(flows, ({ key }) => shortcutOf(key)), shortcuts.recording(ns)]
      table(ns).changeElements(elementsOf(bySource.get(undefined)), new Map())
      shortcut?.table.changeElements(elementsOf(bySource.get(shortcut.id)), new Map())
    },
  }
}

function elementsOf(flows: readonly KernelFlow[] = []): MapElements {
  const elements: MapElements = new Map()
  for (const { verdict, family, key, connections } of flows)
    for (const nameOf of connections > 0 ? [seenSet, openedSet] : [seenSet])
      setOf({ elements }, nameOf(verdict, family)).set(key.split(" ")[1]!, "")
  return elements
}

function dumpSets(socket: NetfilterSocket, shortcut: string | undefined): ReturnType<FlowDriver["read"]> {
  const dump = (set: string, { family, table } = FLOWS_SOURCE) => dumpElements(socket, family, table, set)
  const isNew = timedElements(dump(READ_SET)).next().done === true
  if (isNew && ruleComments(socket, { family: "inet", name: FLOWS_TABLE }).length === 0) return null
  // A packet adds to `seen` first, so no counter is read without its flow.
  const dumpsOf = (verdict: Verdict, source: Source) =>
    FAMILIES.map((family) => ({
      verdict,
      family,
      shortcut: source.id,
      opened: dump(openedSet(verdict, family), source),
      seen: dump(seenSet(verdict, family), source),
    }))
  const dumps = [
    ...(shortcut ? dumpsOf("allowed", { family: FAMILY_NETDEV, table: SHORTCUT_NAME, id: shortcut }) : []),
    ...VERDICTS.flatMap((verdict) => dumpsOf(verdict, FLOWS_SOURCE)),
  ]
  const overflows = VERDICTS.flatMap((verdict) => {
    const left = Array.from(timedElements(dump(overflowSet(verdict))), ({ expiresInMs }) => expiresInMs)
    return left.length > 0 ? [[verdict, FLOW_RETENTION_MS - Math.max(...left)]] : []
  })
  return { isNew, shortcut, flows: dumps.values().flatMap(flowsOf), overflowAgesMs: Object.fromEntries(overflows) }
}

function* flowsOf({ verdict, family, shortcut, opened, seen }: Dump): Generator<KernelFlow> {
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
      ...{ key: shortcut ? `${verdict} ${hex} ${shortcut}` : `${verdict} ${hex}`, verdict, family, protocol },
      source: ipText(key.subarray(0, bytes)),
      destination: ipText(key.subarray(bytes, 2 * bytes)),
      port: protocol === "tcp" || protocol === "udp" ? key.readUInt16BE(2 * bytes + 4) : null,
      connections: counters.get(hex) ?? 0,
      ageMs: FLOW_RETENTION_MS - expiresInMs,
    }
  }
}
