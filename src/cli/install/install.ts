/** `ovl install`: writes the program, its unit and its configuration files, then starts the service. */
import { existsSync, readlinkSync, readFileSync, realpathSync, rmSync, writeFileSync } from "node:fs"
import { CONFIG_PATH, UNIT_NAME, UNIT_PATH } from "../../linux/host/installed-service.ts"
import { setStandardUmask } from "../../linux/files/umask.ts"
import { basename, dirname, join } from "node:path"
import { readTextIfExists, writeFileAtomic } from "../../linux/files/atomic-files.ts"
import { OvlError, tryOr } from "../../base/errors.ts"
import { compiledProgram } from "../../linux/process/self-command.ts"
import { isPresharedToken } from "../../model/nodes/tokens.ts"
import { isStillUsed } from "./former-programs.ts"
import { relinkIntegrations } from "./integrations.ts"
import { GENERATOR_PATH, generatorText } from "./order-generator.ts"
import { MANIFEST_PATH, type Manifest, readManifest, writeManifest } from "./manifest.ts"
import {
  type FileOutcome,
  type FileToInstall,
  type InstallAction,
  installFile,
  isProgramPath,
  PACKAGED_PROGRAM,
  planFiles,
  planRemoval,
  programLink,
  recordOf,
  type RemoveAction,
  removeFiles,
  writing,
} from "./installed-files.ts"
import { sudoLinks } from "./sudo-link.ts"
import { isActive, type Systemd, reloadServices } from "./systemd.ts"
import {
  configText,
  DISPATCHER_PATH,
  dispatcherText,
  JOIN_TOKEN_PATH,
  LINK_PATH,
  linkText,
  NEEDRESTART_PATH,
  needrestartText,
  NETWORK_MANAGER_PATH,
  NETWORKD_PATH,
  networkdText,
  networkManagerText,
  RESTART_NEEDED_PATH,
  unitText,
} from "./unit-files.ts"
import { loadIdentity } from "../../agent/host/identity.ts"

export interface InstallOptions {
  /** The directory that is prepended to every path; empty for this host. If it is set, systemd is not called. */
  root: string
  prefix: string
  /**
   * The program to install. Null uses the package's program; the package also has the network settings and the
   * generator.
   */
  program: Uint8Array | null
  /** Arguments of the program in the unit. */
  start: readonly string[]
  dataDir: string
  runDir: string
  /** Token of a first join, or null. */
  token: string | null
  force: boolean
  dryRun: boolean
  startNow: boolean
  systemd: Systemd
  /** Pid of a daemon that uses this run directory, started by whatever means. */
  runningDaemon: () => number | null
}

export type ServiceState = "started" | "restarted" | "running" | "enabled" | "not started" | "no systemd" | "staged"

export interface Installed {
  files: FileOutcome<InstallAction | RemoveAction>[]
  service: ServiceState
  /** Further notices for the caller. */
  notices: string[]
}

/**
 * Installs the files and starts the service. Idempotent. Errors: install_record_corrupt, service_failed, and file
 * errors.
 */
export async function install(options: InstallOptions): Promise<Installed> {
  const { root, force, dryRun, systemd } = options
  setStandardUmask()
  const known = readManifest(root)
  const program = options.program === null ? PACKAGED_PROGRAM : programPath(options.prefix)
  const files = [...filesOf(options), ...(await linksFromFormerPaths(options, program, known))]
  const plan = planFiles(root, files, { known, force })
  const obsolete = planObsolete(root, files, known)
  // A file that is kept at the program's path is not ovl, so the runtimes' links must not point to it.
  const isKept = plan.some(({ path, action }) => path === program && action === "kept")
  const relink = (dryRun: boolean) => (isKept ? [] : relinkIntegrations(program, { root, dryRun }))
  const all = [...plan, ...relink(true), ...obsolete]
  const onMachine = root === ""
  const notices: string[] = []
  if (dryRun) return { files: all, service: onMachine ? expectedState(options) : "staged", notices }
  const changed = all
    .filter(({ action }) => action === "added" || action === "replaced" || action === "removed")
    .map(({ path }) => path)
  if (onMachine && systemd.runs) noteRestart(options, changed)
  removeFiles(root, obsolete)
  writeAndRecord(options, files, plan, withoutFiles(known, obsolete))
  relink(false)
  if (!onMachine) return { files: all, service: "staged", notices }
  if (!systemd.runs) return { files: all, service: "no systemd", notices }
  notices.push(...(await reloadServices(systemd, changed)))
  const service = await startService(options, notices)
  return { files: all, service, notices }
}

async function linksFromFormerPaths(
  options: InstallOptions,
  program: string,
  known: Manifest | null,
): Promise<FileToInstall[]> {
  const { root, force, systemd, startNow } = options
  const former = (known?.files ?? []).filter(
    ({ path }) => isProgramPath(path) && path !== program && path !== PACKAGED_PROGRAM,
  )
  if (former.length === 0) return []
  const unit = filesOf(options).filter(({ path }) => path === UNIT_PATH)
  const keepsUnit = planFiles(root, unit, { known, force })[0]!.action === "kept"
  const restarts = root === "" && systemd.runs && startNow && (await isActive(systemd))
  const users = { root, keepsUnit, restartedDaemon: restarts ? options.runningDaemon() : null }
  return former.flatMap(({ path }) => (isStillUsed(path, users) ? programLink(path, program) : []))
}

/**
 * Leaves a marker file that the service needs a restart. Call before the installed files change: an `ovl install` that
 * is repeated after an interruption would find them unchanged, and not restart the service.
 */
function noteRestart({ prefix }: InstallOptions, changed: readonly string[]): void {
  if (changed.includes(programPath(prefix)) || changed.includes(UNIT_PATH))
    writing(RESTART_NEEDED_PATH, () => writeFileSync(RESTART_NEEDED_PATH, ""))
}

/**
 * Writes the files and the manifest. The manifest is written even if a file fails, so that `uninstall` removes the
 * files that were written before the failure.
 */
function writeAndRecord(
  { root, start, dataDir, runDir }: InstallOptions,
  files: readonly FileToInstall[],
  plan: readonly FileOutcome<InstallAction>[],
  known: Manifest | null,
): void {
  const directories = new Set(known?.directories)
  let done = 0
  try {
    for (const file of files) {
      for (const directory of installFile(root, file, plan[done]!.action)) directories.add(directory)
      done++
    }
  } finally {
    const record = recordOf(files.slice(0, done), plan, known)
    const manifest: Manifest = {
      version: 1,
      start: [...start],
      dataDir,
      runDir,
      files: record,
      directories: [...directories],
    }
    if (done > 0) writing(MANIFEST_PATH, () => writeManifest(root, manifest))
  }
}

/**
 * Plans the removal of files that only an earlier installation needed: a copied executable would shadow the package's.
 */
function planObsolete(
  root: string,
  files: readonly FileToInstall[],
  known: Manifest | null,
): FileOutcome<RemoveAction>[] {
  if (known === null) return []
  const needed = new Set([...files.map(({ path }) => path), PACKAGED_PROGRAM])
  const rest = known.files.filter(({ path }) => !needed.has(path))
  return planRemoval(root, { ...known, files: rest }).filter(({ action }) => action !== "gone")
}

function withoutFiles(known: Manifest | null, removed: readonly FileOutcome<RemoveAction>[]): Manifest | null {
  const gone = new Set(removed.flatMap(({ path, action }) => (action === "removed" ? [path] : [])))
  return known && { ...known, files: known.files.filter(({ path }) => !gone.has(path)) }
}

function filesOf({ root, prefix, program, start, dataDir, runDir }: InstallOptions): FileToInstall[] {
  // List the resolved path too: systemd does not follow a symbolic link to the disk that it must wait for.
  const dataPaths = [...new Set([dataDir, root === "" ? resolveLinks(dataDir) : dataDir])]
  const text = (path: string, content: string, rest: Partial<FileToInstall> = {}) => ({
    path,
    content: Buffer.from(content),
    mode: 0o644,
    ...rest,
  })
  const configuration = text(CONFIG_PATH, configText(), { once: true })
  if (program === null) return [configuration, text(UNIT_PATH, unitText(PACKAGED_PROGRAM, start, dataPaths))]
  const installedProgram = programPath(prefix)
  return [
    { path: installedProgram, content: program, mode: 0o755, program: true },
    configuration,
    text(NETWORKD_PATH, networkdText()),
    text(LINK_PATH, linkText()),
    text(NETWORK_MANAGER_PATH, networkManagerText()),
    text(DISPATCHER_PATH, dispatcherText(runDir), { mode: 0o755 }),
    text(GENERATOR_PATH, generatorText(installedProgram), { mode: 0o755 }),
    text(UNIT_PATH, unitText(installedProgram, start, dataPaths)),
    ...(existsSync(join(root, dirname(NEEDRESTART_PATH))) ? [text(NEEDRESTART_PATH, needrestartText(runDir))] : []),
    ...sudoLinks(root, installedProgram),
  ]
}

/**
 * Resolves the symbolic links in a path. The path need not exist, so that the result stays the same after the daemon
 * has created it.
 */
function resolveLinks(path: string): string {
  return tryOr(null, () => realpathSync(path)) ?? join(resolveLinks(dirname(path)), basename(path))
}

export function programPath(prefix: string): string {
  return join(prefix, "bin/ovl")
}

function expectedState({ systemd, startNow }: InstallOptions): ServiceState {
  if (!systemd.runs) return "no systemd"
  return startNow ? "started" : "enabled"
}

/** Whether the daemon's executable was replaced while it ran, as `make install` does. */
function runsReplacedProgram(pid: number | null): boolean {
  return pid !== null && tryOr("", () => readlinkSync(`/proc/${pid}/exe`)).endsWith(" (deleted)")
}

async function startService(options: InstallOptions, notices: string[]): Promise<ServiceState> {
  const { systemd, startNow, runDir } = options
  await runChecked(systemd, "systemctl", "daemon-reload")
  await runChecked(systemd, "systemctl", "--quiet", "enable", UNIT_NAME)
  writeToken(options)
  const active = await isActive(systemd)
  if (!startNow) return active ? "running" : "enabled"
  // A running daemon is restarted if a token is given, because it reads a token only at its start.
  const isCurrent = !existsSync(RESTART_NEEDED_PATH) && !runsReplacedProgram(options.runningDaemon())
  if (active && options.token === null && isCurrent) return "running"
  const pid = active ? null : options.runningDaemon()
  if (pid !== null) {
    notices.push(`another daemon uses ${runDir} (pid ${pid}): stop it, then run systemctl start ovl`)
    return "not started"
  }
  // With a preshared token, the service keeps trying after this command has ended, also after a reboot.
  const keepsTrying = isPresharedToken(readTextIfExists(JOIN_TOKEN_PATH) ?? "")
  try {
    await runChecked(systemd, "systemctl", active ? "restart" : "start", UNIT_NAME)
  } catch (error) {
    // Stop the unit, which would otherwise keep restarting without the token that is removed below.
    if (options.token !== null && !keepsTrying) await systemd.call("systemctl", "stop", UNIT_NAME)
    throw error
  } finally {
    // The daemon removes the token file after a successful join; this removes it after a failed join.
    if (!keepsTrying) rmSync(JOIN_TOKEN_PATH, { force: true })
  }
  if (keepsTrying && !resumes(options.dataDir))
    notices.push("this host is not a node yet: the service keeps trying, and `ovl status` says why it waits")
  rmSync(RESTART_NEEDED_PATH, { force: true })
  return active ? "restarted" : "started"
}

/** Writes the join token to its file. Call only while systemd runs, because the service removes the file again. */
function writeToken({ token }: InstallOptions): void {
  if (token !== null) writeFileAtomic(JOIN_TOKEN_PATH, `${token}\n`, 0o600)
}

async function runChecked(systemd: Systemd, ...words: string[]): Promise<void> {
  const status = await systemd.call(...words)
  if (status === 0) return
  const starting = words.includes(UNIT_NAME)
  throw new OvlError("service_failed", `cannot set up the service: ${words.join(" ")} exited with status ${status}`, {
    hint: starting ? "journalctl -u ovl -n 50 shows why" : "`ovl uninstall` removes what was installed so far",
  })
}

/** Returns the running executable's bytes, even if its file has since been replaced. Errors: install_from_source. */
export function ownProgram(): Uint8Array {
  if (compiledProgram() !== null) return readFileSync("/proc/self/exe")
  throw new OvlError("install_from_source", "cannot install: ovl runs from its sources, not as an executable", {
    hint: "run make build, then dist/ovl install",
  })
}

/**
 * Whether the data directory holds a node's identity. False also if the caller may not read the root-owned directory.
 */
export function resumes(dataDir: string): boolean {
  try {
    return loadIdentity(dataDir) !== null
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EACCES") return false
    throw error
  }
}
