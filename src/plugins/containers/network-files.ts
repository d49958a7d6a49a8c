/**
 * Runtimes read their networks from files of each host. Where a runtime's link to ovl exists, there is a file for each of the
 * cluster's networks.
 */
import { existsSync, lstatSync, mkdirSync, readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { Timer } from "../../base/clock.ts"
import type { Component } from "../../agent/components.ts"
import { readTextIfExists, removal, replacement } from "../../linux/files/atomic-files.ts"
import type { Events, LocalNode } from "../../agent/node-api.ts"
import { messageOf } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { DEFAULT_SOCKET } from "./plugin-program.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { problemOfTenant, qualifiedName } from "../../model/tenants/tenant.ts"
import type { Problem } from "../../model/problem.ts"

const FILE_MODE = 0o644

export type DescribedNetwork = Pick<
  NetworkRecord,
  "id" | "name" | "tenant" | "subnets" | "internal" | "labels" | "created"
>

export interface DirectoryState {
  networks: readonly DescribedNetwork[]
  /** This node's endpoints. The list is empty if they are not known. */
  endpoints: readonly EndpointRecord[]
  /** The texts of the files, by name. */
  present: ReadonlyMap<string, string>
  /** The path of the daemon's API socket, or undefined for the default path. */
  socket: string | undefined
}

export interface NetworkFiles {
  runtime: "cni" | "podman"
  /** The path at which the runtime looks for ovl. It exists if the user has installed the integration. */
  link: string
  directory: string
  nameOf: (network: string) => string
  /**
   * Returns the text of a network's file. `socket` is omitted for the default path. `present` is the file's current
   * text.
   */
  textOf: (network: DescribedNetwork, socket?: string, present?: string) => string
  /** Returns the texts of any files besides the networks' own, by file name. */
  furtherFiles?: (state: DirectoryState) => Map<string, string>
  /** Warnings for what the runtime has written into a network's file without effect. */
  problemsOf?: (network: DescribedNetwork, text: string) => Problem[]
  /** True for files that ovl, or the runtime for ovl's driver, has written. Others are never changed. */
  isOurs: (name: string, text: string) => boolean
}

export interface ChangedFile {
  path: string
  action: "added" | "replaced" | "removed" | "kept"
  /** Why the file was kept unchanged, or null for the other actions. */
  why: string | null
}

export interface SyncOptions {
  /** Path of the daemon's API socket. */
  socket: string
  /** A directory that is prepended to all paths. It is empty for this host's own files. */
  root?: string
  dryRun?: boolean
  /** This node's endpoints. */
  endpoints?: readonly EndpointRecord[]
  /** File contents that the user has chosen, by file name. The other files are derived from them. */
  given?: ReadonlyMap<string, string>
}

export function isInstalled({ link }: NetworkFiles, root = ""): boolean {
  return lstatSync(join(root, link), { throwIfNoEntry: false }) !== undefined
}

/**
 * Writes and removes files until there is one for each network, and returns the changes. If `networks` is null, it
 * writes only the files in `given`. Throws the system's errors.
 */
export function syncNetworkFiles(
  files: NetworkFiles,
  networks: Iterable<DescribedNetwork> | null,
  { socket, root = "", dryRun = false, endpoints = [], given = new Map() }: SyncOptions,
): ChangedFile[] {
  const present = textsIn(join(root, files.directory))
  const texts = new Map([...present, ...given])
  const other = socket === DEFAULT_SOCKET ? undefined : socket
  const wanted = networks
    ? wantedFiles(files, { networks: [...networks], endpoints, present: texts, socket: other })
    : texts
  return changeFiles(files, present, wanted, { root, dryRun })
}

/** Removes all that ovl has written. Throws the system's errors. */
export function removeNetworkFiles(files: NetworkFiles, place: { root: string; dryRun: boolean }): ChangedFile[] {
  return changeFiles(files, textsIn(join(place.root, files.directory)), new Map(), place)
}

function wantedFiles(files: NetworkFiles, state: DirectoryState): Map<string, string> {
  const wanted = new Map(files.furtherFiles?.(state))
  for (const network of state.networks) {
    const name = files.nameOf(qualifiedName(network))
    wanted.set(name, files.textOf(network, state.socket, state.present.get(name)))
  }
  return wanted
}

function changeFiles(
  files: NetworkFiles,
  present: ReadonlyMap<string, string>,
  wanted: ReadonlyMap<string, string>,
  { root, dryRun }: { root: string; dryRun: boolean },
): ChangedFile[] {
  const changes: ChangedFile[] = []
  // Runtimes read the directory after each change: the file that they take first is written first, and removed last.
  for (const name of new Set([...[...wanted.keys()].sort(), ...[...present.keys()].sort().reverse()])) {
    const action = actionFor(files, name, { present: present.get(name), wanted: wanted.get(name) })
    if (action === null) continue
    const path = join(files.directory, name)
    changes.push({ path, action, why: action === "kept" ? "not written by ovl" : null })
    if (dryRun || action === "kept") continue
    const file = join(root, path)
    const write = action === "removed" ? removal(file) : replacement(file, wanted.get(name)!, FILE_MODE)
    dataDisk.write({ ...write, isOptional: true })
  }
  return changes
}

/** Returns warnings for settings without effect in the networks' files. Throws the system's errors. */
export function fileProblems(files: NetworkFiles, networks: Iterable<DescribedNetwork>, root = ""): Problem[] {
  const { problemsOf } = files
  if (!problemsOf) return []
  return [...networks].flatMap((network) => {
    const path = join(root, files.directory, files.nameOf(qualifiedName(network)))
    return problemsOf(network, readTextIfExists(path) ?? "").map((each) => problemOfTenant(each, network.tenant))
  })
}

/** Returns what to do with a file, or null if nothing is to be done. */
function actionFor(
  files: NetworkFiles,
  name: string,
  { present, wanted }: { present: string | undefined; wanted: string | undefined },
): ChangedFile["action"] | null {
  if (present === wanted) return null
  if (present === undefined) return "added"
  const isOurs = files.isOurs(name, present)
  if (wanted === undefined) return isOurs ? "removed" : null
  return isOurs ? "replaced" : "kept"
}

function textsIn(directory: string): Map<string, string> {
  const entries = nullOnErrno(["ENOENT"], () => readdirSync(directory, { withFileTypes: true })) ?? []
  const names = entries.flatMap((entry) => (entry.isFile() ? entry.name : []))
  return new Map(names.map((name) => [name, readFileSync(join(directory, name), "utf8")]))
}

/**
 * The time between periodic comparisons of the runtimes' network files with the cluster's networks. They notice a newly
 * installed integration, and files that others have changed.
 */
const COMPARE_INTERVAL_MS = 10_000
const COMPARED_EVENTS: readonly string[] = ["network_created", "network_removed"]

export interface NetworkFilesSyncOptions {
  node: Pick<LocalNode, "id" | "clusterState">
  events: Events
  /** Resolves when the cluster state has caught up with the cluster. */
  synced: Promise<void>
  integrations: readonly NetworkFiles[]
  /** Path of the daemon's API socket. */
  socket: string
  log: Log
}

/** Keeps the files of installed integrations in step with the cluster's networks. */
export function startNetworkFilesSync(options: NetworkFilesSyncOptions): Component {
  const { node, synced, integrations, socket, log } = options
  let closed = false
  /** The last logged failure by runtime or file path, so that a lasting failure is logged once. */
  const failures = new Map<string, string>()
  let problems: Problem[] = []
  const compare = () => {
    // Leave the network files alone until the cluster state is loaded, or all of them would be removed.
    if (closed || node.clusterState.revision === 0) return
    problems = []
    for (const files of integrations.filter((each) => isInstalled(each))) {
      try {
        // On a frozen file system, mkdir(2) blocks even if the directory exists.
        if (!existsSync(files.directory)) mkdirSync(files.directory, { recursive: true })
        const endpoints = node.clusterState.endpointsOfNode(node.id)
        const changes = syncNetworkFiles(files, node.clusterState.networks.values(), { socket, endpoints })
        for (const { path, action, why } of changes)
          if (action !== "kept") log.info("network file changed", { path, action })
          else if (failures.get(path) !== why) {
            failures.set(path, why!)
            log.warn("a network has another program's file", { path })
          }
        problems.push(...fileProblems(files, node.clusterState.networks.values()))
        failures.delete(files.runtime)
      } catch (error) {
        const why = messageOf(error)
        if (failures.get(files.runtime) !== why) log.warn("cannot write network files", { runtime: files.runtime, why })
        failures.set(files.runtime, why)
      }
    }
  }
  void synced.then(compare)
  const unsubscribe = options.events.subscribe((event) => {
    if (COMPARED_EVENTS.includes(event.type)) compare()
  })
  const timer = new Timer(systemClock, () => synced.then(compare))
  timer.repeat(COMPARE_INTERVAL_MS)
  return {
    // A snapshot of the cluster state emits no events, so the update of the network files is triggered here.
    applyBatch({ snapshot }) {
      if (snapshot) void synced.then(compare)
    },
    problems: () => problems,
    close: () => {
      closed = true
      timer.close()
      unsubscribe()
    },
  }
}
