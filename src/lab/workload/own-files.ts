/**
 * Mounts a workload's copies of `files` in its mount namespace, without creating anything in the machine's file
 * systems.
 */
import { chmodSync, chownSync, mkdirSync, realpathSync, rmSync, statSync } from "node:fs"
import { join, relative } from "node:path"
import { close, closeAfter, O_PATH, open } from "../../linux/libc.ts"
import {
  bindEntries,
  createMountPoint,
  MS_MOVE,
  mount,
  mountTmpfs,
  moveMount,
  nearestExisting,
  openTree,
  replaceRoot,
} from "../../linux/files/mounts.ts"
import type { LabWorkloadFile } from "../topology.ts"
import type { WorkloadDir } from "./workload-dir.ts"
import { mappedOwner } from "../../linux/host/user-namespace.ts"

/** A file system that belongs to the lab's host and not to the machine, so mount points can be created in it. */
const HOST_RUN = "/run"
const STAGING = "/run/ovl-lab-staging"

/** Mounts the workload's copies of `files`. Call it in the workload's own mount namespace. */
export function mountOwnFiles(dir: WorkloadDir, files: readonly LabWorkloadFile[]): void {
  // Only the outermost entries are mounted: an entry inside another was copied into that entry's directory.
  const outermost = files.filter(({ target }) => !files.some((other) => target.startsWith(`${other.target}/`)))
  // All copies are opened before the first mount, because a mount may cover them.
  const mounts = outermost.map(({ target }) => {
    return { target, tree: openTree(dir.copyOf(target)), isDirectory: statSync(dir.copyOf(target)).isDirectory() }
  })
  const ownDevices = new Set([statSync(HOST_RUN).dev])
  for (const { target, tree, isDirectory } of mounts) {
    const existing = nearestExisting(target)
    const parent = realpathSync(existing)
    const path = join(parent, relative(existing, target))
    if (existing !== target) {
      if (!ownDevices.has(statSync(parent).dev)) ownDevices.add(mirrorDirectory(parent))
      // A dangling symlink is removed first, or the mount point would be created in the machine's file systems.
      const first = join(parent, relative(existing, target).split("/")[0]!)
      rmSync(first, { force: true })
      createMountPoint(path, isDirectory)
    }
    closeAfter(open(path, O_PATH), (at) => moveMount(tree, at))
    close(tree)
  }
}

/** Covers the directory with a tmpfs that has a bind mount of each entry. Returns the device of the tmpfs. */
function mirrorDirectory(directory: string): number {
  const covered = statSync(directory)
  const { uid, gid } = mappedOwner(covered)
  mkdirSync(STAGING, { recursive: true })
  mountTmpfs(STAGING)
  chmodSync(STAGING, covered.mode)
  chownSync(STAGING, uid, gid)
  bindEntries(directory, STAGING)
  if (directory === "/") replaceRoot(STAGING)
  else mount(STAGING, directory, "none", MS_MOVE)
  return statSync(directory).dev
}
