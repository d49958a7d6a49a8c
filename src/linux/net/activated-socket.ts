/**
 * Tells whether a connection to a Unix socket would start a service (systemd.socket(5)), without connecting. That is so
 * while only systemd has the listening socket open: before the service starts, and from the moment it begins to stop.
 */
import { readFileSync, statSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { fileId } from "../files/file-id.ts"
import { descriptorsOf, listPids, programOf, targetOf } from "../process/descriptors.ts"

/**
 * Matches the program names of systemd, systemd-socket-activate, and a child of systemd that has not executed its
 * program yet.
 */
const ACTIVATOR = /^(systemd|systemd-socket-|\(.*\))$/
/**
 * Matches a listening socket (flag __SO_ACCEPTCON) in /proc/net/unix, and captures its inode and path (proc_net(5)).
 */
const LISTENER = /^\S+ \S+ \S+ 00010000 \S+ \S+ +(\d+) (\/.*)$/gm
/** How long the pids of the last search stay valid. After a longer pause, a pid may belong to another process. */
const PIDS_VALID_MS = 5_000
/** How long a new socket file may lack a listener: the file appears at bind(2), before listen(2). */
const LISTEN_DELAY_MAX_MS = 1_000

export class ActivatedSocket {
  /** The running service's descriptor of the socket. While it stays open, `wouldStartService` costs one system call. */
  #served: { pid: number; fd: string; target: string } | null = null
  /**
   * The processes that were found not to have the socket. They are not searched again, since a service has the socket
   * from its start.
   */
  #unrelated = { pids: new Set<number>(), targets: "", at: 0 }

  constructor(private readonly path: string) {}

  /**
   * Returns true if connecting would start the service. Returns false if that is unknown because the socket's processes
   * are in other namespaces.
   */
  wouldStartService(): boolean {
    const served = this.#served
    if (served && targetOf(served.pid, served.fd) === served.target) return false
    this.#served = null
    const targets = listenersAt(this.path)
    return targets.length > 0 ? this.#hasOnlyActivators(targets) : isNew(this.path)
  }

  #hasOnlyActivators(targets: readonly string[]): boolean {
    const before = this.#unrelated
    const now = { pids: new Set<number>(), targets: targets.join(), at: performance.now() }
    const skipped = before.targets === now.targets && now.at - before.at < PIDS_VALID_MS ? before.pids : null
    this.#unrelated = now
    let hasActivator = false
    for (const pid of listPids()) {
      // The name is read before the descriptors, because a child of systemd closes the sockets of other units before it
      // gets its final name.
      const program = skipped?.has(pid) ? null : programOf(pid)
      const open = program === null ? undefined : descriptorsOf(pid).find(({ target }) => targets.includes(target))
      if (open === undefined) now.pids.add(pid)
      else if (ACTIVATOR.test(program ?? "")) hasActivator = true
      else {
        this.#served = { pid, ...open }
        return false
      }
    }
    return hasActivator
  }
}

/** The listening sockets that are bound to this file by any of its names, as `socket:[INODE]`. */
function listenersAt(path: string): string[] {
  const file = fileId(path)
  if (file === null) return []
  const listeners = [...readFileSync("/proc/thread-self/net/unix", "utf8").matchAll(LISTENER)]
  return listeners.flatMap(([, inode, name = ""]) => (fileId(name) === file ? `socket:[${inode}]` : []))
}

function isNew(path: string): boolean {
  return tryOr(false, () => Math.abs(Date.now() - statSync(path).mtimeMs) < LISTEN_DELAY_MAX_MS)
}
