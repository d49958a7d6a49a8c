/**
 * Handles a full disk. LMDB copies pages when it writes, so it needs free pages even to delete. A reserve file keeps
 * some space: when the disk is full, the file is emptied, commands that need space are refused, and deletions use its
 * space. When there is enough space again, the reserve is refilled and writes continue.
 */
import { statfsSync, statSync, truncateSync, unlinkSync } from "node:fs"
import { join } from "node:path"
import { isDiskFull, type OvlError } from "../../base/errors.ts"
import { STORE_RESERVE_BYTES } from "../../base/limits.ts"
import type { Log } from "../../base/log.ts"
import { storeFull, writeZeros } from "./store-directory.ts"

/** A commit that fails with less free space than this failed for lack of space. */
const STORE_FREE_MIN_BYTES = 2_097_152

/** Size of a test file that shows whether a commit failed for lack of space. With quotas, free blocks do not tell. */
const PROBE_BYTES = 262_144

/** The most commits for which the reserve stays released while the disk has no other space. */
const RELEASED_COMMITS_MAX = 16

export class DiskSpace {
  readonly #directory: string
  readonly #reserve: string
  readonly #log: Log
  #full = false
  /** Commits for which the reserve stays released: now, and after the next failure. */
  #releasedCommits = 0
  #nextReleasedCommits = 1
  /** Whether the reserve has its whole size. */
  hasReserve = false

  constructor(directory: string, log: Log) {
    this.#directory = directory
    this.#reserve = join(directory, "reserve")
    this.#log = log
    if (!this.#fillReserve()) this.#setFull()
  }

  /** `store_full` while the disk is full; checks whether it still is. */
  fullDiskError(): OvlError | null {
    if (!this.#full) return null
    if (this.#hasRoomForReserve()) this.#checkRecovered()
    return this.#full ? storeFull(this.#directory) : null
  }

  /** Returns whether a failed commit lacked space. If so, releases the reserve. */
  checkFullAfterFailure(): boolean {
    if (this.#freeBytes() >= STORE_FREE_MIN_BYTES && this.#probe()) return false
    this.#setFull()
    return true
  }

  /**
   * A commit may have freed pages, so the reserve takes its space back, but twice as late after each failure. The
   * election that follows a failure takes several commits, and would otherwise fail forever at one that needs space.
   */
  afterCommit(): void {
    if (!this.#full || --this.#releasedCommits <= 0 || this.#hasRoomForReserve()) this.#checkRecovered()
  }

  /** Returns to normal operation if the reserve can be refilled, and completes a reserve that is too small. */
  #checkRecovered(): void {
    if (!this.#full && !this.hasReserve && this.#hasRoomForReserve() && !this.#fillReserve()) return this.#setFull()
    if (!this.#full || !this.#fillReserve()) return
    this.#full = false
    if (this.#freeBytes() >= STORE_FREE_MIN_BYTES) this.#nextReleasedCommits = 1
    this.#log.info("disk space available, writes accepted again", { directory: this.#directory })
  }

  #setFull(): void {
    if (!this.#full) this.#log.error("disk full, only reads and deletions accepted", { directory: this.#directory })
    this.#full = true
    this.hasReserve = false
    this.#releasedCommits = this.#nextReleasedCommits
    this.#nextReleasedCommits = Math.min(2 * this.#releasedCommits, RELEASED_COMMITS_MAX)
    try {
      truncateSync(this.#reserve, 0)
    } catch (thrown) {
      this.#log.warn("cannot release the disk reserve", { error: String(thrown) })
    }
  }

  /** Accepts a quarter of the full size if there is no more space. */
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
    const { bavail, bsize } = statfsSync(this.#directory)
    return bavail * bsize
  }
}
