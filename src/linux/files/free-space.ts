/** The size of a file system, and the space that this process can still fill there. */
import { type StatsFs, statfsSync } from "node:fs"

/** EXT4_SUPER_MAGIC of statfs(2), which ext2 and ext3 share. */
const EXT4 = 0xef53
/** ext4 keeps a fiftieth of its blocks, at most 4,096, even from root (`ext4_set_resv_clusters` in fs/ext4/super.c). */
const EXT4_OWN_SHARE = 1 / 50
const EXT4_OWN_BLOCKS_MAX = 4_096

export interface FreeSpace {
  /** The size of the file system; 0 if it has no limit, like ramfs. */
  diskBytes: number
  freeBytes: number
}

export function freeSpaceOf(path: string): FreeSpace {
  return freeSpaceIn(statfsSync(path), process.geteuid?.() === 0)
}

/**
 * Computes the free space from the result of statfs(2). Root on ext4 can also fill the reserved blocks, by default a
 * twentieth of the disk, which `bavail` leaves out.
 */
export function freeSpaceIn(
  { type, blocks, bfree, bavail, bsize }: Pick<StatsFs, "type" | "blocks" | "bfree" | "bavail" | "bsize">,
  isRoot: boolean,
): FreeSpace {
  const forRoot = bfree - Math.min(Math.floor(blocks * EXT4_OWN_SHARE), EXT4_OWN_BLOCKS_MAX)
  const free = isRoot && type === EXT4 ? Math.max(bavail, forRoot) : bavail
  return { diskBytes: blocks * bsize, freeBytes: free * bsize }
}
