/** Resolves the `files` of a workload. */
import { posix } from "node:path"
import type { MistakeReport } from "../../model/file/file-error.ts"
import type { LabWorkloadFile } from "../topology.ts"
import type { Machine } from "./machine.ts"
import type { WorkloadEntry } from "./schema.ts"

/** BIRD and FRR have their control sockets and pid files there. */
const ROUTER_DIRECTORIES = ["/run/bird", "/run/frr"]
/** ovl or the kernel provides them. */
const RESERVED = /^\/((proc|sys|dev|run\/ovl|run\/netns)(\/|$)|(etc(\/(hosts|hostname|resolv\.conf))?|run)?$)/

/** A directory precedes what is in it. */
export function resolveFiles(
  name: string,
  entry: WorkloadEntry,
  machine: Machine | undefined,
  report: MistakeReport,
): LabWorkloadFile[] {
  const files = new Map<string, LabWorkloadFile>()
  for (const [at, text] of [entry.files ?? []].flat().entries()) {
    const path = ["workloads", name, "files", at]
    const colon = text.lastIndexOf(":")
    const [source, given] = [colon < 0 ? null : text.slice(0, colon), text.slice(colon + 1)]
    const target = posix.resolve("/", given)
    const malformed = whyMalformed(source, given) ?? (files.has(target) ? `${target} is named twice` : null)
    if (malformed !== null) {
      report.add(path, `${text}: ${malformed}`)
      continue
    }
    const found = source === null ? null : report.validate(path, () => machine?.readSource(source) ?? null)
    const isKnown = !entry.image && (source === null || found !== null)
    const why = isKnown ? machine?.whyNotCoverable(target, found?.isDirectory ?? true) : null
    if (why) report.add(path, why)
    files.set(target, { target, source: found?.source ?? source, digest: found?.digest ?? null })
  }
  if (entry.router && !entry.image)
    for (const target of ROUTER_DIRECTORIES) files.getOrInsert(target, { target, source: null, digest: null })
  return [...files.values()].sort((a, b) => (a.target < b.target ? -1 : 1))
}

function whyMalformed(source: string | null, target: string): string | null {
  if (source !== null && /^r[ow]$/.test(target)) return `leave out :${target}: the workload gets a copy`
  if (source === "" || !target.startsWith("/"))
    return "write SOURCE:/PATH, such as r1.conf:/etc/bird/bird.conf, or /PATH for an empty directory"
  const path = posix.resolve(target)
  return RESERVED.test(path) ? `${path} cannot be replaced: choose another path` : null
}
