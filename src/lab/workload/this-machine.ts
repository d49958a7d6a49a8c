/** Answers the questions of a lab file's reader from this machine. Changes nothing. */
import { constants, existsSync, readdirSync, statSync, writeFileSync } from "node:fs"
import { homedir } from "node:os"
import { dirname, resolve } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { nearest } from "../../base/nearest.ts"
import { sysctlPath } from "../../kernel/sysctl.ts"
import { isErrno } from "../../linux/errno.ts"
import { checkProgram } from "../../linux/process/exec.ts"
import { nearestExisting } from "../../linux/files/mounts.ts"
import { enterNetwork, OWN_NETWORK, withNewNamespace } from "../../linux/namespaces.ts"
import type { Machine } from "../file/machine.ts"
import { engineWith, whyNoEngine } from "./engines.ts"
import { readSource } from "./sources.ts"
import { hostSearchPath } from "../host/enter.ts"
import { isUserLab } from "../user/keeper-record.ts"

const READ_ONLY = "it cannot be set in a workload"
/** Matches the sysctl keys whose kernel modules may be loaded only when a node or a workload first needs them. */
const KEYS_OF_MODULES = /^net\.(netfilter|bridge)\./

/** The kernel module for each group of sysctl keys that nothing loads on demand before a workload gets its sysctls. */
const MODULES: Record<string, string> = { mpls: "mpls_router", sctp: "sctp" }

/**
 * Returns the `Machine` for a lab file in `folder`. Without root, sysctls are only looked up, and Docker and Podman are
 * not asked.
 */
export function thisMachine(folder: string, isRoot: boolean): Machine {
  const sources = new Map<string, ReturnType<Machine["readSource"]>>()
  const sysctls = new Map<string, Map<string, string>>()
  const mayAskEngines = isRoot && !isUserLab()
  const images = new Map<string, boolean>()
  const labPath = hostSearchPath(process.env.PATH, !isRoot || isUserLab())
  return {
    readSource: (path) =>
      sources.getOrInsertComputed(path, () => readSource(resolve(folder, path.replace(/^~(?=\/|$)/, homedir)))),
    isOnlyBeside: (path) => existsSync(resolve(folder, path)) && !existsSync(resolve("/", path)),
    whyNotCoverable,
    hasProgram: (program, path = labPath) =>
      tryOr(false, () => {
        checkProgram(program.includes("/") ? resolve("/", program) : program, path)
        return true
      }),
    trySysctls: (all) => sysctls.getOrInsertComputed(JSON.stringify(all), () => trySysctls(all, isRoot)),
    whyNoEngine: () => (isUserLab() ? null : whyNoEngine(isRoot)),
    hasImage: (image) => !mayAskEngines || images.getOrInsertComputed(image, () => engineWith(image) !== null),
  }
}

function whyNotCoverable(target: string, isDirectory: boolean): string | null {
  const existing = nearestExisting(target)
  const isFile = !statSync(existing).isDirectory()
  if (existing !== target) return isFile ? `${existing} is a file on this machine: choose another path` : null
  if (isFile && isDirectory)
    return `${target} is a file on this machine: give it a file as its source, or name another path`
  if (!isFile && !isDirectory)
    return `${target} is a directory on this machine: end the path with /, or with a file's name`
  return null
}

function trySysctls(sysctls: Readonly<Record<string, string>>, isRoot: boolean): Map<string, string> {
  const tryAll = (mayWrite: boolean) =>
    new Map(
      Object.entries(sysctls).flatMap(([key, value]) => {
        const why = whyRefused(key, value, mayWrite)
        return why === null ? [] : [[key, why] as const]
      }),
    )
  // Without a scratch namespace the keys are only looked up: root in a container may be unable to create one.
  const tryInScratch = () => {
    // Entering the own namespace fails wherever the return from a scratch namespace would.
    enterNetwork(OWN_NETWORK)
    return withNewNamespace(() => tryAll(true))
  }
  return (isRoot ? tryOr(null, tryInScratch) : null) ?? tryAll(false)
}

function whyRefused(key: string, value: string, mayWrite: boolean): string | null {
  // Keys of `ethN` are tested on `lo`, the only interface that exists here, which has the same keys.
  const path = sysctlPath(key.replace(/^(net\.\w+\.(?:conf|neigh))\.eth\d+\./, "$1.lo."))
  if (KEYS_OF_MODULES.test(key) && !existsSync(dirname(path))) return null
  const stats = statSync(path, { throwIfNoEntry: false })
  if (!stats?.isFile()) return `no such key in a workload${suggestion(key, path)}`
  if (!(stats.mode & constants.S_IWUSR)) return READ_ONLY
  // Netfilter and bridge keys are not written, because some of them are shared with the machine.
  if (!mayWrite || KEYS_OF_MODULES.test(key)) return null
  try {
    writeFileSync(path, value.trim())
    return null
  } catch (error) {
    return isErrno(error, "EACCES", "EPERM") ? READ_ONLY : `the kernel refuses the value ${value}`
  }
}

/** Returns a hint that corrects the first component of the sysctl key that does not exist. */
function suggestion(key: string, path: string): string {
  const directory = nearestExisting(path)
  const parts = key.split(".")
  const at = directory.split("/").length - "/proc/sys".split("/").length
  const module = at === 1 ? MODULES[parts[at]!] : undefined
  if (module) return `: run \`modprobe ${module}\` on this machine`
  const known = tryOr([], () => readdirSync(directory))
  const meant = nearest(parts[at] ?? "", known)
  return meant ? `: did you mean ${parts.with(at, meant).join(".")}?` : ": `sysctl net` lists the keys"
}
