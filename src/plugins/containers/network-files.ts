/**
 * Runtimes read their networks from files of each host. Where a runtime's link to ovl exists, there is a file for each of the
 * cluster's networks.
 */
import { lstatSync, readdirSync, readFileSync, rmSync } from "node:fs"
import { join } from "node:path"
import { writeFileAtomic } from "../../agent/host/atomic-files.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { DEFAULT_SOCKET } from "./plugin-program.ts"

const FILE_MODE = 0o644

export type DescribedNetwork = Pick<NetworkRecord, "id" | "name" | "subnets" | "internal" | "labels" | "created">

export interface NetworkFiles {
  runtime: "cni" | "podman"
  /** The path at which the runtime looks for ovl. It exists if the user has installed the integration. */
  link: string
  directory: string
  nameOf: (network: string) => string
  /** `socket` is omitted if it is the default one. */
  textOf: (network: DescribedNetwork, socket?: string) => string
  /** True for files that ovl, or the runtime for ovl's driver, has written. Others are never changed. */
  isOurs: (name: string, text: string) => boolean
}

export interface ChangedFile {
  path: string
  action: "added" | "replaced" | "removed" | "kept"
  /** Why it was kept. */
  why: string | null
}

export interface SyncOptions {
  /** Path of the daemon's API socket. */
  socket: string
  /** Prepended to all paths; empty for this host. */
  root?: string
  dryRun?: boolean
}

export function isInstalled({ link }: NetworkFiles, root = ""): boolean {
  return lstatSync(join(root, link), { throwIfNoEntry: false }) !== undefined
}

/** Writes and removes files until there is one for each network. Returns what has changed. Throws the system's errors. */
export function syncNetworkFiles(
  files: NetworkFiles,
  networks: Iterable<DescribedNetwork>,
  { socket, root = "", dryRun = false }: SyncOptions,
): ChangedFile[] {
  const directory = join(root, files.directory)
  const other = socket === DEFAULT_SOCKET ? undefined : socket
  const wanted = new Map([...networks].map((network) => [files.nameOf(network.name), files.textOf(network, other)]))
  const present = new Map(namesIn(directory).map((name) => [name, readFileSync(join(directory, name), "utf8")]))
  const changes: ChangedFile[] = []
  for (const name of new Set([...present.keys(), ...wanted.keys()])) {
    const action = actionFor(files, name, { present: present.get(name), wanted: wanted.get(name) })
    if (action === null) continue
    const why = action === "kept" ? "not written by ovl" : null
    changes.push({ path: join(files.directory, name), action, why })
    if (dryRun || action === "kept") continue
    if (action === "removed") rmSync(join(directory, name), { force: true })
    else writeFileAtomic(join(directory, name), wanted.get(name)!, FILE_MODE)
  }
  return changes
}

/** Null: nothing to do. */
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

function namesIn(directory: string): string[] {
  try {
    return readdirSync(directory, { withFileTypes: true }).flatMap((entry) => (entry.isFile() ? entry.name : []))
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return []
    throw error
  }
}
