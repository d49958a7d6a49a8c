/**
 * Keeps disk space for the store. LMDB copies pages when it writes, so it needs space even to delete.
 *
 * The reserve is allocated after the end of the data file, and disk-room.ts says which commands may use it. A commit
 * can find no space nevertheless, as on a copy-on-write file system. Then the file `reserve` is emptied, and only
 * deletions are accepted until there is space again.
 */
import { statSync, truncateSync, unlinkSync } from "node:fs"
import { join } from "node:path"
import { isDiskFull, type OvlError, tryOr } from "../../base/errors.ts"
import { STORE_RESERVE_BYTES } from "../../base/limits.ts"
import type { Log } from "../../base/log.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import { isErrno } from "../../linux/errno.ts"
import { freeSpaceOf } from "../../linux/files/free-space.ts"
import { closeAfter, O_RDWR, open, preallocate } from "../../linux/libc.ts"
import type { DiskRoom } from "../../raft/messages.ts"
import { type DiskUse, marginOf, reserveOf, roomOf, UNLIMITED_ROOM } from "./disk-room.ts"
import { OtherFiles } from "./other-files.ts"
import { storeFull, writeZeros } from "./store-directory.ts"

/** A commit that fails with less free space than this failed for lack of space. */
const STORE_FREE_MIN_BYTES = 2_097_152

/**
 * Size of a test file that shows whether a commit failed for lack of space. Under a quota, the count of free blocks
 * does not show that.
 */
const PROBE_BYTES = 262_144

/** The most commits for which the file `reserve` stays empty while the disk has no other space. */
const RELEASED_COMMITS_MAX = 16

/** The space reserved after the end of the data file is allocated again when this share of it is used. */
const RESERVE_REFILL_SHARE = 1 / 8

/** The unit of `st_blocks` in stat(2). */
const STAT_BLOCK_BYTES = 512

export interface PageUse {
  /** The size of the data file up to its last page. */
  fileBytes: number
  /** The size of the data file's pages that no table uses. */
  unusedBytes: number
}

export class DiskSpace {
  readonly #directory: string
  readonly #dataFile: string
  readonly #reserve: string
  readonly #log: Log
  readonly #otherFiles: OtherFiles
  #full = false
  #hasCommittedSinceFailure = false
  /**
   * The number of commits for which the file `reserve` stays empty: from now on, and in `#nextReleasedCommits` after
   * the next commit that finds no space.
   */
  #releasedCommits = 0
  #nextReleasedCommits = 1
  /** Whether the file `reserve` has its whole size. */
  hasReserve = false

  constructor(directory: string, log: Log) {
    this.#directory = directory
    this.#dataFile = join(directory, "data.mdb")
    this.#reserve = join(directory, "reserve")
    this.#log = log
    this.#otherFiles = new OtherFiles(directory)
    if (!this.#fillReserve()) this.#setFull()
  }

  /** Returns `store_full` while the disk is full, after checking whether it still is. */
  fullDiskError(): OvlError | null {
    if (!this.#full) return null
    if (this.#hasRoomForReserve()) this.#checkRecovered()
    return this.#full ? storeFull(this.#directory) : null
  }

  /**
   * Refills the space reserved after the end of the data file, and returns the disk space left for keys and records.
   */
  measure(pages: PageUse): DiskRoom {
    // An error is ignored here: a directory that was moved away is reported elsewhere, as `store_replaced`.
    const use = tryOr(null, () => this.#withReserve(this.use(pages)))
    // File systems without a limit, such as ramfs, report no blocks at all.
    if (use === null || use.diskBytes === 0) return UNLIMITED_ROOM
    // The space that emptying the file `reserve` has freed does not count as free: it is for deletions.
    const freeBytes = Math.max(0, use.freeBytes - (this.hasReserve ? 0 : STORE_RESERVE_BYTES))
    const present = { ...use, freeBytes }
    this.#otherFiles.follow(present)
    const room = roomOf(present, this.#otherFiles.formerBytes)
    // The store can recover without more free blocks: deletions free pages in the data file, unseen by the file system.
    if (this.#hasCommittedSinceFailure && room.recordBytes >= reserveOf(use.diskBytes) / 4) this.#setAvailable()
    return this.fullDiskError() ? { ...room, keyBytes: 0, recordBytes: 0 } : room
  }

  use({ fileBytes, unusedBytes }: PageUse): DiskUse {
    const allocatedBytes = statSync(this.#dataFile).blocks * STAT_BLOCK_BYTES
    const tailBytes = Math.max(0, allocatedBytes - fileBytes)
    return { ...freeSpaceOf(this.#directory), fileBytes, reusableBytes: unusedBytes, tailBytes }
  }

  /** Gives the space after the end of the data file back to the file system, until the next measurement. */
  releaseTail(): void {
    truncateSync(this.#dataFile, statSync(this.#dataFile).size)
  }

  /**
   * Takes back the space that `releaseTail` gave away, unless another program has taken it. The argument is the use
   * before the release.
   */
  restoreTail({ fileBytes, tailBytes }: DiskUse): void {
    tryOr(undefined, () => closeAfter(open(this.#dataFile, O_RDWR), (fd) => preallocate(fd, fileBytes, tailBytes)))
  }

  #withReserve(use: DiskUse): DiskUse {
    const { diskBytes, freeBytes, fileBytes, tailBytes } = use
    const reserve = reserveOf(diskBytes)
    const added = Math.min(reserve - tailBytes, freeBytes - marginOf(diskBytes))
    if (added < reserve * RESERVE_REFILL_SHARE || !dataDisk.responds(this.#directory)) return use
    try {
      closeAfter(open(this.#dataFile, O_RDWR), (fd) => preallocate(fd, fileBytes, tailBytes + added))
      return { ...use, freeBytes: freeBytes - added, tailBytes: tailBytes + added }
    } catch (thrown) {
      // ENOSPC or EDQUOT means that no space is left, although a quota does not show in the free blocks. On a file
      // system that cannot preallocate, the reserve stays ordinary free space.
      return isErrno(thrown, "ENOSPC", "EDQUOT") ? { ...use, freeBytes: 0 } : use
    }
  }

  /**
   * Returns whether a failed commit lacked disk space. If so, empties the file `reserve` to make room for deletions.
   */
  checkFullAfterFailure(): boolean {
    if (this.#freeBytes() >= STORE_FREE_MIN_BYTES && this.#probe()) return false
    this.#setFull()
    return true
  }

  /**
   * Refills the file `reserve`, which keeps disk space back for deletions, after a commit that may have freed pages,
   * but waits twice as many commits after each failure. The election that follows a failure takes several commits, and
   * would otherwise fail forever at one that needs space.
   */
  afterCommit(): void {
    this.#hasCommittedSinceFailure = true
    if (!this.#full || --this.#releasedCommits <= 0 || this.#hasRoomForReserve()) this.#checkRecovered()
  }

  /**
   * Accepts writes again after a full disk if the file `reserve`, which keeps space back for deletions, can be
   * refilled. Also completes that file if it is too small.
   */
  #checkRecovered(): void {
    const isDue = this.#full || (!this.hasReserve && this.#hasRoomForReserve())
    if (!isDue || !dataDisk.responds(this.#directory)) return
    if (this.#fillReserve()) this.#setAvailable()
    else if (!this.#full) this.#setFull()
  }

  #setAvailable(): void {
    if (!this.#full) return
    this.#full = false
    if (this.#freeBytes() >= STORE_FREE_MIN_BYTES) this.#nextReleasedCommits = 1
    this.#log.info("disk space available, writes accepted again", { directory: this.#directory })
  }

  #setFull(): void {
    if (!this.#full) this.#log.error("disk full, only reads and deletions accepted", { directory: this.#directory })
    this.#full = true
    this.#hasCommittedSinceFailure = false
    this.hasReserve = false
    this.#releasedCommits = this.#nextReleasedCommits
    this.#nextReleasedCommits = Math.min(2 * this.#releasedCommits, RELEASED_COMMITS_MAX)
    try {
      truncateSync(this.#reserve, 0)
    } catch (thrown) {
      this.#log.warn("cannot release the disk reserve", { error: String(thrown) })
    }
  }

  /** Fills the file `reserve`, and returns whether that worked. A quarter of its size is enough if space is short. */
  #fillReserve(): boolean {
    const size = (): number => statSync(this.#reserve, { throwIfNoEntry: false })?.size ?? 0
    try {
      if (size() < STORE_RESERVE_BYTES) writeZeros(this.#reserve, STORE_RESERVE_BYTES)
      this.hasReserve = true
      return true
    } catch (thrown) {
      if (!isDiskFull(thrown)) this.#log.warn("cannot create the disk reserve", { error: String(thrown) })
      if (size() >= STORE_RESERVE_BYTES / 4) return true
      truncateSync(this.#reserve, 0)
      return false
    }
  }

  #probe(): boolean {
    const path = join(this.#directory, "probe")
    try {
      writeZeros(path, PROBE_BYTES)
      return true
    } catch (thrown) {
      return !isDiskFull(thrown)
    } finally {
      try {
        unlinkSync(path)
      } catch (thrown) {
        this.#log.debug("cannot remove the disk space probe", { error: String(thrown) })
      }
    }
  }

  #hasRoomForReserve(): boolean {
    return this.#freeBytes() >= STORE_FREE_MIN_BYTES + STORE_RESERVE_BYTES
  }

  #freeBytes(): number {
    return freeSpaceOf(this.#directory).freeBytes
  }
}
