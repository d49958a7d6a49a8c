/** Loads the records of the run directory. A damaged one is rebuilt, so that its workload can be stopped and removed. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { listPids } from "../../linux/process/descriptors.ts"
import { isProcessIn } from "../../linux/namespaces.ts"
import { NETNS_DIRECTORY } from "../../model/kernel/dataplane.ts"
import { localName, WORKLOAD_NETNS_PREFIX, type WorkloadName } from "../../model/workloads/workload-name.ts"
import { turnForSlice } from "../dataplane/jobs.ts"
import { readTextIfExists } from "../../linux/files/atomic-files.ts"
import { WORKLOAD_RECORD } from "../host/data-files.ts"
import { StateFiles } from "../host/state-file.ts"
import { fileId } from "../../linux/files/file-id.ts"
import { refreshCommand } from "./command-processes.ts"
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

/** A starting daemon reads this many files of workloads in one turn of the event loop. */
export const FILES_PER_SLICE = 128

/** Records of the run directory that have never been damaged, by the local name of their workload. */
export type IntactRecords = ReadonlyMap<string, WorkloadRecord>

/**
 * Reads the intact records in slices, and changes no file. For `loadRecords`, call it with the lock of the run
 * directory, so that no other program writes a record meanwhile.
 */
export async function readIntactRecords(runDir: string, dataDir: string): Promise<IntactRecords> {
  const stateFiles = StateFiles.readOnly(dataDir)
  const intact = new Map<string, WorkloadRecord>()
  for (const [at, local] of workloadNames(runDir).entries()) {
    if (at % FILES_PER_SLICE === 0) await turnForSlice()
    const { file } = recordFile(runDir, stateFiles, local)
    const record = file.load()
    if (record && !file.isDamaged) intact.set(local, record)
  }
  return intact
}

function recordFile(runDir: string, stateFiles: StateFiles, local: string) {
  const [name = "", tenant] = local.split("@")
  const workload = { name, ...(tenant && { tenant }) }
  const path = new WorkloadPaths(runDir, workload).record
  return { workload, file: stateFiles.open(WORKLOAD_RECORD, recordSchema, { path }) }
}

/**
 * Loads the workloads' records from the run directory, and rebuilds damaged ones. A folder without a record is left
 * from a crash, and the daemon deletes it.
 */
export function loadRecords(runDir: string, stateFiles: StateFiles, intact?: IntactRecords): WorkloadRecord[] {
  const supervisors = new RunningSupervisors(runDir)
  const records = workloadNames(runDir).flatMap((local) => {
    const known = intact?.get(local)
    if (known) return known
    const { workload, file } = recordFile(runDir, stateFiles, local)
    const record = file.load()
    if (record) return record
    if (!file.isDamaged) {
      if (stateFiles.isDaemon) deleteRecord(runDir, workload)
      return []
    }
    const description = new SavedWorkloads(stateFiles).find(workload) ?? bareRecord(workload)
    const rebuilt = withPresentState(runDir, description, supervisors)
    if (stateFiles.isDaemon) file.trySave(rebuilt)
    return rebuilt
  })
  // A daemon records a supervisor only after the command has started. If the daemon has ended in between, the next one
  // would start a second copy of the command.
  for (const record of records)
    if (record.status === "running" && record.restart !== "no" && record.supervisor === null) {
      record.supervisor = supervisors.find(record)
      refreshCommand(runDir, record)
      // A later daemon could not find the supervisor by its log if logrotate has renamed that file.
      if (record.supervisor && stateFiles.isDaemon)
        recordFile(runDir, stateFiles, localName(record)).file.trySave(record)
    }
  return records
}

/**
 * Returns a record with only the workload's name and namespace. Its networks are filled in from its endpoints when the
 * cluster state is known.
 */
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

function withPresentState(runDir: string, record: WorkloadRecord, supervisors: RunningSupervisors): WorkloadRecord {
  const ended = { process: null, supervisor: null, cgroups: [], ...readExit(runDir, record) }
  if (!existsSync(record.netns)) return { ...record, ...ended, status: "exited" }
  const process = readCommandState(runDir, record)?.process ?? null
  // If a workload with a restart policy has no supervisor to be found, the command's process is recorded in its place.
  // With no supervisor in the record, the daemon would start the workload again.
  const supervisor = supervisors.find(record) ?? (record.restart === "no" ? null : process)
  return { ...record, status: "running", process, supervisor }
}

/**
 * Finds a workload's supervisor process by its standard error, which is the workload's log. Paths are not compared: a
 * lab's hosts have the same ones. The processes are listed once, at the first search.
 */
class RunningSupervisors {
  #pidsByLog: Map<string | null, number[]> | undefined

  constructor(private readonly runDir: string) {}

  find(record: WorkloadRecord): WorkloadRecord["process"] {
    const log = fileId(new WorkloadPaths(this.runDir, record).log)
    if (log === null) return null
    this.#pidsByLog ??= Map.groupBy(listPids(), (pid) => fileId(`/proc/${pid}/fd/2`))
    const isSupervisor = (pid: number) =>
      readTextIfExists(`/proc/${pid}/cmdline`)?.includes("__supervise") && !isProcessIn(pid, record.netns)
    const pid = this.#pidsByLog.get(log)?.find(isSupervisor)
    return pid === undefined ? null : identifyProcess(pid)
  }
}
