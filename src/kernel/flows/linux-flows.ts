/** The `FlowDriver` of this machine. */
import { type Family, ipText } from "../../model/addresses/ip.ts"
import { FIXED_TABLE_NAMES } from "../../model/rules/tables.ts"
import { FLOW_RETENTION_MS, type KernelFlow, VERDICTS, type Verdict } from "../../model/flows/flow.ts"
import { DELETE_ELEMENT, type NetfilterSocket, NEW_ELEMENT } from "../../netlink/nfnetlink.ts"
import { changeMapElements, dumpElements, markPart, timedElements } from "../../netlink/nft-elements.ts"
import { PROTOCOL } from "../../packets/fields.ts"
import { hasTable } from "../tables/table.ts"
import type { FlowDriver } from "../kernel.ts"
import type { NamespaceSockets } from "../namespace-sockets.ts"
import type { NetworkTables } from "../network-tables.ts"
import { FAMILIES, FLOWS_TABLE, openedSet, overflowSet, READ_SET, seenSet } from "./tables.ts"

const TABLE = { name: FIXED_TABLE_NAMES.flows, code: "rules_refused" } as const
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

export function linuxFlows(namespaces: NamespaceSockets, tables: NetworkTables): FlowDriver {
  return {
    read(ns) {
      const found = namespaces.with(ns, (open) => open.readRules(dumpSets))
      if (found?.isNew)
        tables.commit(ns, TABLE, changeMapElements(NEW_ELEMENT, FLOWS_TABLE, READ_SET, [[markPart(1), ""]]))
      return found
    },
    delete(ns, flows) {
      const elements = flows.flatMap(({ verdict, family, key, connections }) =>
        [seenSet, ...(connections > 0 ? [openedSet] : [])].map((nameOf) => ({ set: nameOf(verdict, family), key })),
      )
      const changes = [...Map.groupBy(elements, ({ set }) => set)].flatMap(([set, all]) =>
        changeMapElements(
          DELETE_ELEMENT,
          FLOWS_TABLE,
          set,
          all.map(({ key }) => [key.split(" ")[1]!, ""]),
        ),
      )
      tables.commit(ns, TABLE, changes)
    },
  }
}

function dumpSets(socket: NetfilterSocket): ReturnType<FlowDriver["read"]> {
  const dump = (set: string) => dumpElements(socket, FLOWS_TABLE, set)
  const isNew = timedElements(dump(READ_SET)).next().done === true
  if (isNew && !hasTable(socket, { family: "inet", name: FLOWS_TABLE })) return null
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
