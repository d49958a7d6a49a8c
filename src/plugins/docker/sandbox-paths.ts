/**
 * Finds the network namespace behind Docker's `SandboxKey`. If dockerd has a mount namespace of its own, that path is a
 * plain file on the host. ovl then uses a symbolic link that leads through /proc into the engine's mounts. The link
 * keeps its path when its process changes, outlasts the daemon, and does not keep a namespace alive.
 */
import { existsSync, lstatSync, mkdirSync, readdirSync, rmSync } from "node:fs"
import { basename, dirname, join } from "node:path"
import { writeLinkAtomic } from "../../linux/files/atomic-files.ts"
import { tryOr } from "../../base/errors.ts"
import { isNamespace, listNamespaces, sameNamespace } from "../../linux/namespaces.ts"
import { parentOf } from "../../linux/process/process.ts"
import { dockerEngines, pathInRootOf } from "../../linux/process/process-root.ts"
import { UnreachableNamespaces } from "../containers/unreachable-namespaces.ts"
import type { DockerContainer } from "./docker-api.ts"
import type { EngineProcess } from "./engine-process.ts"

/** This is not in the run directory, because containers outlast `ovl down`. */
const LINK_DIRECTORY = "/run/docker/ovl-netns"

export class SandboxPaths {
  readonly unreachable = new UnreachableNamespaces("docker_netns_unreachable")

  constructor(private readonly engine: EngineProcess) {}

  /**
   * Returns the path of a joining container's namespace. Before version 28, Docker creates the namespace after Join.
   * Errors: docker_netns_unreachable, unless the container's egress is open and the namespace may yet appear.
   */
  joining(key: string, hasClosedEgress: boolean): string {
    const known = sandboxPath(key)
    const path = isNamespace(known) ? known : this.#throughEngine(key)
    if (isNamespace(path) || this.#willAppear(path)) this.unreachable.clear("Docker")
    else if (hasClosedEgress || existsSync(path)) throw this.unreachable.report("Docker", key)
    return path
  }

  /**
   * Returns the path of a running container's namespace. A link is moved to the container's parent, its shim,
   * which outlasts a restart of dockerd.
   */
  running({ State, NetworkSettings: { SandboxKey: key } }: DockerContainer): string {
    if (sandboxPath(key) === key && isNamespace(key)) return key
    const leadsThere = (target: string) => tryOr(false, () => sameNamespace(target, `/proc/${State.Pid}/ns/net`))
    const through = (pids: number[]) => pids.map((pid) => pathInRootOf(pid, key)).find(leadsThere)
    const shim = parentOf(State.Pid)
    const target = through(shim ? [shim] : []) ?? (isNamespace(linkOf(key)) ? undefined : through(dockerEngines()))
    if (target !== undefined) writeLink(key, target)
    return sandboxPath(key)
  }

  #throughEngine(key: string): string {
    const target = this.engine.pathOf(key)
    return target === key ? key : writeLink(key, target)
  }

  /** Without the engine's process, another namespace in the same directory shows that its mounts reach the host. */
  #willAppear(path: string): boolean {
    if (existsSync(path)) return false
    return this.engine.find() !== null || listNamespaces(dirname(path)).some(({ id }) => id !== null)
  }
}

/** Returns the path that ovl uses for a `SandboxKey`. Both have the same base name. */
export function sandboxPath(key: string): string {
  return key !== "" && lstatSync(linkOf(key), { throwIfNoEntry: false }) ? linkOf(key) : key
}

/** Removes the links of ended containers, except those in `joined`, whose namespace may not exist yet. */
export function removeEndedLinks(joined: ReadonlySet<string | null>): void {
  for (const link of tryOr([], () => readdirSync(LINK_DIRECTORY)).map(linkOf))
    if (!joined.has(link) && !existsSync(link)) rmSync(link, { force: true })
}

export function removeAllLinks(): void {
  rmSync(LINK_DIRECTORY, { recursive: true, force: true })
}

function linkOf(key: string): string {
  return join(LINK_DIRECTORY, basename(key))
}

function writeLink(key: string, target: string): string {
  mkdirSync(LINK_DIRECTORY, { recursive: true, mode: 0o700 })
  writeLinkAtomic(linkOf(key), target)
  return linkOf(key)
}
