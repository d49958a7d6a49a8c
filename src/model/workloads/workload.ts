/** A workload of `ovl run`: a network namespace with endpoints, with or without a command. */
import * as z from "zod"
import { tryOr } from "../../base/errors.ts"
import {
  NETWORKS_PER_WORKLOAD_MAX,
  PORT_MAPPINGS_PER_WORKLOAD_MAX,
  ROUTES_PER_WORKLOAD_MAX,
  STOP_GRACE_MAX_MS,
} from "../../base/limits.ts"
import {
  CPUS_MAX,
  CPUS_MIN,
  INHERITED_VARIABLES,
  MEMORY_MIN_BYTES,
  parseRestartPolicy,
  PIDS_MAX,
} from "./workload-options.ts"
import { labelsSchema } from "../labels.ts"
import { nameSchema } from "../names.ts"
import { portMappingSchema } from "../ports/port-mapping-schema.ts"
import { SYSCTLS_PER_WORKLOAD_MAX } from "./sysctls.ts"

export const WORKLOAD_ALIASES_MAX = 32
const ADDED_HOSTS_MAX = 256

const restartSchema = z
  .string()
  .refine(isRestartPolicy, "not a restart policy: no, on-failure[:N], always, unless-stopped")

function isRestartPolicy(text: string): boolean {
  return tryOr(false, () => parseRestartPolicy(text) !== null)
}

export const limitsSchema = z.strictObject({
  memoryBytes: z.int().min(MEMORY_MIN_BYTES).nullish(),
  /** The limit of processor time, in processors: 0.5 is half the time of one processor. */
  cpus: z.number().min(CPUS_MIN).max(CPUS_MAX).nullish(),
  /** The limit of processes and threads. */
  pids: z.int().min(1).max(PIDS_MAX).nullish(),
})

const addressesSchema = z.strictObject({ ip: z.string(), ip6: z.string(), mac: z.string() }).partial()

/** The body of `POST /api/v1/workloads`. */
export const runSpecSchema = z.strictObject({
  networks: z.array(z.string()).min(1).max(NETWORKS_PER_WORKLOAD_MAX),
  name: nameSchema.optional(),
  hostname: nameSchema.optional(),
  /** Additional DNS names on the workload's networks. */
  aliases: z.array(nameSchema).max(WORKLOAD_ALIASES_MAX).optional(),
  /** The labels of all of the workload's endpoints. */
  labels: labelsSchema.optional(),
  /** Lines for the workload's own /etc/hosts: `NAME:ADDRESS`. */
  addHosts: z.array(z.string()).max(ADDED_HOSTS_MAX).optional(),
  ip: z.string().optional(),
  ip6: z.string().optional(),
  mac: z.string().optional(),
  /** The addresses on each of `networks`. On the first network, the top-level `ip`, `ip6` and `mac` override them. */
  addresses: z.array(addressesSchema).max(NETWORKS_PER_WORKLOAD_MAX).optional(),
  /** Routes in the form of `--route`: `default=VIA` or `CIDR=VIA`. */
  routes: z.array(z.string()).max(ROUTES_PER_WORKLOAD_MAX).optional(),
  /** The workload's sysctls below `net`, which are set in this order before its command starts. */
  sysctls: z
    .record(z.string(), z.string())
    .refine((all) => Object.keys(all).length <= SYSCTLS_PER_WORKLOAD_MAX, `at most ${SYSCTLS_PER_WORKLOAD_MAX} sysctls`)
    .optional(),
  /** Published ports in the form of `-p`: `[ADDR:]HOST:PORT[/udp|tcp]`. */
  publish: z.array(z.string()).max(PORT_MAPPINGS_PER_WORKLOAD_MAX).optional(),
  /** The addresses and subnets whose clients may use the published ports. The default is every client. */
  publishFrom: z.array(z.string()).optional(),
  env: z.array(z.string()).optional(),
  /** The caller's variables, which a detached command gets in place of the daemon's. `env` overrides them. */
  callerEnv: z.partialRecord(z.enum(INHERITED_VARIABLES), z.string()).optional(),
  command: z.array(z.string()).optional(),
  /**
   * True: the daemon starts the command behind a supervisor (`-d`). False: the caller starts it and reports its pid.
   */
  detach: z.boolean(),
  /**
   * The pid of the calling process of a foreground workload. The workload ends when that process ends, for any reason.
   */
  pid: z.int().positive().optional(),
  /** Directory of the caller, in which the command starts if it exists in the workload. */
  cwd: z.string().optional(),
  /** The restart policy of a detached workload: `no`, `on-failure[:N]`, `always` or `unless-stopped`. */
  restart: restartSchema.optional(),
  /** The signal that stops the command: a name such as `INT`, or a number as text. The default is `TERM`. */
  stopSignal: z.string().max(16).optional(),
  /** The time between the stop signal and SIGKILL, unless a stop names another. */
  stopTimeoutMs: z.int().min(0).max(STOP_GRACE_MAX_MS).optional(),
  /** Whether this node's workload of the same name, if it has one, is stopped and removed first. */
  replace: z.boolean().optional(),
  limits: limitsSchema.optional(),
  /** The user of this host that the command runs as: `NAME|UID[:GROUP|GID]`. */
  user: z.string().max(256).optional(),
  /** Working directory, which must exist. */
  workdir: z.string().startsWith("/").max(4_096).optional(),
})
export type RunSpec = z.infer<typeof runSpecSchema>

export const workloadViewSchema = z.object({
  id: z.string(),
  name: z.string(),
  /** The workload's tenant. Absent for the tenant `default`. */
  tenant: z.string().optional(),
  node: z.string(),
  pid: z.int().nullable(),
  command: z.array(z.string()),
  status: z.enum(["running", "exited"]),
  exitCode: z.int().nullable(),
  networks: z.array(z.string()),
  ports: z.array(portMappingSchema),
  created: z.string(),
  /** The restart policy. */
  restart: z.string().optional(),
  /** Restarts by the policy since `run`, `start`, `restart` or the start of the node. */
  restartCount: z.int().optional(),
  /** True between the end of the command and its next start; `status` is `running` meanwhile. */
  restarting: z.boolean().optional(),
  /** True while the workload gets its endpoints, which may still fail; `status` is `running` meanwhile. */
  starting: z.boolean().optional(),
  /** True after `ovl pause`; `status` is `running` meanwhile. */
  paused: z.boolean().optional(),
  /** True if `ovl stop` or `ovl kill` has ended the workload. */
  stopped: z.boolean().optional(),
  /** Why the workload has ended or is waiting: `oom` if the memory limit was reached, or a sentence. */
  reason: z.string().nullish(),
  limits: limitsSchema.optional(),
  /** The values of `--stop-signal`, such as `SIGINT`, and of `--stop-timeout`. Each is absent unless it was given. */
  stopSignal: z.string().optional(),
  stopTimeoutMs: z.int().optional(),
  /** True for an `ovl run` without -d. */
  foreground: z.boolean().optional(),
})
export type WorkloadView = z.infer<typeof workloadViewSchema>

export const workloadUserSchema = z.object({
  uid: z.int(),
  gid: z.int(),
  /** Supplementary groups. */
  groups: z.array(z.int()),
  /** The user's name and home directory, for USER and HOME. `name` is null for a uid without a passwd entry. */
  name: z.string().nullable(),
  home: z.string(),
})
export type WorkloadUser = z.infer<typeof workloadUserSchema>

/** What `ovl run` in the foreground, `ovl exec` and the supervisor need to enter a workload's namespaces. */
export const enterSpecSchema = z.object({
  name: z.string(),
  /** The workload's tenant. Absent for the tenant `default`. */
  tenant: z.string().optional(),
  /** Path of the network namespace. */
  netns: z.string(),
  hostname: z.string(),
  /** Files to bind over /etc/hosts, /etc/hostname, /etc/resolv.conf. */
  hosts: z.string(),
  hostnameFile: z.string(),
  resolvConf: z.string(),
  /** Directories that are hidden inside the workload. */
  hide: z.array(z.string()),
  /** A live process of the workload whose mount and UTS namespaces are joined; null: create new ones. */
  pid: z.int().nullable(),
  env: z.array(z.string()),
  /** Directories of the workload's control groups. */
  cgroups: z.array(z.string()).optional(),
  /** The user that the command runs as. Absent means root. */
  user: workloadUserSchema.optional(),
  /** The working directory. Absent means the caller's directory. */
  workdir: z.string().optional(),
})
export type EnterSpec = z.infer<typeof enterSpecSchema>
