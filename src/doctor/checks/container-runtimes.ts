/** Checks that Docker, Podman and the CNI runtimes of this host can use the networks. */
import { existsSync, readdirSync, readFileSync, realpathSync } from "node:fs"
import { basename, join } from "node:path"
import { StateFiles } from "../../agent/host/state-file.ts"
import { messageOf, OvlError } from "../../base/errors.ts"
import { daemonAction } from "../../linux/host/installed-service.ts"
import { CONFIG_FILE_PATTERN } from "../../plugins/cni/config-files.ts"
import { DEFAULT_CONFIGS } from "../../plugins/cni/default-network.ts"
import { CHOOSE_DEFAULT_HINT } from "../../plugins/cni/protocol.ts"
import { CNI_FILES, INTEGRATIONS } from "../../plugins/containers/integrations.ts"
import { isInstalled, type NetworkFiles } from "../../plugins/containers/network-files.ts"
import { DockerApi, isPodmanError } from "../../plugins/docker/docker-api.ts"
import { PLUGIN_SOCKET } from "../../plugins/docker/plugin-socket.ts"
import { SavedState } from "../../plugins/docker/saved-state.ts"
import { needsCni, networkBackend, podmanVersion } from "../../plugins/podman/version.ts"
import { type Check, failed, type Finding, findingsOrError, NEEDS_ROOT, ok, skipped, warning } from "../check.ts"
import type { DoctorContext } from "../context.ts"
import { outputOf } from "../host-programs.ts"

/** The oldest supported API version, which is that of Docker 20.10. */
const API_VERSION_MIN = 1.41

/** Checks that Docker can use the networks that it got from ovl, and whether Podman answers on Docker's socket. */
export const docker: Check = {
  name: "docker",
  async run(context): Promise<Finding[]> {
    if (!context.options.isRoot) return [NEEDS_ROOT]
    const { socket, networks } = new SavedState(StateFiles.readOnly(context.options.dataDir))
    if (socket === null) return [skipped("not checked: the daemon has not used Docker")]
    const api = new DockerApi(socket)
    const refusal = await api.ping().catch((error: unknown) => error)
    if (refusal && isPodmanError(refusal)) return [podmanAsDocker(messageOf(refusal))]
    if (networks.size === 0) return [skipped("not checked: Docker has no networks of ovl")]
    if (context.daemonPid() === null || !existsSync(PLUGIN_SOCKET))
      return [
        warning(
          `Docker has networks of ovl, but no driver answers at ${PLUGIN_SOCKET}: their containers cannot start`,
          `${daemonAction("restart")}; with --docker off it takes the networks out of Docker`,
        ),
      ]
    const unreachable = await problemFindings(context, "docker_netns_unreachable")
    if (unreachable.length > 0) return unreachable
    return [await engineFinding(api).catch((error) => skipped(messageOf(error)))]
  },
}

async function problemFindings(context: DoctorContext, wanted: string): Promise<Finding[]> {
  const answers = await context.daemonAnswers()
  const problems = answers instanceof OvlError ? [] : answers.status.problems
  return problems.flatMap(({ code, message, hint }) => (code === wanted ? failed(message, hint) : []))
}

function podmanAsDocker(detail: string): Finding {
  if (INTEGRATIONS.some((files) => isInstalled(files))) return ok(detail)
  return warning(`${detail}, and Podman has no networks of ovl`, "run `ovl install podman`")
}

async function engineFinding(api: DockerApi): Promise<Finding> {
  const { Version, ApiVersion } = await api.version()
  if (Number(ApiVersion) < API_VERSION_MIN) return warning(`version ${Version} is older than 20.10`, "upgrade Docker")
  return ok(`version ${Version}; networks with ovl's driver: ${(await api.networks()).length}`)
}

/** Checks the integrations that `ovl install cni|podman` has installed. */
export const containerRuntimes: Check = {
  name: "container runtimes",
  async run(context): Promise<Finding[]> {
    const unreachable = await problemFindings(context, "runtime_netns_unreachable")
    if (unreachable.length > 0) return unreachable
    const installed = INTEGRATIONS.filter((files) => isInstalled(files))
    if (installed.length === 0)
      return [skipped("not checked: neither `ovl install cni` nor `ovl install podman` has run")]
    return [...installed.map(findingOf), ...findingsOrError(() => podmanFindings(installed))]
  },
}

function findingOf({ runtime, link, directory }: NetworkFiles): Finding {
  if (existsSync(link)) return ok(`${runtime}: ${link} is installed; the networks are in ${directory}`)
  return failed(`${runtime}: ${link} points to a program that does not exist`, `run \`ovl install ${runtime}\` again`)
}

/** Warns if the installed Podman needs CNI, but ovl's CNI files are missing or Podman uses another network backend. */
function podmanFindings(installed: readonly NetworkFiles[]): Finding[] {
  const version = podmanVersion()
  if (version === null || !needsCni(version)) return []
  if (!installed.some(({ runtime }) => runtime === "cni"))
    return [
      warning(`podman: version ${version} uses no plugins of netavark`, "run `ovl install podman`: it uses CNI then"),
    ]
  if (networkBackend() === "cni") return []
  return [
    warning(
      `podman: version ${version} sees the networks only by CNI, which it does not use`,
      'write network_backend = "cni" below [network] in /etc/containers/containers.conf',
    ),
  ]
}

interface CniRuntime {
  program: string
  /** The oldest version that fully works, and what older versions lack. */
  oldest?: { version: string; lack: string }
  /** Reports which of ovl's networks the runtime finds. `label` is the runtime's name and version. */
  finds: (label: string) => Finding
}

const NOMAD_CONFIGURATION = "/etc/nomad.d"
const NOMAD_DEFAULT_DIRECTORY = "/opt/cni/config"
const NO_NAMES = "does not pass the names of containers to plugins"

const RUNTIMES: readonly CniRuntime[] = [
  { program: "containerd", oldest: { version: "1.6.0", lack: "does not know CNI 1.0" }, finds: containerdFiles },
  { program: "nerdctl", oldest: { version: "2.0.0", lack: NO_NAMES }, finds: allFiles },
  { program: "nomad", oldest: { version: "1.9.4", lack: NO_NAMES }, finds: nomadFiles },
  { program: "crio", finds: firstFile },
]

/** Checks that the host's CNI runtimes are new enough and find ovl's networks. */
export const cniRuntimes: Check = {
  name: "CNI runtimes",
  run(): Finding[] {
    if (!isInstalled(CNI_FILES)) return [skipped("not checked: `ovl install cni` has not run")]
    const found = RUNTIMES.flatMap((each) => findingsOrError(() => findingsOf(each)))
    const programs = RUNTIMES.map(({ program }) => program).join(", ")
    return found.length > 0 ? found : [skipped(`not checked: none of ${programs} is installed`)]
  },
}

function findingsOf({ program, oldest, finds }: CniRuntime): Finding[] {
  const version = /\d+\.\d+\.\d+/.exec(outputOf(program, ["--version"]) ?? "")?.[0]
  if (version === undefined) return Bun.which(program) ? [skipped(`not checked: ${program} prints no version`)] : []
  const label = `${program} ${version}`
  if (!oldest || Bun.semver.order(version, oldest.version) >= 0) return [finds(label)]
  return [warning(`${label} ${oldest.lack}`, `install ${program} ${oldest.version} or later`), finds(label)]
}

function firstFile(label: string): Finding {
  const [first] = filesIn(CNI_FILES.directory, CONFIG_FILE_PATTERN)
  if (first === undefined) return allFiles(label)
  const taken = `${label} takes ${first} by default`
  if (!callsOvl(first)) return ok(`${taken}, not a network of ovl`)
  if (!holdsOnlyPlace(first)) return ok(`${taken}, a network of ovl`)
  return warning(`${taken}, which names no network`, CHOOSE_DEFAULT_HINT)
}

function holdsOnlyPlace(path: string): boolean {
  return (
    DEFAULT_CONFIGS.some(({ file }) => file === basename(path)) && !readFileSync(path, "utf8").includes('"network"')
  )
}

/**
 * Checks which networks containerd uses. Pods get an interface for each of the first `max_conf_num` files; 0 means all.
 */
function containerdFiles(label: string): Finding {
  const count = Number(/^\s*max_conf_num = (\d+)/m.exec(outputOf("containerd", ["config", "dump"]) ?? "")?.[1] ?? 1)
  const files = filesIn(CNI_FILES.directory, CONFIG_FILE_PATTERN)
  const safeCount = files.findIndex((path) => basename(path) === DEFAULT_CONFIGS.at(-1)!.file) + 1
  if (safeCount === 0 || (count > 0 && count <= safeCount)) return firstFile(label)
  return warning(
    `${label} has max_conf_num = ${count}: pods also join ovl's networks in the order of their names, a tenant's too`,
    `set max_conf_num to at most ${safeCount}, and choose networks with \`ovl install cni --default-network NAME\``,
  )
}

function allFiles(label: string): Finding {
  const { directory } = CNI_FILES
  if (filesIn(directory, /\.conflist$/).some(callsOvl)) return ok(`${label} finds ovl's networks in ${directory}`)
  return warning(
    `${label} finds no network of ovl in ${directory}`,
    `${daemonAction("start")}, and run \`ovl network create NAME\``,
  )
}

function nomadFiles(label: string): Finding {
  const texts = filesIn(NOMAD_CONFIGURATION, /\.(hcl|json)$/).map((path) => readFileSync(path, "utf8"))
  const settings = texts
    .join("\n")
    .replace(/^[ \t]*(#|\/\/).*/gm, "")
    .matchAll(/cni_config_dir"?\s*[=:]\s*"([^"]+)"/g)
  const directory = [...settings].at(-1)?.[1] ?? NOMAD_DEFAULT_DIRECTORY
  if (existsSync(directory) && realpathSync(directory) === CNI_FILES.directory) return allFiles(label)
  return warning(
    `${label} reads its networks from ${directory}`,
    `write client { cni_config_dir = "${CNI_FILES.directory}" } into ${NOMAD_CONFIGURATION}/ovl.hcl, and restart Nomad`,
  )
}

function callsOvl(path: string): boolean {
  return /"type"\s*:\s*"ovl"/.test(readFileSync(path, "utf8"))
}

/** Returns the sorted paths of the directory's files whose names match. */
function filesIn(directory: string, pattern: RegExp): string[] {
  const names = existsSync(directory) ? readdirSync(directory) : []
  return names
    .filter((name) => pattern.test(name))
    .sort()
    .map((name) => join(directory, name))
}
