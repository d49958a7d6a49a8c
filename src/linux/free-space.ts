/** The size of a file system, and the space that this process can still fill there. */
import { type StatsFs, statfsSync } from "node:fs"

/** EXT4_SUPER_MAGIC of statfs(2), which ext2 and ext3 share. */
const EXT4 = 0xef53
/** ext4 keeps a fiftieth of its blocks, at most 4,096, even from root (`ext4_set_resv_clusters` in fs/ext4/super.c). */
const EXT4_OWN_SHARE = 1 / 50
const EXT4_OWN_BLOCKS_MAX = 4_096

export interface FreeSpace {
  /** 0 for a file system without a limit, such as ramfs. */
  diskBytes: number
  freeBytes: number
}

export function freeSpaceOf(path: string): FreeSpace {
  return freeSpaceIn(statfsSync(path), process.geteuid?.() === 0)
}

/** On ext4, `bavail` leaves out the blocks that are reserved for root, by default a twentieth of the disk. */
export function freeSpaceIn(
  { type, blocks, bfree, bavail, bsize }: Pick<StatsFs, "type" | "blocks" | "bfree" | "bavail" | "bsize">,
  isRoot: boolean,
): FreeSpace {
  const forRoot = bfree - Math.min(Math.floor(blocks * EXT4_OWN_SHARE), EXT4_OWN_BLOCKS_MAX)
  const free = isRoot && type === EXT4 ? Math.max(bavail, forRoot) : bavail
  return { diskBytes: blocks * bsize, freeBytes: free * bsize }
}
