/** The installer's changes of a host. Each runs to its end without the connection. */
import { loadIdentity } from "../../../agent/host/identity.ts"
import { asOvlError, OvlError } from "../../../base/errors.ts"
import { MANIFEST_PATH } from "../../install/manifest.ts"
import { JOIN_TOKEN_PATH, RESTART_NEEDED_PATH } from "../../install/unit-files.ts"
import { CONFIG_PATH, UNIT_NAME, UNIT_PATH } from "../../../linux/host/installed-service.ts"
import type { Requests, Answer } from "../protocol.ts"
import { type Installation, optionWords, runInstall } from "./installation.ts"
import { run } from "./programs.ts"
import { saveFiles } from "./saved-files.ts"

const systemctl = (...words: string[]) => run(["systemctl", ...words, UNIT_NAME])

/** Installs the service and joins. If the host does not become a node, its former files are restored. */
export function join(installation: Installation, request: Requests["join"]): void {
  const { dataDir, runDir } = installation
  if (loadIdentity(dataDir) !== null)
    throw new OvlError("host_in_use", "the host has become a node meanwhile", { hint: "repeat this command" })
  const args = joinArguments(installation, request)
  const files = filesToChange(installation, args)
  const restoreFiles = saveFiles([...files, MANIFEST_PATH, JOIN_TOKEN_PATH, RESTART_NEEDED_PATH, dataDir, runDir])
  const wasEnabled = systemctl("is-enabled").isOk
  const startedMs = Date.now()
  try {
    runInstall(installation, args, request.token)
  } catch (thrown) {
    // Only a stopped daemon cannot join between the check and the restoration.
    systemctl("stop")
    if (loadIdentity(dataDir) !== null) {
      start("start")
      return
    }
    const { code, message, hint } = explained(thrown, startedMs)
    if (!wasEnabled) systemctl("disable")
    systemctl("reset-failed")
    restoreFiles()
    run(["systemctl", "daemon-reload"])
    const options = hint.includes("--") ? `; a host takes such options from its ${CONFIG_PATH}` : ""
    throw OvlError.received({ code, message: `${message}; the installation was reverted`, hint: `${hint}${options}` })
  }
}

function joinArguments({ unitOptions, setting }: Installation, request: Requests["join"]): string[] {
  const options = new Map(unitOptions)
  options.delete("kv-prefix")
  for (const name of ["advertise", "store"] as const) {
    const value = request[name]
    if (value !== null && setting(name) === null) options.set(name, value)
  }
  if (request.preferTunnel !== undefined) options.set("prefer-tunnel", String(request.preferTunnel))
  const role = request.role === "server" ? "--server" : "--no-server"
  return ["join", request.servers.join(","), role, "--token=-", ...optionWords(options)]
}

/** Refuses a unit or a program that `ovl install` would keep: the service might found a cluster instead of joining. */
function filesToChange(installation: Installation, args: readonly string[]): string[] {
  const { files } = runInstall(installation, [...args, "--dry-run"])
  const kept = files.find(({ path, action }) => action === "kept" && [UNIT_PATH, installation.program].includes(path))
  if (kept)
    throw new OvlError("host_in_use", `cannot replace ${kept.path}: ${kept.why}`, {
      hint: "move that file away, then repeat this command",
    })
  return files.filter(({ action }) => action !== "kept" && action !== "unchanged").map(({ path }) => path)
}

/** Returns the warnings of an upgrade, and changes nothing. Errors: those of `checkUpgrade`. */
export function tryUpgrade(installation: Installation, request: Requests["upgrade"]): Answer<"tryUpgrade"> {
  return runInstall(installation, [...upgradeArguments(installation, request), "--dry-run"]).warnings ?? []
}

/** Replaces the program and restarts the service. */
export function upgrade(installation: Installation, request: Requests["upgrade"]): void {
  const startedMs = Date.now()
  try {
    // `ovl install` restarts nothing if the former program was moved aside by hand.
    if (runInstall(installation, upgradeArguments(installation, request)).service === "running") start("restart")
  } catch (thrown) {
    throw explained(thrown, startedMs)
  }
}

/** Without arguments, `ovl install` keeps those of the service. With any, it needs them all again. */
function upgradeArguments({ unitOptions }: Installation, { preferTunnel }: Requests["upgrade"]): string[] {
  return preferTunnel === undefined ? [] : optionWords(new Map(unitOptions).set("prefer-tunnel", String(preferTunnel)))
}

export function start(verb: "start" | "restart"): void {
  const startedMs = Date.now()
  const { isOk, stderr } = systemctl(verb)
  if (isOk) return
  const hint = "`journalctl -u ovl -n 50` on that host shows why"
  throw explained(new OvlError("service_failed", `cannot ${verb} the service: ${stderr}`, { hint }), startedMs)
}

/** Replaces systemd's report of a failed start by the daemon's own error, if the journal has one since `sinceMs`. */
function explained(thrown: unknown, sinceMs: number): OvlError {
  const error = asOvlError(thrown)
  if (error.code === "file_unwritable")
    return new OvlError("file_unwritable", error.message, {
      hint: "correct that on the host, then repeat this command",
    })
  if (error.code !== "service_failed") return error
  run(["journalctl", "--sync"])
  // The journal may not know the unit of a process that has ended at once, but it has the program's name.
  const { stdout } = run(["journalctl", "--identifier=ovl", `--since=@${sinceMs / 1_000}`, "--output=cat"])
  const [, why, hint = error.hint] = /^ovl: (.*)(?:\nhint: (.*))?/m.exec(stdout) ?? []
  return why ? new OvlError("service_failed", `the daemon did not start: ${why}`, { hint }) : error
}
