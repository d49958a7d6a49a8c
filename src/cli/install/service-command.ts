/** Implements `ovl install serve|join`. */
import { runningDaemon } from "../../agent/host/run-dir.ts"
import { systemdOf } from "./systemd.ts"
import { isPackageInstalled, PACKAGED_PROGRAM } from "./installed-files.ts"
import { readManifest } from "./manifest.ts"
import { loadIdentity } from "../../agent/host/identity.ts"
import type { INSTALL_OPTIONS } from "./options.ts"
import { isAbsolute, join, resolve } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { EMBEDDED, requireSameStore } from "../../model/store/store-url.ts"
import type { BaseContext } from "../context.ts"
import { ignoredOptions } from "../daemon/ignored-options.ts"
import { type TokenSource, tokenSource } from "../daemon/join-token.ts"
import { checkDaemonOptions, checkJoin, checkKvPrefix, splitServers } from "../daemon/options.ts"
import { PASSWORD_VARIABLE } from "../daemon/store-options.ts"
import type { OptionValues } from "../option.ts"
import { fileLines, placesOf } from "./file-lines.ts"
import {
  type Installed,
  type InstallOptions,
  type ServiceState,
  install as installFiles,
  ownProgram,
  resumes,
} from "./install.ts"
import { type Start, unitArguments, PASSED_OPTIONS } from "./unit-arguments.ts"
import { usageError } from "../usage-error.ts"
import { isPublicAddress } from "../../model/nodes/node-addresses.ts"
import { PEER_PORT } from "../../base/limits.ts"
import { STANDBY_PORT, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"

type InstallContext = BaseContext & {
  options: OptionValues<typeof INSTALL_OPTIONS>
  arguments: { words: string[] }
}

export async function installService(context: InstallContext): Promise<void> {
  const request = await installRequest(context)
  const warnings = request.root === "" ? await upgradeWarnings(context, request) : []
  for (const { message, hint } of warnings) context.warn(`${message}; ${hint}`)
  const wasNode = request.root === "" && resumes(request.dataDir)
  const done = await installFiles(request)
  const { start, dryRun } = request
  const { files, service, notices: remarks } = done
  context.writeResult({ files, service, remarks, warnings, start, dryRun }, () => fileLines(done.files, dryRun))
  for (const notice of [...done.notices, ...serviceNotices(done, start, dryRun)]) context.notice(notice)
  if (service !== "started" || start[0] !== "serve" || dryRun) return
  if (!wasNode && context.options.advertise === undefined) await noteFirstAddress(context, request)
  if (!wasNode) await noteClosedPorts(context, request)
  context.notice("next: `ovl node add [--server] USER@HOST...` installs ovl on more hosts by SSH, and joins them")
}

/** Errors: those of `checkUpgrade`. */
async function upgradeWarnings({ options, origins }: InstallContext, { start, runDir }: InstallOptions) {
  const { checkUpgrade } = await import("./upgrade-check.ts")
  // An argument of the unit overrides the configuration file.
  const isOff = (name: "prefer-tunnel" | "fallback") =>
    start.includes(`--${name}=false`) ||
    (origins[name] === "file" && !options[name] && !start.includes(`--${name}=true`))
  return checkUpgrade({ runDir, acceptsClearText: isOff("prefer-tunnel"), lacksFallback: isOff("fallback") })
}

/** Prints the commands that open the host's firewall to other nodes, and the ports that a public host needs. */
async function noteClosedPorts(context: InstallContext, { dataDir, runDir }: InstallOptions): Promise<void> {
  const { DoctorContext } = await import("../../doctor/context.ts")
  const daemon = { isRoot: true, runDir, dataDir, http: null, https: null, bind: context.options.bind, advertise: null }
  const doctor = new DoctorContext({ ...daemon, now: context.now(), client: await context.client() })
  for (const { need, obstacle, remedy } of await doctor.blockages().catch(() => []))
    if (need.kind !== "egress") context.notice(`${obstacle.name} drops ${need.what}; to let other nodes in: ${remedy}`)
  if (isPublicAddress(loadIdentity(dataDir)?.address ?? ""))
    context.notice(
      `other nodes need TCP port ${PEER_PORT}, and UDP ports ${TUNNEL_PORT} and ${STANDBY_PORT}: open them in a provider's firewall`,
    )
}

/** Repeats what a first server has logged about its address, because the service's log is not on the terminal. */
async function noteFirstAddress(context: BaseContext, { dataDir }: InstallOptions): Promise<void> {
  const { interfaceAddresses } = await import("../../agent/host/host-facts.ts")
  const { firstAddressAdvice } = await import("../../agent/underlay/choose-vtep.ts")
  const address = loadIdentity(dataDir)?.address
  const advice = address && firstAddressAdvice({ addresses: interfaceAddresses() }, address)
  if (advice) context.notice(`${advice.message}; ${advice.hint}`)
}

/** Checks the options and the host. Errors: of kind usage, not_root, lab_inside, install_record_corrupt. */
async function installRequest(context: InstallContext): Promise<InstallOptions> {
  const { options, settings, io, origins, arguments: args } = context
  checkOptions(context)
  const { root, dryRun } = await placesOf(context, "install", "to write to /etc and /usr")
  const dataDir = resolve(io.cwd(), options["data-dir"])
  const runDir = resolve(io.cwd(), settings.runDir)
  const before = readManifest(root)
  const isNode = root === "" && resumes(dataDir) && !(await joinsAgain(context, dataDir))
  const start = unitArguments({
    words: args.words,
    values: { ...options, "run-dir": settings.runDir, config: settings.config },
    origins,
    cwd: io.cwd(),
    resumes: isNode,
    before: before?.start ?? null,
  })
  const systemd = systemdOf(io)
  const token = start.joins ? tokenSource(origins, options.token, options["token-file"]) : null
  if (start.joins) checkToken(start.servers, token, { isStaged: root !== "", storesToken: root === "" && systemd.runs })
  const isUnchanged = args.words.length === 0 && before !== null && start.words.join(" ") === before.start.join(" ")
  if (isUnchanged) warnAboutKeptArguments(context, start)
  else warnAboutNewArguments(context, start, isNode ? dataDir : null)
  const isPackagePrefix = origins.prefix === "default" || join(options.prefix, "bin/ovl") === PACKAGED_PROGRAM
  const usesPackage = isPackagePrefix && isPackageInstalled(root)
  return {
    root,
    prefix: options.prefix,
    program: usesPackage ? null : ownProgram(),
    start: start.words,
    dataDir: isUnchanged ? before.dataDir : dataDir,
    runDir: isUnchanged ? before.runDir : runDir,
    token: token !== null && systemd.runs && !dryRun ? await readToken(context, token) : null,
    force: options.force,
    dryRun,
    startNow: !options["no-start"],
    systemd,
    runningDaemon: () => runningDaemon(runDir),
  }
}

/** Reads the token, and refuses a preshared one that the service could not use. */
async function readToken(context: InstallContext, source: TokenSource): Promise<string> {
  const { presharedTokenOf } = await import("../daemon/first-token.ts")
  const token = source.read(context.io)
  presharedTokenOf(token, context.options.founder, context.now())
  return token
}

/**
 * Whether `install join` was given a token for a server that `raft recover` has left out of its cluster. The service
 * then gets the token as for a first join.
 */
async function joinsAgain({ arguments: args, options, origins }: InstallContext, dataDir: string): Promise<boolean> {
  const [verb, servers] = args.words
  if (verb !== "join" || tokenSource(origins, options.token, options["token-file"]) === null) return false
  const { isSeparatedFrom } = await import("../../daemon/recovery/left-behind.ts")
  const identity = loadIdentity(dataDir)
  return identity !== null && (await isSeparatedFrom(identity, splitServers(servers)))
}

function checkOptions({ options, origins, sources }: InstallContext): void {
  checkDaemonOptions({ origins, sources }, options)
  if (options["store-user"] !== undefined && options["store-password-file"] === undefined)
    throw usageError(
      "option_missing",
      `install --store-user: --store-password-file is missing; the service does not get ${PASSWORD_VARIABLE}`,
      "write the password into a file that only root can read",
    )
  checkKvPrefix(options["kv-prefix"], sources)
  if (!isAbsolute(options.prefix))
    throw usageError(
      "option_value_invalid",
      `${sources.prefix ?? "--prefix"}: "${options.prefix}" is not an absolute path`,
      "such as /usr/local",
    )
}

function warnAboutKeptArguments(context: InstallContext, { words }: Start): void {
  const why = "the service keeps its arguments unless serve or join is given"
  context.warnIgnored(["token", "token-file"], why)
  for (const name of Object.keys(PASSED_OPTIONS)) {
    const isMissing = context.origins[name] === "variable" && !words.some((word) => word.startsWith(`--${name}=`))
    if (isMissing && name !== "config") context.warn(`${context.sources[name]} has no effect: ${why}`)
  }
}

/** Warns about arguments that will have no effect. `dataDir` is null unless the service resumes an existing node. */
function warnAboutNewArguments(context: InstallContext, start: Start, dataDir: string | null): void {
  const { options, origins } = context
  const mode = start.words[0] === "serve" ? "serve" : "join"
  const known = dataDir === null ? null : loadIdentity(dataDir)
  if (known?.role === "server" && options.store !== undefined) requireSameStore(known.store ?? EMBEDDED, options.store)
  const node = known ?? { role: mode === "serve" || options.server ? "server" : "client" }
  for (const warning of ignoredOptions({ mode, options, origins }, node)) context.warn(warning)
  if (known === null && mode === "join" && origins["kv-prefix"] === "variable")
    context.warn("--kv-prefix has no effect: a node that joins takes the prefix of its cluster")
  if (known === null) return
  const why = "this host is a node already, and the service starts with its data; to join anew, run `ovl leave` first"
  context.warnIgnored(["token", "token-file", "founder"], why)
  if (start.servers.length > 0) context.warn(`SERVER has no effect: ${why}`)
}

/**
 * Checks the token and the servers of a join. An image must not get a token, and without systemd no token is required,
 * because no service would use it.
 */
function checkToken(
  servers: readonly string[],
  token: TokenSource | null,
  { isStaged, storesToken }: { isStaged: boolean; storesToken: boolean },
): void {
  if (isStaged && token !== null)
    throw new OvlError("token_staged", "install --root: an image must not contain a join token", {
      hint: "leave it out; put a token into /etc/ovl/join-token (mode 0600) of each host before its first start",
    })
  checkJoin({ servers, hasToken: token !== null || !storesToken }, "install join")
}

const STATES: Record<ServiceState, string> = {
  started: "ovl.service was started, and starts at each boot",
  restarted: "ovl.service was restarted; workloads kept running",
  running: "ovl.service is running",
  enabled: "ovl.service starts at the next boot; systemctl start ovl starts it now",
  "not started": "ovl.service starts at the next boot",
  "no systemd": "this host does not run systemd: nothing was started",
  staged: "nothing was started, because of --root",
}

function serviceNotices({ service, files }: Installed, start: readonly string[], dryRun: boolean): string[] {
  const noSystemd = service === "no systemd"
  if (dryRun)
    return ["nothing was changed", ...(noSystemd ? ["this host does not run systemd: nothing would be started"] : [])]
  const isKept = files.some(({ action, why }) => action === "kept" && why !== "it is yours")
  const call = noSystemd ? [`start the daemon by hand: ovl ${commandLine(start)}`] : []
  return [STATES[service], ...call, ...(isKept ? ["--force replaces the files that were kept"] : [])]
}

/**
 * Formats the daemon's arguments for a start by hand. The token file becomes a placeholder, because no token file is
 * written on a host without systemd.
 */
function commandLine(start: readonly string[]): string {
  return start.map((word) => (word.startsWith("--token-file=") ? "--token-file FILE" : word)).join(" ")
}
