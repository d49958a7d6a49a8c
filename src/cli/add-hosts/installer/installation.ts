/** Finds what a host has of ovl: the program, the service's settings, and a node. */
import { existsSync, realpathSync } from "node:fs"
import { dirname } from "node:path"
import { defaultNodeName } from "../../../agent/host/host-facts.ts"
import { loadIdentity } from "../../../agent/host/identity.ts"
import { recordedDataDir, runningDaemon } from "../../../agent/host/run-dir.ts"
import { recordedCluster } from "../../../agent/host/service-cluster.ts"
import { tryOr } from "../../../base/errors.ts"
import { type Installed, programPath } from "../../install/install.ts"
import { isPackageInstalled, isProgramPath, PACKAGED_PROGRAM } from "../../install/installed-files.ts"
import { readManifest } from "../../install/manifest.ts"
import { PASSED_OPTIONS } from "../../install/unit-arguments.ts"
import type { Inspection } from "../protocol.ts"
import { OWN_PROGRAM, ovlJson } from "./programs.ts"
import type { Finding } from "../health.ts"

type InstallResult = Pick<Installed, "files" | "service"> & { remarks?: string[]; warnings?: Finding[] }

export interface Installation {
  /** The installed program, or the path at which it would be installed. */
  program: string
  isPackaged: boolean
  hasService: boolean
  /** The daemon's options in the unit, by name. A host that has left its cluster keeps them. */
  unitOptions: Map<string, string>
  /** Returns the daemon's value of an option: that of the unit, of the configuration file, or the default. */
  setting(name: string): string | null
  dataDir: string
  runDir: string
  /** The remarks of the last `runInstall`. */
  remarks: string[]
}

export function readInstallation(): Installation {
  const manifest = readManifest("")
  const unitOptions = new Map<string, string>()
  for (const word of manifest?.start ?? []) {
    const [, name = "", value = ""] = /^--([^=]+)=(.*)$/s.exec(word) ?? []
    if (name in PASSED_OPTIONS) unitOptions.set(name, value)
  }
  const show = ["config", "show", "--all", ...optionWords(unitOptions, ["config"])]
  const configured = ovlJson<{ key: string; value: string | null }[]>(OWN_PROGRAM, show)
  const setting = (name: string) => unitOptions.get(name) ?? configured.find(({ key }) => key === name)?.value ?? null
  const recorded = (manifest?.files ?? []).map(({ path }) => path).filter(isProgramPath)
  const copy = recorded.findLast((path) => existsSync(path)) ?? programPath(setting("install.prefix")!)
  const hasPackage = isPackageInstalled("")
  const program = hasPackage ? PACKAGED_PROGRAM : tryOr(copy, () => realpathSync(copy))
  const runDir = setting("run-dir")!
  return {
    program,
    isPackaged: hasPackage || program.includes("/node_modules/"),
    hasService: manifest !== null,
    unitOptions,
    setting,
    dataDir: dataDirOfDaemon(runDir) ?? setting("data-dir")!,
    runDir,
    remarks: [],
  }
}

/** A daemon that was started by hand may have a data directory that no file in /etc names. */
function dataDirOfDaemon(runDir: string): string | null {
  const recorded = runningDaemon(runDir) === null ? null : recordedDataDir(runDir)
  return recorded === null || recorded === "damaged" ? null : recorded.path
}

/** Formats those of the options that `names` lists as arguments. */
export function optionWords(options: ReadonlyMap<string, string>, names = [...options.keys()]): string[] {
  return names.filter((name) => options.has(name)).map((name) => `--${name}=${options.get(name)}`)
}

/** Runs `ovl install`: that of the package if there is one, so that the service keeps following the package. */
export function runInstall(installation: Installation, args: readonly string[], input?: string) {
  const { program, isPackaged } = installation
  const prefix = !isPackaged && isProgramPath(program) ? [`--prefix=${dirname(dirname(program))}`] : []
  const result = ovlJson<InstallResult>(isPackaged ? program : OWN_PROGRAM, ["install", ...args, ...prefix], input)
  installation.remarks = result.remarks ?? []
  return result
}

export function inspect({ program, isPackaged, hasService, setting, dataDir, runDir }: Installation): Inspection {
  const identity = loadIdentity(dataDir)
  return {
    name: identity?.name ?? setting("name") ?? defaultNodeName(),
    nodeId: identity?.nodeId ?? null,
    clusterId: identity?.clusterId ?? recordedCluster(dataDir),
    version: tryOr(null, () => ovlJson<{ version?: string }>(program, ["version"]).version ?? null),
    isPackaged,
    hasService,
    isRunning: runningDaemon(runDir) !== null,
  }
}
