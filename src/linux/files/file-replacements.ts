/** Reports that files may have been replaced, by inotify(7) on their directories and those of their link targets. */
import { readlinkSync, readSync } from "node:fs"
import { dirname, resolve } from "node:path"
import { close, inotifyCreate, POLLIN, poll, tryInotifyWatch } from "../libc.ts"
import { whenReadable } from "../runtime/readable.ts"

/** IN_MOVED_FROM, IN_MOVED_TO, IN_CREATE and IN_DELETE. */
const ENTRY_CHANGES = 0x3c0
export const IN_MODIFY = 0x2
const LINKS_FOLLOWED_MAX = 8
const EVENTS_BYTES = 4_096

export class FileReplacements {
  /** The inotify descriptor. It stays open between waits, since closing such a descriptor blocks. */
  #fd: number | null = null
  #cancelWait: () => void = () => {}

  /** `events` are the changes of an entry that count. */
  constructor(
    private readonly paths: readonly string[],
    private readonly events: number = ENTRY_CHANGES,
  ) {}

  /**
   * Calls `wake` once, at the next change of an entry in one of the directories, and cancels an earlier wait. Returns
   * false if a directory cannot be watched, because it is missing or a limit of fs.inotify is reached.
   */
  whenReplaced(wake: () => void): boolean {
    this.cancel()
    try {
      const fd = this.#fd ?? inotifyCreate()
      this.#fd = fd
      while (poll(fd, POLLIN, 0) & POLLIN) readSync(fd, new Uint8Array(EVENTS_BYTES))
      const directories = new Set(this.paths.flatMap(withLinkTargets).map((path) => dirname(path)))
      if (![...directories].every((directory) => tryInotifyWatch(fd, directory, this.events))) return false
      this.#cancelWait = whenReadable([fd], wake)
      return true
    } catch {
      return false
    }
  }

  cancel(): void {
    this.#cancelWait()
    this.#cancelWait = () => {}
  }

  close(): void {
    this.cancel()
    if (this.#fd !== null) close(this.#fd)
    this.#fd = null
  }
}

function withLinkTargets(path: string): string[] {
  const paths = [path]
  try {
    while (paths.length <= LINKS_FOLLOWED_MAX) paths.unshift(resolve(dirname(paths[0]!), readlinkSync(paths[0]!)))
  } catch {
    // The path is not a symbolic link, or does not exist.
  }
  return paths
}
