/**
 * Mounts a workload's own files over those in /etc that decide how names resolve, and hides nscd. When the host replaces
 * such a file by a rename, the kernel removes the mounts over it in all other mount namespaces (`detach_mounts`,
 * fs/namespace.c), and the workload would see the host's file. NetworkManager, dhclient and resolvconf do this, so lost
 * mounts are restored: by the daemon in running workloads, and by each `ovl exec`.
 */
import { constants, existsSync, fstatSync, lstatSync, statSync } from "node:fs"
import { dirname, join } from "node:path"
import { nullOnErrno } from "../../linux/errno.ts"
import { close, O_CLOEXEC, O_PATH, open } from "../../linux/libc.ts"
import { MNT_DETACH, mountTmpfs, moveMount, openTree, umount2 } from "../../linux/files/mounts.ts"
import type { EnterSpec } from "../../model/workloads/workload.ts"

export type EtcSources = Pick<EnterSpec, "hosts" | "hostnameFile" | "resolvConf">

export const NSSWITCH_CONF = "/etc/nsswitch.conf"
/** The C library asks the socket in this directory before it reads nsswitch.conf, and would get the host's names. */
export const NSCD_DIRECTORY = "/run/nscd"
/** The host's files and directories that are covered in a workload. */
export const COVERED_PATHS = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf", NSSWITCH_CONF, NSCD_DIRECTORY] as const
/** The empty file system that hides a directory. */
export const EMPTY_COVER = { sizeBytes: 65_536, mode: 0o555 }

/** Returns the path of a workload's nsswitch.conf. An `EnterSpec` does not name it, since earlier versions' lack it. */
export function nsswitchConfOf({ resolvConf }: EtcSources): string {
  return join(dirname(resolvConf), "nsswitch.conf")
}

/** A workload's file as a detached mount, which can be attached in another mount namespace. */
export interface EtcMount {
  tree: number
  target: string
}

/**
 * Opens a workload's own files for /etc as detached mounts, and leaves out those that do not exist. Call in the host's
 * mount namespace: the files are hidden in the workload's.
 */
export function openEtcMounts(sources: EtcSources): EtcMount[] {
  const [hostsTarget, hostnameTarget, resolvConfTarget] = COVERED_PATHS
  const pairs = [
    [sources.hosts, hostsTarget],
    [sources.hostnameFile, hostnameTarget],
    [sources.resolvConf, resolvConfTarget],
    [nsswitchConfOf(sources), NSSWITCH_CONF],
  ] as const
  return pairs.flatMap(([source, target]) => (existsSync(source) ? [{ tree: openTree(source), target }] : []))
}

/**
 * Attaches the mounts over files in /etc that are missing, closes all of them, and hides nscd. Call in the workload's
 * mount namespace.
 */
export function attachEtcMounts(mounts: readonly EtcMount[]): void {
  for (const { tree, target } of mounts) {
    try {
      if (!isSameFile(tree, target)) mountOver(tree, target)
    } finally {
      close(tree)
    }
  }
  hideNscd()
}

function hideNscd(): void {
  const seen = statSync(NSCD_DIRECTORY, { throwIfNoEntry: false })
  if (!seen?.isDirectory()) return
  const isHidden = seen.dev !== statSync(dirname(NSCD_DIRECTORY)).dev && (seen.mode & 0o777) === EMPTY_COVER.mode
  // The directory is gone again if nscd has just stopped.
  if (!isHidden) nullOnErrno(["ENOENT"], () => mountTmpfs(NSCD_DIRECTORY, EMPTY_COVER))
}

function isSameFile(tree: number, target: string): boolean {
  const own = fstatSync(tree)
  const seen = statSync(target, { throwIfNoEntry: false })
  return seen !== undefined && own.dev === seen.dev && own.ino === seen.ino
}

/**
 * Follows symbolic links to the file that is read. A dangling link, like systemd-resolved's where /run is a different
 * mount, is covered itself. A file that the host does not have needs no cover.
 */
function mountOver(tree: number, target: string): void {
  // Nothing can be mounted over a mount whose source was deleted from the run directory.
  if (statSync(target, { throwIfNoEntry: false })?.nlink === 0) umount2(target, MNT_DETACH)
  const exists = existsSync(target)
  if (!exists && !lstatSync(target, { throwIfNoEntry: false })?.isSymbolicLink()) return
  const at = open(target, O_PATH | O_CLOEXEC | (exists ? 0 : constants.O_NOFOLLOW))
  try {
    moveMount(tree, at)
  } finally {
    close(at)
  }
}
