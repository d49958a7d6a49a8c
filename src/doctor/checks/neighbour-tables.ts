/**
 * Checks whether the kernel's neighbour tables were ever full. Their limit applies to the learned entries of all network
 * namespaces together; when it is reached, no process on the host can resolve a new neighbour. ovl's own entries are
 * permanent and do not count.
 */
import { existsSync, readFileSync } from "node:fs"
import { type Check, type Finding, ok, warning } from "../check.ts"

const TABLES = [
  { family: "ipv4", statistics: "/proc/net/stat/arp_cache" },
  { family: "ipv6", statistics: "/proc/net/stat/ndisc_cache" },
] as const
const SUGGESTED_LIMIT = 65_536

export const neighbourTables: Check = {
  name: "neighbour table",
  run(): Finding[] {
    // Only the initial network namespace has these files.
    return TABLES.filter(({ statistics }) => existsSync(statistics)).map(({ family, statistics }) => {
      const limit = Number(readFileSync(`/proc/sys/net/${family}/neigh/default/gc_thresh3`, "utf8"))
      return tableFinding(family, limit, readFileSync(statistics, "utf8"))
    })
  },
}

/** Exported for tests. `statistics`: a header line, then one line per CPU with hexadecimal values (net/core/neighbour.c). */
export function tableFinding(family: "ipv4" | "ipv6", limit: number, statistics: string): Finding {
  const [titles = "", ...lines] = statistics.trimEnd().split("\n")
  const column = titles.trim().split(/\s+/).indexOf("table_fulls")
  const counts = lines.map((line) => Number.parseInt(line.trim().split(/\s+/)[column] ?? "0", 16))
  const overflows = counts.reduce((sum, count) => sum + count, 0)
  const capacity = `the limit is ${limit} learned entries in all namespaces together`
  const name = `neighbour table, ${family === "ipv4" ? "IPv4" : "IPv6"}`
  if (overflows === 0) return ok(`never full since the host started; ${capacity}`, name)
  const hint = `sysctl -w net.${family}.neigh.default.gc_thresh3=${SUGGESTED_LIMIT}, and add the same line to /etc/sysctl.d`
  return warning(`was full ${overflows} times since the host started, and packets were lost; ${capacity}`, hint, name)
}
