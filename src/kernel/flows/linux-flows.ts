/** Implements `FlowDriver` for the real kernel. */
import { type Family, ipText } from "../../model/addresses/ip.ts"
import { FLOW_RETENTION_MS, type KernelFlow, fastPathOf, VERDICTS, type Verdict } from "../../model/flows/flow.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { FAMILY_INET, FAMILY_NETDEV, type NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { dumpElements, type MapElements, markPart, timedElements } from "../../netlink/nft-elements.ts"
import { UNRECORDED_PORT } from "../../packets/bridge-probe.ts"
import { FAMILIES, PROTOCOL } from "../../packets/fields.ts"
import { EDGE_BASE } from "../edge/table.ts"
import { ruleComments } from "../tables/table.ts"
import type { FlowDriver } from "../kernel.ts"
import { flowsTable, openedSet, overflowSet, READ_SET, seenSet } from "./tables.ts"
import type { TableContext } from "../tables/owned-table.ts"
import { networkTable } from "../tables/network-table.ts"
import type { LinuxFastPath } from "../fast-path/linux-fast-path.ts"
import { FAST_PATH_NAME } from "../fast-path/rules.ts"
import { setOf } from "../tables/contents.ts"

const WAS_READ: MapElements = new Map([[READ_SET, new Map([[markPart(1), ""]])]])
const IGMP = 2
const NAMES = new Map<number, string>([
  [PROTOCOL.tcp, "tcp"],
  [PROTOCOL.udp, "udp"],
  [PROTOCOL.icmp, "icmp"],
  [PROTOCOL.icmp6, "icmp"],
])

/**
 * A table that holds sets of flows. `id` is set only for the fast path's table, and identifies that table's instance.
 */
interface Source {
  family: number
  table: string
  id?: string
}

interface Dump {
  verdict: Verdict
  family: Family
  fastPath: string | undefined
  opened: Buffer[]
  seen: Buffer[]
}

export function linuxFlows(context: TableContext, fastPaths: Pick<LinuxFastPath, "recording">): FlowDriver {
  const ofNetwork = flowsTable()
  const baseOf = (ns: NamespacePath) => (ns === HOST_NAMESPACE ? EDGE_BASE : ofNetwork)
  const table = (ns: NamespacePath) => networkTable(context, baseOf(ns), "rules_refused")(ns)
  return {
    read(ns) {
      const fastPath = fastPaths.recording(ns)?.id
      const found = context.namespaces.with(ns, ({ ruleset }) => dumpSets(ruleset.socket, baseOf(ns).name, fastPath))
      if (found?.isNew) table(ns).changeElements(new Map(), WAS_READ)
      return found
    },
    delete(ns, flows) {
      const bySource = Map.groupBy(flows, ({ key }) => fastPathOf(key))
      const fastPath = fastPaths.recording(ns)
      table(ns).changeElements(elementsOf(bySource.get(undefined)), new Map())
      fastPath?.table.changeElements(elementsOf(bySource.get(fastPath.id)), new Map())
    },
  }
}

function elementsOf(flows: readonly KernelFlow[] = []): MapElements {
  const elements: MapElements = new Map()
  for (const { verdict, family, key, connections, seenAgeMs } of flows)
    for (const nameOf of [...(seenAgeMs === Infinity ? [] : [seenSet]), ...(connections > 0 ? [openedSet] : [])])
      setOf({ elements }, nameOf(verdict, family)).set(key.split(" ")[1]!, "")
  return elements
}

function dumpSets(socket: NetfilterSocket, name: string, fastPath: string | undefined): ReturnType<FlowDriver["read"]> {
  const main: Source = { family: FAMILY_INET, table: name }
  const dump = (set: string, { family, table } = main) => dumpElements(socket, family, table, set)
  const isNew = timedElements(dump(READ_SET)).next().done === true
  if (isNew && ruleComments(socket, { family: "inet", name }).length === 0) return null
  // The set `seen` is dumped first. The time between the dumps would otherwise make an attempt seem newer than its answer.
  const dumpsOf = (verdict: Verdict, source: Source) =>
    FAMILIES.map((family) => ({
      verdict,
      family,
      fastPath: source.id,
      seen: dump(seenSet(verdict, family), source),
      opened: dump(openedSet(verdict, family), source),
    }))
  const dumps = [
    ...(fastPath ? dumpsOf("allowed", { family: FAMILY_NETDEV, table: FAST_PATH_NAME, id: fastPath }) : []),
    ...VERDICTS.flatMap((verdict) => dumpsOf(verdict, main)),
  ]
  const overflows = VERDICTS.flatMap((verdict) => {
    const left = Array.from(timedElements(dump(overflowSet(verdict))), ({ expiresInMs }) => expiresInMs)
    return left.length > 0 ? [[verdict, FLOW_RETENTION_MS - Math.max(...left)]] : []
  })
  return { isNew, fastPath, flows: dumps.values().flatMap(flowsOf), overflowAgesMs: Object.fromEntries(overflows) }
}

function* flowsOf({ verdict, family, fastPath, opened, seen }: Dump): Generator<KernelFlow> {
  // A dump repeats elements when packets add others meanwhile, and these maps keep one of each.
  const [attempts, packets] = [opened, seen].map(
    (dump) => new Map(timedElements(dump).map((element) => [element.key.toHex(), element])),
  )
  const ageOf = (element?: { expiresInMs: number }) => (element ? FLOW_RETENTION_MS - element.expiresInMs : Infinity)
  const bytes = family === 4 ? 4 : 16
  for (const [hex, { key }] of new Map([...packets!, ...attempts!])) {
    const number = key[2 * bytes]!
    if (number === IGMP) continue
    const protocol = NAMES.get(number) ?? String(number)
    const port = protocol === "tcp" || protocol === "udp" ? key.readUInt16BE(2 * bytes + 4) : null
    if (port === UNRECORDED_PORT && verdict === "allowed") continue
    const attempt = attempts!.get(hex)
    const seenAgeMs = ageOf(packets!.get(hex))
    yield {
      key: fastPath ? `${verdict} ${hex} ${fastPath}` : `${verdict} ${hex}`,
      verdict,
      family,
      protocol,
      source: ipText(key.subarray(0, bytes)),
      destination: ipText(key.subarray(bytes, 2 * bytes)),
      port,
      connections: attempt?.packets ?? 0,
      ageMs: Math.min(seenAgeMs, ageOf(attempt)),
      seenAgeMs,
    }
  }
}
