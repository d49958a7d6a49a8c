/** The counters of all interfaces of a namespace, from /proc/net/dev (proc_net(5)). */
import { readFileSync } from "node:fs"
import { isNamespace, withNamespace } from "./namespaces.ts"

export interface Counters {
  bytes: number
  packets: number
  /** Dropped packets and errors. */
  drops: number
}

export interface InterfaceCounters {
  receive: Counters
  transmit: Counters
}

const HEADER_LINES = 2
const COLUMNS_OF_A_DIRECTION = 8

/** By interface name. `""` is this thread's own namespace; a missing one has no interfaces. */
export function readInterfaceCounters(namespace: string): Map<string, InterfaceCounters> {
  if (namespace !== "" && !isNamespace(namespace)) return new Map()
  const read = () => readFileSync("/proc/thread-self/net/dev", "latin1")
  const lines = (namespace === "" ? read() : withNamespace(namespace, read)).trimEnd().split("\n")
  return new Map(lines.slice(HEADER_LINES).map(parseLine))
}

function parseLine(line: string): [string, InterfaceCounters] {
  const [name = "", ...columns] = line.trim().split(/[: ]+/)
  const from = (first: number): Counters => {
    const [bytes = 0, packets = 0, errors = 0, dropped = 0] = columns.slice(first, first + 4).map(Number)
    return { bytes, packets, drops: errors + dropped }
  }
  return [name, { receive: from(0), transmit: from(COLUMNS_OF_A_DIRECTION) }]
}
