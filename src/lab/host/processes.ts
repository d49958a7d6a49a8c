/** Processes of a lab, identified by their namespaces. No other process is signalled. */
import { statSync } from "node:fs"
import { OvlError, tryOr } from "../../base/errors.ts"
import { POLL_MS, STOP_TIMEOUT_MS } from "../limits.ts"
import { kill, SIGKILL } from "../../linux/process/process.ts"
import { isMountPoint } from "../../linux/files/mounts.ts"
import { networkNamespacesInside } from "./namespaces.ts"
import type { LabPaths, NamespaceKind } from "../paths.ts"
import { listPids } from "../../linux/process/descriptors.ts"

/**
 * A process belongs to a host if any of these namespaces matches: a workload has its own network namespace, and a
 * process of `ip netns exec` its own mount namespace.
 */
const KINDS: readonly NamespaceKind[] = ["net", "mnt", "uts"]

type Inodes = Record<NamespaceKind, Set<number>>

/** The processes in a host's own network namespace. */
export function processesOnHost(paths: LabPaths, host: string): number[] {
  const inodes = noInodes()
  addPin(inodes, paths, host, "net")
  return processesIn(inodes)
}

/** Kills all processes of these hosts and waits for their end. Errors: lab_processes_left. */
export async function killProcesses(paths: LabPaths, hosts: string[]): Promise<void> {
  const inodes = noInodes()
  for (const host of hosts) {
    for (const kind of KINDS) addPin(inodes, paths, host, kind)
    for (const inode of networkNamespacesInside(paths, host)) inodes.net.add(inode)
  }
  const until = performance.now() + STOP_TIMEOUT_MS
  for (;;) {
    const left = processesIn(inodes)
    if (left.length === 0) return
    if (performance.now() > until)
      throw new OvlError("lab_processes_left", `lab ${paths.lab}: processes did not exit: pid ${left.join(", ")}`)
    for (const pid of left) kill(pid, SIGKILL)
    await Bun.sleep(POLL_MS)
  }
}

function noInodes(): Inodes {
  return { net: new Set(), mnt: new Set(), uts: new Set() }
}

function addPin(inodes: Inodes, paths: LabPaths, host: string, kind: NamespaceKind): void {
  const path = paths.namespaceFile(host, kind)
  // Only a mounted file is a namespace: an interrupted creation leaves an empty file without a mount.
  if (isMountPoint(path)) inodes[kind].add(statSync(path).ino)
}

function processesIn(inodes: Inodes): number[] {
  return listPids().filter(
    (pid) => pid !== process.pid && KINDS.some((kind) => inodes[kind].has(namespaceInode(pid, kind))),
  )
}

/** Returns the inode of a process's namespace, or 0 if the process has exited. */
function namespaceInode(pid: number, kind: NamespaceKind): number {
  return tryOr(0, () => statSync(`/proc/${pid}/ns/${kind}`).ino)
}
