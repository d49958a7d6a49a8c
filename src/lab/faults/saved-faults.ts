/** The list of the faults that are set in a lab. The daemons of the lab read it too, for `ovl trace` and the page. */
import { readFileSync, renameSync, writeFileSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { HOST_MARKER_FILE, LabPaths } from "../paths.ts"
import { faultsOfFile } from "../topology.ts"
import { type Fault, faultSchema } from "./fault.ts"

/** A lab that never had a fault has no list. Neither has one of an earlier release; it has the faults of its file. */
export function loadFaults(paths: LabPaths): Fault[] {
  const saved = tryOr(null, () => faultSchema.array().parse(JSON.parse(readFileSync(paths.faultsFile, "utf8"))))
  if (saved !== null) return saved
  const topology = paths.loadTopology()
  return topology === null ? [] : faultsOfFile(topology)
}

export function saveFaults(paths: LabPaths, faults: readonly Fault[]): void {
  const fresh = `${paths.faultsFile}.new`
  writeFileSync(fresh, JSON.stringify(faults), { mode: 0o600 })
  renameSync(fresh, paths.faultsFile)
}

/** For a process on a host of a lab; empty anywhere else. */
export function faultsOfOwnLab(): Fault[] {
  const lab = tryOr(null, () => readFileSync(HOST_MARKER_FILE, "utf8").split(" ")[0]!)
  return lab === null ? [] : loadFaults(new LabPaths(lab))
}
