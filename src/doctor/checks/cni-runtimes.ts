/** Checks that the host's CNI runtimes are new enough and find ovl's networks. Reports nothing before `ovl install cni`. */
import { existsSync, readdirSync, readFileSync, realpathSync } from "node:fs"
import { join } from "node:path"
import { CNI_FILES } from "../../plugins/cni/network-file.ts"
import { isInstalled } from "../../plugins/containers/network-files.ts"
import { type Check, type Finding, ok, warning } from "../check.ts"
import { outputOf } from "../host-programs.ts"

interface CniRuntime {
  program: string
  /** The oldest version that fully works, and what older ones lack. */
  oldest?: { version: string; lack: string }
  /** Which of the networks it finds; `label` is its name and version. */
  finds: (label: string) => Finding
}

const NOMAD_CONFIGURATION = "/etc/nomad.d"
const NOMAD_DEFAULT_DIRECTORY = "/opt/cni/config"
const NO_NAMES = "does not pass the names of containers to plugins"

const RUNTIMES: readonly CniRuntime[] = [
  { program: "containerd", oldest: { version: "1.6.0", lack: "does not know CNI 1.0" }, finds: firstFile },
  { program: "nerdctl", oldest: { version: "2.0.0", lack: NO_NAMES }, finds: allFiles },
  { program: "nomad", oldest: { version: "1.9.4", lack: NO_NAMES }, finds: nomadFiles },
  { program: "crio", finds: firstFile },
]

export const cniRuntimes: Check = {
  name: "CNI runtimes",
  run: () => (isInstalled(CNI_FILES) ? RUNTIMES.flatMap(findingsOf) : []),
}

function findingsOf({ program, oldest, finds }: CniRuntime): Finding[] {
  const version = /\d+\.\d+\.\d+/.exec(outputOf(program, ["--version"]) ?? "")?.[0]
  if (version === undefined) return []
  const label = `${program} ${version}`
  if (!oldest || Bun.semver.order(version, oldest.version) >= 0) return [finds(label)]
  return [warning(`${label} ${oldest.lack}`, `install ${program} ${oldest.version} or later`), finds(label)]
}

function firstFile(label: string): Finding {
  const [first] = filesIn(CNI_FILES.directory, /\.(conf|conflist|json)$/)
  if (first === undefined) return allFiles(label)
  return ok(`${label} takes ${first} by default, ${callsOvl(first) ? "a" : "not a"} network of ovl`)
}

function allFiles(label: string): Finding {
  const { directory } = CNI_FILES
  if (filesIn(directory, /\.conflist$/).some(callsOvl)) return ok(`${label} finds ovl's networks in ${directory}`)
  return warning(
    `${label} finds no network of ovl in ${directory}`,
    "start the daemon, and run `ovl network create NAME`",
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

/** Paths, sorted. */
function filesIn(directory: string, pattern: RegExp): string[] {
  const names = existsSync(directory) ? readdirSync(directory) : []
  return names
    .filter((name) => pattern.test(name))
    .sort()
    .map((name) => join(directory, name))
}
