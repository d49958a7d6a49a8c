/**
 * Records of workloads that `run` created, one folder each below `<run-dir>/workloads`. They survive the daemon and end
 * with a reboot, as the workloads do.
 *
 *     <run-dir>/workloads/<name>/workload.json   the record below
 *     <run-dir>/workloads/<name>/hosts ...       bind-mounted over /etc/hosts and others inside
 *     <run-dir>/workloads/<name>/command.json    written by the supervisor: the running command and its restarts
 *     <run-dir>/workloads/<name>/exit.json       written by the supervisor: the command's exit status
 *     <run-dir>/workloads/<name>.log             output of the command, bounded
 *
 * `<name>` is the `localName`: `web@acme` for a tenant's workload.
 * Only logs end in `.log`: the folder of such a name ends in `.log+`, and no name has a `+`.
 */
import { existsSync, mkdirSync, readdirSync, rmSync, statSync } from "node:fs"
import { basename, join } from "node:path"
import * as z from "zod"
import { parseJson } from "../../base/json.ts"
import { routesSchema } from "../../model/endpoint.ts"
import { portMappingSchema } from "../../model/port-mapping-schema.ts"
import { localName, type WorkloadName } from "../../model/workload-name.ts"
import { limitsSchema, workloadUserSchema } from "../../model/workload.ts"
import { readTextIfExists, writeFileAtomic } from "../host/atomic-files.ts"
import { statsOf } from "../host/damaged-files.ts"

/** The start time (clock ticks since boot) tells a reused pid apart. */
const processSchema = z.object({ pid: z.int(), startTime: z.int() }).nullable()

/** Null: chosen by the cluster. */
const requestedSchema = z.object({ ip: z.string().nullable(), ip6: z.string().nullable(), mac: z.string().nullable() })
export type RequestedAddresses = z.infer<typeof requestedSchema>
export const NOTHING_REQUESTED: RequestedAddresses = { ip: null, ip6: null, mac: null }

const networkReferenceSchema = z.object({
  id: z.string(),
  name: z.string(),
  /** Versions before 0.3 do not write this field and those below. */
  secure: z.boolean().optional(),
  /** Only of a secure network. */
  subnets: z.array(z.string()).optional(),
  ifname: z.string().optional(),
  /** Left out: the record's `requested` for the first network, else nothing. */
  requested: requestedSchema.optional(),
  /** The addresses when the workload ended. It gets them again if they are free. */
  last: requestedSchema.pick({ ip: true, ip6: true }).optional(),
  /** `--egress` or `--no-egress` of `network connect`. */
  egress: z.boolean().optional(),
})
export type NetworkReference = z.infer<typeof networkReferenceSchema>

export const recordSchema = z.object({
  id: z.string(),
  name: z.string(),
  /** Both are left out for `default`. The time tells the tenant from a later one of its name. */
  tenant: z.string().optional(),
  tenantCreated: z.string().optional(),
  hostname: z.string(),
  command: z.array(z.string()),
  env: z.array(z.string()),
  cwd: z.string(),
  /** The caller's PATH and the like, for the command but not for `exec`. Left out: the daemon's. */
  callerEnv: z.record(z.string(), z.string()).optional(),
  /** Additional DNS names, including the requested host name. */
  aliases: z.array(z.string()).default([]),
  /** Left out without any. */
  labels: z.record(z.string(), z.string()).optional(),
  /** Lines of `--add-host`. */
  addedHosts: z.array(z.object({ name: z.string(), address: z.string() })).default([]),
  networks: z.array(networkReferenceSchema),
  /**
   * Of a workload that came back: the folded names of the networks that it still joins by itself. It stays off any
   * other that was removed under it, until a `network connect`.
   */
  awaited: z.array(z.string()).optional(),
  /**
   * Name of the egress interface, or behind a network's router the name that it gets in its place; null: it needs none.
   * Versions before 0.3 do not write it.
   */
  egressIfname: z.string().nullable().optional(),
  ports: z.array(portMappingSchema).default([]),
  /** Of `--route`. Each applies while the workload is on the network of its router. */
  routes: routesSchema.optional(),
  sysctls: z.record(z.string(), z.string()).optional(),
  /** Left out until the sysctls have been set in this namespace. Later changes are the workload's own. */
  sysctlFailures: z.record(z.string(), z.string()).optional(),
  /** The families that its namespace forwarded when it was new. Versions before 0.4 do not write it. */
  inheritedForwarding: z.array(z.literal([4, 6])).optional(),
  netns: z.string(),
  status: z.enum(["running", "exited"]),
  /** The process of the command; null while it waits for a restart. */
  process: processSchema,
  /** With a restart policy: the process that the workload ends with. */
  supervisor: processSchema.default(null),
  /** Its processes have got SIGSTOP from `ovl pause`. */
  paused: z.boolean().optional(),
  /** Its end counts as one by `ovl stop`, also if it comes later. */
  stopRequested: z.boolean().optional(),
  exitCode: z.int().nullable(),
  /** Why it ended or waits: `oom`, or a sentence. */
  reason: z.string().nullable().default(null),
  restart: z.string().default("no"),
  restartCount: z.int().default(0),
  limits: limitsSchema.default({}),
  /** Directories of its control groups. */
  cgroups: z.array(z.string()).default([]),
  user: workloadUserSchema.nullable().default(null),
  /** Null: `cwd`, if it exists. */
  workdir: z.string().nullable().default(null),
  /** Addresses on the first network. */
  requested: requestedSchema.default(NOTHING_REQUESTED),
  /** Belongs to a foreground `ovl run`; no record remains after its end. */
  foreground: z.boolean(),
  created: z.string(),
})
export type WorkloadRecord = z.infer<typeof recordSchema>

const exitSchema = z.object({ exitCode: z.int(), reason: z.string().nullable().default(null) })
/** How a command ended. */
export type CommandExit = z.infer<typeof exitSchema>
/** Without a status if its file is damaged. */
export type FinalExit = CommandExit | { exitCode: null; reason: string }

/** `process` is null between the end of the command and its next start; `last` is how it ended before. */
const commandStateSchema = z.object({ process: processSchema, restartCount: z.int(), last: exitSchema.nullable() })
export type CommandState = z.infer<typeof commandStateSchema>

/**
 * Paths of one workload. Versions before 0.3 named every folder like its workload, and their supervisors write there:
 * such a folder `web.log` stays in use, and the log of a `web` beside it is in the folder of `web`.
 */
export class WorkloadPaths {
  readonly dir: string
  readonly #plain: string

  constructor(runDir: string, workload: WorkloadName) {
    const name = localName(workload)
    this.#plain = join(runDir, "workloads", name)
    this.dir = name.endsWith(".log") && !isDirectory(this.#plain) ? `${this.#plain}+` : this.#plain
  }

  get log(): string {
    const usual = `${this.#plain}.log`
    const inside = join(this.dir, basename(usual))
    return isDirectory(usual) || existsSync(inside) ? inside : usual
  }
  get record(): string {
    return join(this.dir, "workload.json")
  }
  get hosts(): string {
    return join(this.dir, "hosts")
  }
  get hostnameFile(): string {
    return join(this.dir, "hostname")
  }
  get resolvConf(): string {
    return join(this.dir, "resolv.conf")
  }
  get exit(): string {
    return join(this.dir, "exit.json")
  }
}

function isDirectory(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isDirectory() ?? false
}

export function saveRecord(runDir: string, record: WorkloadRecord): void {
  const paths = new WorkloadPaths(runDir, record)
  mkdirSync(paths.dir, { recursive: true, mode: 0o700 })
  writeFileAtomic(paths.record, JSON.stringify(record), 0o600, { durable: false })
}

/** The local names of the workloads that have a folder below `runDir`. */
export function workloadNames(runDir: string): string[] {
  const root = join(runDir, "workloads")
  const folders = existsSync(root) ? readdirSync(root).filter((entry) => isDirectory(join(root, entry))) : []
  return [...new Set(folders.map((folder) => folder.replace(/\+$/, "")))]
}

export function deleteRecord(runDir: string, workload: WorkloadName): void {
  const { dir, log } = new WorkloadPaths(runDir, workload)
  rmSync(dir, { recursive: true, force: true })
  rmSync(log, { force: true })
}

/** Written by the supervisor; null if there is none yet. */
export function readExit(runDir: string, workload: WorkloadName): CommandExit | null {
  return parseJson(exitSchema, readTextIfExists(new WorkloadPaths(runDir, workload).exit))
}

/** Call when the supervisor has ended. It has written a damaged file too, so the command must not start again. */
export function readFinalExit(runDir: string, workload: WorkloadName): FinalExit | null {
  const isWritten = statsOf(new WorkloadPaths(runDir, workload).exit) !== undefined
  return isWritten ? (readExit(runDir, workload) ?? { exitCode: null, reason: "exit.json is damaged" }) : null
}

export function readCommandState(runDir: string, workload: WorkloadName): CommandState | null {
  const { dir } = new WorkloadPaths(runDir, workload)
  return parseJson(commandStateSchema, readTextIfExists(join(dir, "command.json")))
}

/** Call before a supervisor starts: the files belong to an earlier one. */
export function deleteCommandFiles(runDir: string, workload: WorkloadName): void {
  const { dir } = new WorkloadPaths(runDir, workload)
  for (const file of ["exit.json", "command.json"]) rmSync(join(dir, file), { recursive: true, force: true })
}
