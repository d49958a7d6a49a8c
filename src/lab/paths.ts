/**
 * Files and directories of a lab. The files below /run are gone after a reboot, like the namespaces; the nodes' data
 * remains. For an ordinary user, both directories exist only in the mount namespace of user/keeper.ts.
 *
 *     /run/ovl-lab/<lab>/ns/<host>.{net,mnt,uts}   bind-mounted namespaces, on a private tmpfs
 *     /run/ovl-lab/<lab>/<host>.pid                pid and start time of the node's daemon
 *     /run/ovl-lab/<lab>/lab.json                  the topology, and the objects created for it (LabState)
 *     /run/ovl-lab/<lab>/addresses.json            the addresses that its workloads have got
 *     /run/ovl-lab/<lab>/exec/<workload id>        the commands of `exec` that were started, and those that have
 * finished
 *     /run/ovl-lab/<lab>/cluster-exempt            exists while the cluster's own traffic passes the faults
 *     /run/ovl-lab/<lab>/powered-off/<host>        see host/power-state.ts
 *     /run/ovl-lab/<lab>/command.json              the command of `lab run`, until it starts
 *     /var/lib/ovl-lab/<lab>/.run                  see run/run-record.ts
 *     /var/lib/ovl-lab/<lab>/<host>/               the node's --data-dir
 *     /var/lib/ovl-lab/<lab>/<host>.log            output of its daemon
 *     /var/lib/ovl-lab/<lab>/.file.json            the path of the file that it was started from
 *     /var/lib/ovl-lab/<lab>/.faults.json          the faults that are set
 *     /var/lib/ovl-lab/<lab>/.page-<host>.json     where the host's daemon serves the web page
 *     /var/lib/ovl-lab/<lab>/.probes               see verify/probe-file.ts
 *     /var/lib/ovl-lab/<lab>/.workloads/<name>/    see workload/workload-dir.ts
 *     /var/lib/ovl-lab/<lab>/.logs/<name>          the log of a workload while it is replaced
 */
import { mkdirSync, readdirSync, readFileSync, rmdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { OvlError, tryOr, messageOf } from "../base/errors.ts"
import { type UsedAddresses, usedAddressesSchema } from "./cluster/addresses.ts"
import { SWITCH_NAME } from "./faults/fault.ts"
import { type LabState, labStateSchema } from "./saved-state.ts"
import type { Topology } from "./topology.ts"
import { isErrno, nullOnErrno } from "../linux/errno.ts"
import { writeFileAtomic } from "../linux/files/atomic-files.ts"
import { findRecords, isOpen, rootOf } from "./user/keeper-record.ts"

export const LAB_RUN_ROOT = "/run/ovl-lab"
export const LAB_DATA_ROOT = "/var/lib/ovl-lab"
/**
 * The run directory inside every lab host. It is the default of --run-dir, so that `ovl` there uses the host's daemon.
 */
export const HOST_RUN_DIR = "/run/ovl"
/** Network namespace of the switch. Reserved: no host may have this name. */
export const SWITCH_NAMESPACE = SWITCH_NAME
/** The UTS namespace of the command of `lab run`. The name is not valid for a host. */
export const RUN_NAMESPACE = ".run"
/** Marks a root directory that ovl created and therefore removes with the last lab. */
const ROOT_MARKER_FILE = ".made-by-ovl"
const CREATE_ATTEMPTS_MAX = 3
const FILE_PATH_FILE = ".file.json"

export function hostMarker(lab: string, host: string): string {
  return `${lab} ${host}\n`
}

export type NamespaceKind = "net" | "mnt" | "uts"

let knownRoot: string | undefined

/** Returns the root directory that has the caller's labs. An ordinary user reads them from outside their namespaces. */
function labsRoot(): string {
  if (knownRoot === undefined) {
    const record = process.geteuid?.() === 0 ? undefined : findRecords().find(isOpen)
    knownRoot = record ? rootOf(record) : "/"
  }
  return knownRoot
}

export class LabPaths {
  readonly lab: string
  readonly runDir: string
  readonly dataDir: string

  constructor(lab: string) {
    this.lab = lab
    this.runDir = join(labsRoot(), LAB_RUN_ROOT, lab)
    this.dataDir = join(labsRoot(), LAB_DATA_ROOT, lab)
  }

  get namespaceDir(): string {
    return join(this.runDir, "ns")
  }
  namespaceFile(host: string, kind: NamespaceKind): string {
    return join(this.namespaceDir, `${host}.${kind}`)
  }
  pidFile(host: string): string {
    return join(this.runDir, `${host}.pid`)
  }
  get stateFile(): string {
    return join(this.runDir, "lab.json")
  }
  get addressesFile(): string {
    return join(this.runDir, "addresses.json")
  }
  get execDir(): string {
    return join(this.runDir, "exec")
  }
  get exemptionFile(): string {
    return join(this.runDir, "cluster-exempt")
  }
  get poweredOffDir(): string {
    return join(this.runDir, "powered-off")
  }
  get commandTaskFile(): string {
    return join(this.runDir, "command.json")
  }
  get runRecordFile(): string {
    return join(this.dataDir, ".run")
  }
  get faultsFile(): string {
    return join(this.dataDir, ".faults.json")
  }
  get probesFile(): string {
    return join(this.dataDir, ".probes")
  }
  get workloadsDir(): string {
    return join(this.dataDir, ".workloads")
  }
  get keptLogsDir(): string {
    return join(this.dataDir, ".logs")
  }
  nodeDataDir(host: string): string {
    return join(this.dataDir, host)
  }
  pageFile(host: string): string {
    return join(this.dataDir, `.page-${host}.json`)
  }
  nodeLog(host: string): string {
    return join(this.dataDir, `${host}.log`)
  }

  /** Creates the directory that `lockLab` locks. Errors: lab_directory_failed. */
  createRunDir(): void {
    createInRoot(LAB_RUN_ROOT, this.runDir)
  }

  /** Creates the lab's run, namespace and data directories. Errors: lab_directory_failed. */
  createDirectories(): void {
    this.createRunDir()
    createDirectory(this.namespaceDir)
    createInRoot(LAB_DATA_ROOT, this.dataDir)
  }

  /** Removes the lab's directories; with the last lab also the root directories that ovl created. */
  removeDirectories(): void {
    rmSync(this.dataDir, { recursive: true, force: true })
    rmSync(this.runDir, { recursive: true, force: true })
    for (const root of [LAB_DATA_ROOT, LAB_RUN_ROOT]) removeRoot(root)
  }

  saveState(state: LabState): void {
    saveJson(this.stateFile, state)
  }

  saveAddresses(addresses: readonly UsedAddresses[]): void {
    saveJson(this.addressesFile, addresses)
  }

  loadAddresses(): UsedAddresses[] {
    return tryOr([], () => usedAddressesSchema.array().parse(JSON.parse(readFileSync(this.addressesFile, "utf8"))))
  }

  /** Reads lab.json. Returns null if it is unreadable, for example after an `up` that was interrupted early. */
  loadState(): LabState | null {
    return tryOr(null, () => labStateSchema.parse(JSON.parse(readFileSync(this.stateFile, "utf8"))))
  }

  /** Saves the path of the file that the lab was started from, or null for a lab without a file. */
  saveFilePath(path: string | null): void {
    saveJson(join(this.dataDir, FILE_PATH_FILE), path)
  }

  loadFilePath(): string | null {
    const path: unknown = tryOr(null, () => JSON.parse(readFileSync(join(this.dataDir, FILE_PATH_FILE), "utf8")))
    return typeof path === "string" ? path : null
  }

  loadTopology(): Topology | null {
    return this.loadState()?.topology ?? null
  }
}

export function saveJson(path: string, value: unknown): void {
  writeFileAtomic(path, JSON.stringify(value), 0o600, { durable: false })
}

/** Creates a directory with its parents, and returns the first one that was missing. */
function createDirectory(path: string): string | undefined {
  try {
    return mkdirSync(path, { recursive: true, mode: 0o700 })
  } catch (error) {
    throw new OvlError("lab_directory_failed", `cannot create ${path}: ${messageOf(error)}`, {
      hint: isErrno(error, "ENOSPC", "EDQUOT")
        ? "a lab needs free space in /run and /var/lib"
        : "a lab of root must be able to write to /run and /var/lib",
      cause: error,
    })
  }
}

/** Creates a lab's directory, and again if the removal of the last other lab has deleted the root meanwhile. */
function createInRoot(root: string, directory: string): void {
  for (let attempt = 1; ; attempt++) {
    try {
      if (createDirectory(directory) === root) markRoot(root)
      return
    } catch (error) {
      if (attempt === CREATE_ATTEMPTS_MAX) throw error
    }
  }
}

function markRoot(root: string): void {
  writeFileSync(join(root, ROOT_MARKER_FILE), "", { mode: 0o600 })
}

function removeRoot(root: string): void {
  // ENOENT means that ovl has not created the root, or that another lab's removal has deleted it.
  nullOnErrno(["ENOENT"], () => {
    if (readdirSync(root).length > 1) return
    rmSync(join(root, ROOT_MARKER_FILE))
    const hasNewLab = nullOnErrno(["ENOTEMPTY"], () => rmdirSync(root)) === null
    if (hasNewLab) markRoot(root)
  })
}

/** Returns the names of the caller's labs, including incomplete labs and labs of which only data is left. */
export function listLabNames(): string[] {
  const names = new Set<string>()
  for (const root of [LAB_RUN_ROOT, LAB_DATA_ROOT]) {
    const entries = nullOnErrno(["ENOENT", "EACCES"], () => readdirSync(join(labsRoot(), root))) ?? []
    for (const name of entries) if (!name.startsWith(".")) names.add(name)
  }
  return [...names].sort()
}
