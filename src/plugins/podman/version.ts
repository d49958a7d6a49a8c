/** Detects the installed Podman's version and network backend. */
import { readdirSync } from "node:fs"
import { readTextIfExists } from "../../linux/files/atomic-files.ts"
import { tryOr } from "../../base/errors.ts"
import { isReleaseAtLeast } from "../../base/version.ts"

/** The first Podman whose netavark has plugins. */
const FIRST_WITH_PLUGINS = "4.5"
const VERSION_TIMEOUT_MS = 5_000
/** Podman's configuration files, of which the later override the earlier (containers.conf(5)). */
const CONFIG_FILES = ["/usr/share/containers/containers.conf", "/etc/containers/containers.conf"]
const CONFIG_DIRECTORY = "/etc/containers/containers.conf.d"

/** Returns Podman's version, such as `4.3.1`, or null if Podman is not installed. */
export function podmanVersion(): string | null {
  const program = Bun.which("podman")
  if (program === null) return null
  const { stdout } = Bun.spawnSync([program, "--version"], { stderr: "ignore", timeout: VERSION_TIMEOUT_MS })
  return /\d+\.\d+[^\s]*/.exec(stdout.toString())?.[0] ?? null
}

/** True if Podman is too old for plugins of netavark, or is set to use CNI. */
export function needsCni(version: string): boolean {
  return !isReleaseAtLeast(version, FIRST_WITH_PLUGINS) || networkBackend() === "cni"
}

/** The value of `network_backend`; null if no file sets it. */
export function networkBackend(): string | null {
  const texts = [...CONFIG_FILES, ...configFragments()].map((path) => readTextIfExists(path) ?? "")
  return texts.map(backendIn).findLast((each) => each !== null) ?? null
}

function backendIn(text: string): string | null {
  return /^[ \t]*network_backend[ \t]*=[ \t]*["']([^"']*)["']/m.exec(text)?.[1] ?? null
}

function configFragments(): string[] {
  return tryOr([], () => readdirSync(CONFIG_DIRECTORY))
    .filter((name) => name.endsWith(".conf"))
    .sort()
    .map((name) => `${CONFIG_DIRECTORY}/${name}`)
}
