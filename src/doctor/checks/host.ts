/** Checks what a node needs of its host: rights, versions, directories and kernel limits. */
import { existsSync, readFileSync, statfsSync } from "node:fs"
import { join } from "node:path"
import { STORE_RESERVE_BYTES, UNPACK_MIN_BYTES } from "../../base/limits.ts"
import { statfs } from "../../linux/libc.ts"
import { nearestExisting, networkFileSystem } from "../../linux/files/mounts.ts"
import { missingCapabilities, OPTIONAL_CAPABILITIES } from "../../linux/process/process.ts"
import { type Check, failed, type Finding, ok, skipped, warning } from "../check.ts"
import { isReleaseAtLeast } from "../../base/version.ts"

const IN_A_CONTAINER = "in a container, add them with --cap-add, or use --privileged"

/** Checks for root and for the capabilities that root may lack in a container. */
export const rights: Check = {
  name: "rights",
  run({ options }): Finding[] {
    if (!options.isRoot)
      return [
        warning(
          "not root: a node needs root, and some checks are skipped",
          "run `ovl doctor` as root: sudo ovl doctor",
        ),
      ]
    return [rightsFinding(readFileSync("/proc/self/status", "utf8"))]
  },
}

/** Checks the capabilities in `status`, which is the text of /proc/self/status. Exported for tests. */
export function rightsFinding(status: string): Finding {
  const missing = missingCapabilities(status)
  if (missing.length > 0) return failed(`root without ${missing.join(" and ")}: a node cannot run`, IN_A_CONTAINER)
  const missingOptional = missingCapabilities(status, OPTIONAL_CAPABILITIES)
  if (missingOptional.length > 0)
    return warning(
      `root without ${missingOptional.join()}: the node cannot answer probes of other nodes`,
      IN_A_CONTAINER,
    )
  return ok("root with the required capabilities")
}

const LINUX_MIN = "5.11"
const GLIBC_MIN = "2.34"

/** Checks the versions of the kernel and of the C library. */
export const versions: Check = {
  name: "versions",
  run(): Finding[] {
    const report = process.report?.getReport() as { header?: { glibcVersionRuntime?: string } } | undefined
    const kernel = readFileSync("/proc/sys/kernel/osrelease", "utf8").trim()
    return versionFindings(kernel, report?.header?.glibcVersionRuntime ?? null)
  },
}

/** Checks the kernel's and glibc's versions. `glibc` is null with another C library. Exported for tests. */
export function versionFindings(kernel: string, glibc: string | null): Finding[] {
  const found: Finding[] = []
  if (!isReleaseAtLeast(kernel, LINUX_MIN))
    found.push(failed(`Linux ${kernel} is too old: ovl needs ${LINUX_MIN} or later`, "upgrade the kernel"))
  if (glibc !== null && !isReleaseAtLeast(glibc, GLIBC_MIN))
    found.push(failed(`glibc ${glibc} is too old: ovl needs ${GLIBC_MIN} or later`, "upgrade the distribution"))
  return found.length > 0 ? found : [ok(`Linux ${kernel}${glibc === null ? "" : `, glibc ${glibc}`}`)]
}

/** The mount flags of statvfs(3). */
const ST_RDONLY = 1
const ST_NOEXEC = 8

/** Checks that the native library can be unpacked and loaded. */
export const temporaryDirectory: Check = {
  name: "temporary directory",
  run({ options }): Finding[] {
    const candidates = [join(options.runDir, "tmp"), join(options.dataDir, "tmp")]
    const reasons: string[] = []
    for (const directory of candidates) {
      const why = whyUnusable(directory)
      if (why === null) return [ok(`${directory}: the native library can be unpacked and loaded there`)]
      reasons.push(`${directory} is ${why}`)
    }
    return [
      failed(
        `no directory for the native library: ${reasons.join(", ")}`,
        "free some space, mount one of them read-write and exec, or choose others with --run-dir or --data-dir",
      ),
    ]
  },
}

export const dataDirectory: Check = {
  name: "data directory",
  run({ options }): Finding[] {
    const { place, freeBytes, flags } = fileSystemOf(options.dataDir)
    if ((flags & ST_RDONLY) !== 0)
      return [failed(`${options.dataDir}: ${place} is mounted read-only`, "choose another directory with --data-dir")]
    const free = `${Math.floor(freeBytes / 1_048_576)} MB free`
    if (freeBytes < 32 * STORE_RESERVE_BYTES)
      return [warning(`${options.dataDir}: ${free}, too little for the store to grow`, "free some space there")]
    const remote = networkFileSystem(options.dataDir)
    if (remote !== null)
      return [
        warning(
          `${options.dataDir}: on ${remote}: the store needs memory maps and locks, which are not reliable there`,
          "choose a directory on a local disk with --data-dir",
        ),
      ]
    return [ok(`${options.dataDir}: ${free}`)]
  },
}

function whyUnusable(directory: string): string | null {
  const { flags, freeBytes } = fileSystemOf(directory)
  if ((flags & ST_NOEXEC) !== 0) return "mounted noexec"
  if ((flags & ST_RDONLY) !== 0) return "mounted read-only"
  return freeBytes < UNPACK_MIN_BYTES ? "full" : null
}

/** File system of the directory; if it does not exist yet, of its nearest existing parent. */
function fileSystemOf(directory: string): { place: string; flags: number; freeBytes: number } {
  const existing = nearestExisting(directory)
  const { bavail, bsize } = statfsSync(existing)
  return { place: existing, flags: statfs(existing).flags, freeBytes: bavail * bsize }
}

const TABLES = [
  { family: "ipv4", statistics: "/proc/net/stat/arp_cache" },
  { family: "ipv6", statistics: "/proc/net/stat/ndisc_cache" },
] as const
const SUGGESTED_LIMIT = 65_536

/**
 * Checks whether the kernel's neighbour tables were ever full. Their limit applies to the learned entries of all network
 * namespaces together; when it is reached, no process on the host can resolve a new neighbour. ovl's own entries are
 * permanent and do not count.
 */
export const neighbourTables: Check = {
  name: "neighbour table",
  run(): Finding[] {
    // Only the initial network namespace has the statistics files of the neighbour tables.
    const tables = TABLES.filter(({ statistics }) => existsSync(statistics))
    if (tables.length === 0) return [skipped("not checked: only the initial network namespace has the statistics")]
    return tables.map(({ family, statistics }) => {
      const limit = Number(readFileSync(`/proc/sys/net/${family}/neigh/default/gc_thresh3`, "utf8"))
      return tableFinding(family, limit, readFileSync(statistics, "utf8"))
    })
  },
}

/**
 * Reports whether a neighbour table was ever full. `statistics` has a header line, then one line per CPU with
 * hexadecimal values (net/core/neighbour.c). Exported for tests.
 */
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
