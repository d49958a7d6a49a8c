/**
 * Opens netlink sockets in other namespaces. Sockets in the namespaces of networks' bridges stay open, since every
 * change of a peer needs them. Sockets in workloads are closed after use, since an open socket keeps a deleted
 * namespace alive. A socket is reused only while its path still leads to the same namespace.
 */
import { close } from "../linux/libc.ts"
import { namespaceInode, openNamespace, OWN_NETWORK, tryOpenNamespace } from "../linux/namespaces.ts"
import { HOST_NAMESPACE, isHiddenPath, type NamespacePath } from "../model/kernel/dataplane.ts"
import { NetlinkSocket } from "../netlink/index.ts"
import { deleteMarkedLinks } from "./apply/delete-links.ts"
import { RulesetHandle } from "./tables/ruleset-handle.ts"

/**
 * The maximum number of namespaces of networks' bridges whose sockets stay open; the least recently used is closed
 * first. A namespace whose socket owns an nf_tables table stays open, and does not count.
 */
const HIDDEN_SOCKETS_MAX = 256
/** The maximum number of workloads' namespaces that stay open while one plan is applied. */
const HELD_NAMESPACES_MAX = 64

/** An open namespace: a descriptor to place links in it, and sockets that are opened at first use. */
export class OpenNamespace {
  private opened: NetlinkSocket | undefined
  readonly ruleset: RulesetHandle

  constructor(
    readonly fd: number,
    socket?: NetlinkSocket,
  ) {
    this.opened = socket
    this.ruleset = new RulesetHandle(fd)
  }

  get socket(): NetlinkSocket {
    this.opened ??= NetlinkSocket.open({ namespace: this.fd })
    return this.opened
  }

  release(): void {
    this.opened?.close()
    this.ruleset.release()
    close(this.fd)
  }
}

interface KeptSocket {
  open: OpenNamespace
  inode: number
}

export class NamespaceSockets {
  readonly host: NetlinkSocket
  private readonly hostNamespace: OpenNamespace
  private readonly kept = new Map<NamespacePath, KeptSocket>()
  /** Namespaces of workloads opened by the plan that is being applied; null outside `keepOpenDuring`. */
  private held: Map<NamespacePath, OpenNamespace> | null = null

  /** Opens the host's socket in this thread's network namespace. */
  constructor() {
    this.host = NetlinkSocket.open()
    this.hostNamespace = new OpenNamespace(openNamespace(OWN_NETWORK), this.host)
  }

  close(): void {
    for (const path of [...this.kept.keys()]) this.forget(path)
    this.hostNamespace.release()
  }

  /** Runs `use` with the open namespace. Returns null if there is no namespace at that path. */
  with<T>(ns: NamespacePath, use: (open: OpenNamespace) => T): T | null {
    if (ns === HOST_NAMESPACE) return use(this.hostNamespace)
    if (isHiddenPath(ns)) {
      const kept = this.keep(ns)
      return kept === null ? null : use(kept)
    }
    const held = this.held?.get(ns)
    if (held) return use(held)
    const opened = tryOpen(ns)
    if (opened === null) return null
    if (this.held !== null && this.held.size < HELD_NAMESPACES_MAX) {
      this.held.set(ns, opened)
      return use(opened)
    }
    try {
      return use(opened)
    } finally {
      opened.release()
    }
  }

  /** Keeps workloads' namespaces open while `run` runs, since a plan returns to them several times. */
  keepOpenDuring<T>(run: () => T): T {
    if (this.held !== null) return run()
    this.held = new Map()
    try {
      return run()
    } finally {
      for (const opened of this.held.values()) opened.release()
      this.held = null
    }
  }

  /** Closes the sockets of a namespace. Call it before the namespace is unpinned, so that the kernel can destroy it. */
  forget(ns: NamespacePath): void {
    this.kept.get(ns)?.open.release()
    this.kept.delete(ns)
    this.held?.get(ns)?.release()
    this.held?.delete(ns)
  }

  private keep(ns: NamespacePath): OpenNamespace | null {
    const inode = namespaceInode(ns)
    const kept = this.kept.get(ns)
    if (kept) {
      if (kept.inode === inode) {
        // Move the entry to the end, so that the map's first entry is the least recently used.
        this.kept.delete(ns)
        this.kept.set(ns, kept)
        return kept.open
      }
      this.abandon(ns, kept)
    }
    if (inode === null) return null
    const opened = tryOpen(ns)
    if (opened === null) return null
    const closable = [...this.kept].filter(([, { open }]) => !open.ruleset.hasOwner)
    for (const [oldest] of closable.slice(0, 1 - HIDDEN_SOCKETS_MAX)) this.forget(oldest)
    this.kept.set(ns, { open: opened, inode })
    return opened
  }

  /**
   * Gives up a namespace that was unpinned while ovl's socket kept it alive. Its links are deleted first, because they
   * would exist as long as the namespace does.
   */
  private abandon(ns: NamespacePath, kept: KeptSocket): void {
    deleteMarkedLinks(kept.open.socket)
    this.forget(ns)
  }
}

function tryOpen(ns: NamespacePath): OpenNamespace | null {
  const fd = tryOpenNamespace(ns)
  return fd === null ? null : new OpenNamespace(fd)
}
