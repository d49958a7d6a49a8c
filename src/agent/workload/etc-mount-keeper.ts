/**
 * Restores the mounts over files in /etc of running workloads after the host has replaced such a file, and hides an
 * nscd that starts later. There is no notification for a mount that is lost in another mount namespace, so the
 * directories of the host's files are watched.
 */
import { lstatSync, readdirSync, readlinkSync, realpathSync, statSync } from "node:fs"
import { relative } from "node:path"
import { aligned, Timer } from "../../base/clock.ts"
import { messageOf, tryOr } from "../../base/errors.ts"
import { FileReplacements } from "../../linux/files/file-replacements.ts"
import { listMounts } from "../../linux/files/mounts.ts"
import type { AgentContext } from "../components.ts"
import { enterCommand, type RestoreTask } from "./enter.ts"
import type { EtcFiles } from "./etc-files.ts"
import { COVERED_PATHS, type EtcSources } from "./etc-mounts.ts"
import { WorkloadPaths, type WorkloadRecord } from "./record.ts"

/** Time from a change in a directory to the check, and between two checks where directories cannot be watched. */
const CHECK_DELAY_MS = 50
const UNWATCHED_INTERVAL_MS = 100
/** Time between two checks without a notification, which a new mount over a directory does not cause. */
const CHECK_INTERVAL_MS = 10_000
/** Mount namespaces restored by one process; its task has to fit into an environment variable of 128 kB. */
const NAMESPACES_PER_PROCESS = 100

export interface EtcMountKeeperOptions extends Pick<AgentContext, "clock" | "log"> {
  table: { all(): WorkloadRecord[] }
  etcFiles: Pick<EtcFiles, "refreshNsswitchConf">
  /** The run directory is hidden in every workload, which distinguishes a workload's mount namespace from others. */
  runDir: string
}

export class EtcMountKeeper {
  #seen = stateOfHostFiles()
  readonly #timer: Timer
  readonly #files = new FileReplacements(COVERED_PATHS)

  constructor(private readonly deps: EtcMountKeeperOptions) {
    this.#timer = new Timer(deps.clock, () => this.#check())
  }

  /** Restores the mounts that were lost while no daemon ran, and from now on the mounts that are lost later. */
  start(): void {
    void this.#restore()
  }

  /** Restores the mounts soon. Call it after a workload's own files were created again. */
  sourcesReplaced(): void {
    this.#seen = ""
    this.#timer.set(CHECK_DELAY_MS)
  }

  close(): void {
    this.#timer.close()
    this.#files.close()
  }

  #check(): void {
    if (this.#timer.isClosed) return
    // Watch first: a replacement after the comparison must not be missed.
    const isWatched = this.#files.whenReplaced(() => this.#timer.set(CHECK_DELAY_MS))
    const state = stateOfHostFiles()
    if (state === this.#seen)
      return this.#timer.set(aligned(this.deps.clock, isWatched ? CHECK_INTERVAL_MS : UNWATCHED_INTERVAL_MS))
    this.#seen = state
    this.#files.cancel()
    void this.#restore()
  }

  /**
   * Restores the lost mounts in all running workloads. Never rejects: a failure is logged, and `ovl exec` restores the
   * mounts too.
   */
  async #restore(): Promise<void> {
    try {
      const { table, etcFiles } = this.deps
      etcFiles.refreshNsswitchConf(table.all())
      const tasks = findMountNamespaces(this.deps)
      for (let at = 0; at < tasks.length; at += NAMESPACES_PER_PROCESS) {
        const { argv, env } = enterCommand({ restore: tasks.slice(at, at + NAMESPACES_PER_PROCESS) })
        await Bun.spawn(argv, { env, cwd: "/", stdin: "ignore", stdout: "ignore", stderr: "ignore" }).exited
      }
    } catch (error) {
      this.deps.log.warn("cannot restore the mounts over /etc/resolv.conf in workloads", { why: messageOf(error) })
    }
    this.#check()
  }
}

/** Returns a text that changes when the host replaces one of the covered files, or a symbolic link in its place. */
function stateOfHostFiles(): string {
  const options = { bigint: true, throwIfNoEntry: false } as const
  return COVERED_PATHS.flatMap((path) => [lstatSync(path, options), statSync(path, options)])
    .map((stat) => (stat ? `${stat.dev}:${stat.ino}:${stat.ctimeNs}` : "-"))
    .join(" ")
}

/** Finds one process in each mount namespace of the running workloads. */
function findMountNamespaces({ table, runDir }: EtcMountKeeperOptions): RestoreTask["restore"] {
  const byNetwork = new Map<string, EtcSources>()
  for (const { name, tenant, netns, status } of table.all()) {
    const namespace = status === "running" && statSync(netns, { throwIfNoEntry: false })
    if (!namespace) continue
    const { hosts, hostnameFile, resolvConf } = new WorkloadPaths(runDir, { name, tenant })
    byNetwork.set(`net:[${namespace.ino}]`, { hosts, hostnameFile, resolvConf })
  }
  if (byNetwork.size === 0) return []
  const directory = realpathSync(runDir)
  const found = new Map<string, EtcSources & { pid: number }>()
  for (const name of readdirSync("/proc")) {
    const files = /^\d+$/.test(name) ? byNetwork.get(linkOf(`/proc/${name}/ns/net`)) : undefined
    const mounts = files && linkOf(`/proc/${name}/ns/mnt`)
    if (!mounts || found.has(mounts)) continue
    if (!hasWorkloadMounts(Number(name), directory, relative(runDir, files.hosts))) continue
    found.set(mounts, { ...files, pid: Number(name) })
  }
  return [...found.values()]
}

/** Reads a symbolic link below /proc. Returns an empty text if its process has ended. */
function linkOf(path: string): string {
  return tryOr("", () => readlinkSync(path))
}

/**
 * Whether the process has a workload's mounts: the cover of the run directory, or the workload's own `hosts` file. The
 * cover ends when the run directory is deleted, and the kernel then appends `//deleted` to the file's name.
 */
function hasWorkloadMounts(pid: number, directory: string, hostsInDirectory: string): boolean {
  return tryOr([], () => listMounts(pid)).some(
    ({ target, type, root }) =>
      (target === directory && type === "tmpfs") ||
      (target === "/etc/hosts" && root.replace("//deleted", "").endsWith(`/${hostsInDirectory}`)),
  )
}
