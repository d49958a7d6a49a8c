/** Starts the daemon for `serve` and `join`. Everything large is imported after the options have been checked. */
import { resolve } from "node:path"
import { setStandardUmask } from "../../linux/files/umask.ts"
import { messageOf, OvlError, tryOr } from "../../base/errors.ts"
import { journalLog, jsonLog, lineLog, type Log } from "../../base/log.ts"
import { containsToken } from "../../model/nodes/tokens.ts"
import type { StoreChoice } from "../../agent/host/etcd-store.ts"
import type { BaseContext } from "../context.ts"
import type { RestoreRequest } from "../../daemon/restore/restore-backup.ts"
import { backupSchedule, localBackupInterval } from "./backup-options.ts"
import { requireRoot } from "../preconditions.ts"
import type { TokenSource } from "./join-token.ts"
import { ignoredOnHost, ignoredOptions } from "./ignored-options.ts"
import { checkDaemonOptions, checkJoin, type DaemonValues, parsePublicAddress, probeTargets } from "./options.ts"
import { storeChoice } from "./store-options.ts"
import { fstatSync, readFileSync, rmSync } from "node:fs"

const STDERR = 2

export interface DaemonRequest {
  mode: "serve" | "join"
  options: DaemonValues
  kvPrefix: string
  servers: string[]
  /** Whether a new node becomes a server. */
  server: boolean
  /** Where to read the join token; null if no token was supplied. */
  token: TokenSource | null
  /** The value of `--founder`. */
  founder?: string
  /** A backup to restore into the empty data directory first. */
  restore?: RestoreRequest | null
}

/** Runs the daemon until it ends, and resolves to the exit status. */
export function runDaemon(context: BaseContext, request: DaemonRequest): Promise<number> {
  return run(context, request).catch(async (thrown) => {
    const { adviseAfterStart } = await import("../local-backups/advice.ts")
    throw await adviseAfterStart(thrown, context, request.options["data-dir"])
  })
}

async function run(context: BaseContext, request: DaemonRequest): Promise<number> {
  const { mode, options } = request
  checkDaemonOptions(context, options)
  requireRoot(context.io, mode, "to create namespaces and interfaces")
  setStandardUmask()
  const { reapInheritedChildren, restartSelf } = await import("../../linux/process/restart.ts")
  reapInheritedChildren()
  const { compactSchemas } = await import("../../daemon/compact-schemas.ts")
  const modulesLoaded = compactSchemas()
  const { loadIdentity } = await import("../../agent/host/identity.ts")
  const prepared = await prepareHostForRestore(context, request)
  const { refuseSecondFounding } = await import("../../agent/host/service-cluster.ts")
  if (mode === "serve" && !request.restore) refuseSecondFounding(options["data-dir"])
  // The daemon's code is loaded before the token is read, because a lab sends the token only when its server is up.
  const { startDaemon } = await import("../../daemon/daemon.ts")
  const isFirstJoin = mode === "join" && loadIdentity(options["data-dir"]) === null
  const { token, preshared } = isFirstJoin
    ? await readFirstToken(context, request)
    : { token: request.token?.peek(context.io) ?? null, preshared: null }
  const role = loadIdentity(options["data-dir"])?.role ?? (request.server ? "server" : "client")
  const store = storeChoice(context.io, options)
  const prepareServer = () => prepareAsServer(context, options, store)
  if (role === "server") await prepareServer()
  modulesLoaded()
  const { log, output } = await openLog(context, options)
  const auditLog = options["audit-log"] ?? "off"
  if (options["audit-log"] === "off") log.info("--audit-log is off: audit lines go to this log only")
  if (containsToken(tryOr("", () => readFileSync(`/proc/${process.ppid}/cmdline`, "latin1"))))
    log.warn("the parent process, such as sudo, shows a token in the process list", { hint: "use --token-file" })
  const isService = await isInstalledService(options["data-dir"])
  const dns = options.dns === "off" ? undefined : options.dns
  const daemon = await startDaemon({
    mode,
    isService,
    name: options.name ?? null,
    advertise: options.advertise ?? prepared?.address ?? null,
    egressSubnet: options["egress-subnet"] ?? null,
    outsideTargets: probeTargets(options["egress-probe"], "--egress-probe"),
    routeProbes: probeTargets(options["route-probe"], "--route-probe"),
    dataDir: options["data-dir"],
    // The path is absolute, because supervisors and callers of `exec` get paths below it and run in other directories.
    runDir: resolve(context.settings.runDir),
    http: options.http === "off" ? null : options.http,
    https: options.https === "off" ? undefined : options.https,
    httpRequiresToken: options["http-auth"] === "required",
    httpUsers: options["http-users"],
    dns,
    bind: options.bind,
    kvPrefix: request.kvPrefix,
    servers: request.servers,
    server: request.server,
    prepareServer,
    ...(options["public-address"] && parsePublicAddress("--public-address", options["public-address"])),
    nat: givenFlag(context, options, "nat"),
    fallback: givenFlag(context, options, "fallback"),
    preferTunnel: givenFlag(context, options, "prefer-tunnel"),
    secureByDefault: givenFlag(context, options, "secure-by-default"),
    store,
    restore: request.restore,
    localBackupEveryMs: localBackupInterval(options),
    backups: backupSchedule(options),
    staleBackupNeedsSocket: options["stale-backup"] === "socket",
    token,
    unattended: preshared && { token: preshared, founder: request.founder ?? null },
    docker: options.docker === "off" ? null : options.docker,
    consul: { valueMaxBytes: options["kv-max-value"], sessionTtlMinMs: options["session-ttl-min"], dns },
    audit: { scope: options.audit === "all" ? "all" : "changes", file: auditLog === "off" ? null : auditLog },
    onLeft: () =>
      disableService(context).catch((error) => log.warn("cannot disable the service", { why: messageOf(error) })),
    out: (line: string) => context.writeLine(line),
    log,
  })
  // The data directory holds no node identity after a start that was interrupted.
  const node = loadIdentity(options["data-dir"])
  if (node && isService) await recordService(options["data-dir"], node.clusterId, log)
  const ignored = node ? ignoredOptions({ mode, options, origins: context.origins }, node) : []
  for (const warning of [...ignored, ...ignoredOnHost(context, options)]) log.warn(warning)
  if (prepared?.startService) daemon.stop(0)
  const ended = await output.deferDuring(daemon.done)
  if (node && prepared?.startService) return prepared.startService()
  if (ended !== "restart") return ended
  output.drain()
  restartSelf()
  throw new OvlError("promotion_unfinished", "cannot execute the program again, to continue in the new role", {
    hint: "start the daemon with the same command; a service does so by itself",
  })
}

/** Makes way for a restore that may meet this host's own daemon, service or data. Returns null for any other start. */
async function prepareHostForRestore(context: BaseContext, { restore, options }: DaemonRequest) {
  if (!restore?.isLocal && !restore?.replaces) return null
  // The restore's code loads the store's library, which must first be told where to unpack itself.
  await prepareAsServer(context, options, storeChoice(context.io, options))
  return (await import("../local-backups/restore.ts")).prepareRestore(context, restore, options)
}

/**
 * Returns true if this daemon is the installed service. That is detected at run time, because a package's unit has no
 * record of installed files, and an earlier release's unit passes no option for it.
 */
async function isInstalledService(dataDir: string): Promise<boolean> {
  const { readManifest } = await import("../install/manifest.ts")
  const { runsInUnit } = await import("../install/systemd.ts")
  // Workloads are in the unit's control group too, but only the daemon is a child of systemd.
  return tryOr(false, () => (process.ppid === 1 && runsInUnit()) || readManifest("")?.dataDir === resolve(dataDir))
}

/** Records the cluster of the installed service's data directory, and deletes the join token. */
async function recordService(dataDir: string, clusterId: string, log: Log): Promise<void> {
  const { recordServiceCluster } = await import("../../agent/host/service-cluster.ts")
  const { JOIN_TOKEN_PATH } = await import("../install/unit-files.ts")
  try {
    rmSync(JOIN_TOKEN_PATH, { force: true })
  } catch (error) {
    log.warn("cannot delete the join token", { why: messageOf(error) })
  }
  try {
    recordServiceCluster(dataDir, clusterId)
  } catch (error) {
    log.warn("cannot record the cluster: a start without the data would found a new one", { why: messageOf(error) })
  }
}

/** Returns the flag's value, or undefined if the user has switched it neither on nor off. */
function givenFlag(
  { origins }: BaseContext,
  options: DaemonValues,
  name: "nat" | "fallback" | "prefer-tunnel" | "secure-by-default",
) {
  return origins[name] === "default" ? undefined : options[name]
}

/** Checks the options of a server and loads the store. A client saves the memory of that code and its addon. */
async function prepareAsServer({ settings }: BaseContext, options: DaemonValues, store: StoreChoice): Promise<void> {
  if (options.nat)
    throw new OvlError("nat_unsupported", "--nat: every node must reach a server", {
      hint: "leave --nat out, or join as a client",
    })
  // Read the store's credentials now, so that a missing file is reported before anything is changed.
  store.credentials?.()
  const { importStore } = await import("./unpack-directory.ts")
  await importStore(settings.runDir, options["data-dir"], () => import("../../store/open.ts"))
}

async function disableService({ io }: BaseContext): Promise<void> {
  const { disableOwnUnit, systemdOf } = await import("../install/systemd.ts")
  await disableOwnUnit(systemdOf(io))
}

async function openLog(context: BaseContext, options: DaemonValues) {
  const { LogOutput } = await import("./log-output.ts")
  const output = new LogOutput(STDERR, (lines) => log.warn("log lines dropped: stderr was not writable", { lines }))
  process.once("exit", () => output.drain())
  const format = options["log-format"] === "json" ? jsonLog : lineLog
  const log: Log = (isJournal(context.io.env.JOURNAL_STREAM) ? journalLog(format) : format)(
    (line) => output.write(line),
    logLevel(context),
    () => new Date(context.now()).toISOString(),
  )
  return { log, output }
}

function logLevel({ settings }: BaseContext): "debug" | "info" | "warn" {
  if (settings.verbose) return "debug"
  return settings.quiet ? "warn" : "info"
}

/** Reads and checks the token of a first join, before any directory is created. */
async function readFirstToken(context: BaseContext, { servers, token: source, founder }: DaemonRequest) {
  checkJoin({ servers, hasToken: source !== null }, "join")
  const { presharedTokenOf } = await import("./first-token.ts")
  const { parseToken } = await import("../../transport/tls/join-token.ts")
  const token = source!.read(context.io)
  const preshared = presharedTokenOf(token, founder, context.now())
  if (preshared) return { token: null, preshared }
  parseToken(token)
  return { token, preshared }
}

/**
 * Whether stderr is connected to systemd's journal: JOURNAL_STREAM has the device and inode of that socket
 * (systemd.exec(5)). They do not match if stderr was redirected.
 */
export function isJournal(stream: string | undefined, fd = STDERR): boolean {
  if (stream === undefined) return false
  const { dev, ino } = fstatSync(fd, { bigint: true })
  return stream === `${dev}:${ino}`
}
