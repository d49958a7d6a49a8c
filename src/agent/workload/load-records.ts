/** Loads the records of the run directory. A damaged one is rebuilt, so that its workload can be stopped and removed. */
import { existsSync, statSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { listPids } from "../../linux/descriptors.ts"
import { isProcessIn } from "../../linux/namespaces.ts"
import { NETNS_DIRECTORY } from "../../model/kernel/dataplane.ts"
import { localName, WORKLOAD_NETNS_PREFIX, type WorkloadName } from "../../model/workload-name.ts"
import { readTextIfExists } from "../host/atomic-files.ts"
import { WORKLOAD_RECORD } from "../host/data-files.ts"
import type { StateFiles } from "../host/state-file.ts"
import { identifyProcess } from "./create-record.ts"
import {
  deleteRecord,
  readCommandState,
  readExit,
  recordSchema,
  workloadNames,
  WorkloadPaths,
  type WorkloadRecord,
} from "./record.ts"
import { SavedWorkloads } from "./saved-workloads.ts"

/** A folder without a record is left from a crash, and the daemon deletes it. */
export function loadRecords(runDir: string, stateFiles: StateFiles): WorkloadRecord[] {
  return workloadNames(runDir).flatMap((local) => {
    const [name = "", tenant] = local.split("@")
    const workload = { name, ...(tenant && { tenant }) }
    const file = stateFiles.open(WORKLOAD_RECORD, recordSchema, { path: new WorkloadPaths(runDir, workload).record })
    const record = file.load()
    if (record) return record
    if (!file.isDamaged) {
      if (stateFiles.isDaemon) deleteRecord(runDir, workload)
      return []
    }
    const rebuilt = withPresentState(runDir, new SavedWorkloads(stateFiles).find(workload) ?? bareRecord(workload))
    if (stateFiles.isDaemon) file.trySave(rebuilt)
    return rebuilt
  })
}

/** Its networks follow from its endpoints when the catalog is known. */
function bareRecord(workload: WorkloadName): WorkloadRecord {
  return recordSchema.parse({
    ...workload,
    id: Bun.SHA256.hash(localName(workload), "hex"),
    hostname: workload.name,
    command: [],
    env: [],
    cwd: "/",
    networks: [],
    netns: join(NETNS_DIRECTORY, WORKLOAD_NETNS_PREFIX + localName(workload)),
    status: "running",
    process: null,
    exitCode: null,
    foreground: false,
    created: new Date().toISOString(),
  })
}

function withPresentState(runDir: string, record: WorkloadRecord): WorkloadRecord {
  const ended = { process: null, supervisor: null, cgroups: [], ...readExit(runDir, record) }
  if (!existsSync(record.netns)) return { ...record, ...ended, status: "exited" }
  const process = readCommandState(runDir, record)?.process ?? null
  // A restart policy without a supervisor would mean that the command is still to be started.
  const supervisor = findSupervisor(runDir, record) ?? (record.restart === "no" ? null : process)
  return { ...record, status: "running", process, supervisor }
}

/** The standard error of a supervisor is its workload's log. Paths are not compared: a lab's hosts have the same ones. */
function findSupervisor(runDir: string, record: WorkloadRecord): WorkloadRecord["process"] {
  const log = fileId(new WorkloadPaths(runDir, record).log)
  const isSupervisor = (pid: number) =>
    fileId(`/proc/${pid}/fd/2`) === log &&
    readTextIfExists(`/proc/${pid}/cmdline`)?.includes("__supervise") &&
    !isProcessIn(pid, record.netns)
  const pid = log === null ? undefined : listPids().find(isSupervisor)
  return pid === undefined ? null : identifyProcess(pid)
}

function fileId(path: string): string | null {
  const stats = tryOr(null, () => statSync(path))
  return stats && `${stats.dev}:${stats.ino}`
}
