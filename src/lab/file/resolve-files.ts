/** Resolves the `files` of a workload. */
import { posix } from "node:path"
import type { MistakeReport } from "../../model/file/file-error.ts"
import type { Path } from "../../model/file/yaml-source.ts"
import type { LabWorkloadFile } from "../topology.ts"
import type { Machine } from "./machine.ts"
import type { WorkloadEntry } from "./schema.ts"

/** The directories in which BIRD and FRR keep their control sockets and pid files. */
const ROUTER_DIRECTORIES = ["/run/bird", "/run/frr"]
/** Directory trees that `files` cannot replace or add to, because ovl or the kernel provides them. */
const RESERVED_TREES = ["/proc", "/sys", "/dev", "/run/ovl", "/run/netns"]
/** Paths that `files` cannot replace, because ovl provides them or no program starts without them. */
const RESERVED_PATHS = [
  ...["/", "/etc", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/run", "/var/run"],
  ...["/bin", "/lib", "/lib64", "/usr", "/usr/bin", "/usr/lib"],
]

/** An entry of `files`. `isDirectory` is null if its source was not read. */
interface Placed extends LabWorkloadFile {
  path: Path
  isDirectory: boolean | null
}

/** Resolves a workload's `files`. In the result, a directory precedes the entries inside it. */
export function resolveFiles(
  name: string,
  entry: WorkloadEntry,
  machine: Machine | undefined,
  report: MistakeReport,
): LabWorkloadFile[] {
  const byTarget = new Map<string, Placed>()
  for (const [at, text] of [entry.files ?? []].flat().entries()) {
    const path = ["workloads", name, "files", at]
    const file = readEntry(path, text, machine, report)
    if (file && byTarget.has(file.target)) report.add(path, `${text}: ${file.target} is named twice`)
    else if (file) byTarget.set(file.target, file)
  }
  const placed = [...byTarget.values()].sort(compareTargets)
  for (const file of placed) {
    const why = machine && whyNotPlaced(file, placed, entry.image !== undefined, machine)
    if (why) report.add(file.path, why)
  }
  const routerDirectories =
    entry.router && !entry.image ? ROUTER_DIRECTORIES.filter((target) => !byTarget.has(target)) : []
  return [
    ...placed.map(({ target, source, digest }) => ({ target, source, digest })),
    ...routerDirectories.map((target) => ({ target, source: null, digest: null })),
  ].sort(compareTargets)
}

function compareTargets(a: LabWorkloadFile, b: LabWorkloadFile): number {
  return a.target < b.target ? -1 : 1
}

function readEntry(path: Path, text: string, machine: Machine | undefined, report: MistakeReport): Placed | null {
  const colon = text.lastIndexOf(":")
  const source = colon < 0 ? null : text.slice(0, colon)
  const given = text.slice(colon + 1)
  const malformed = whyMalformed(source, given)
  if (malformed !== null) {
    report.add(path, `${text}: ${malformed}`)
    return null
  }
  const found = source === null ? null : report.validate(path, () => machine?.readSource(source) ?? null)
  const isDirectory = source === null ? true : (found?.isDirectory ?? null)
  // A file whose target ends in a slash keeps its name in that directory, as with cp(1).
  const target = posix.resolve(given, given.endsWith("/") && isDirectory === false ? posix.basename(source!) : "")
  if (!RESERVED_PATHS.includes(target) && !RESERVED_TREES.some((tree) => `${target}/`.startsWith(`${tree}/`)))
    return { path, target, source: found?.source ?? source, digest: found?.digest ?? null, isDirectory }
  report.add(path, `${text}: ${target} cannot be replaced: choose another path`)
  return null
}

function whyMalformed(source: string | null, target: string): string | null {
  if (source !== null && /^r[ow]$/.test(target)) return `leave out :${target}: the workload gets a copy`
  if (source === "" || !target.startsWith("/"))
    return "write SOURCE:/PATH, such as r1.conf:/etc/bird/bird.conf, or /PATH for an empty directory"
  return null
}

/**
 * Returns why the entry cannot be mounted at its target, or null. The target lies in the enclosing entry of `files` if
 * there is one, and otherwise in the image or on the machine.
 */
function whyNotPlaced({ target, isDirectory }: Placed, all: readonly Placed[], hasImage: boolean, machine: Machine) {
  if (isDirectory === null) return null
  const outer = all.findLast((each) => target.startsWith(`${each.target}/`))
  // A target in /run needs no check on the machine, because each node has a /run of its own.
  if (!outer) return hasImage || target.startsWith("/run/") ? null : machine.whyNotCoverable(target, isDirectory)
  if (outer.source === null || outer.isDirectory === null) return null
  const why = machine.whyNotCoverable(posix.join(outer.source, posix.relative(outer.target, target)), isDirectory)
  return why && `${target} is in the entry for ${outer.target}, and ${why}`
}
