/** Creates the mount and UTS namespaces of a lab host: its own /run, /sys and host name. */
import { existsSync, mkdirSync, writeFileSync } from "node:fs"
import { isErrno } from "../../linux/errno.ts"
import { HOST_MARKER_FILE } from "../../linux/host/installed-service.ts"
import { close, ioctl, O_RDONLY, open } from "../../linux/libc.ts"
import { mount, mountTmpfs, setPropagation, unmount } from "../../linux/files/mounts.ts"
import {
  CLONE_NEWNET,
  CLONE_NEWNS,
  CLONE_NEWUTS,
  ensureNamespaceDirectory,
  enterNetwork,
  sethostname,
  unshare,
} from "../../linux/namespaces.ts"
import { HOST_RUN_DIR, hostMarker, LabPaths, listLabNames } from "../paths.ts"
import { checkReturn, runAndReturn } from "./enter.ts"
import { messageOf, OvlError } from "../../base/errors.ts"
import { isUserLab } from "../user/keeper-record.ts"
import { namespacesRefused } from "../user/refusals.ts"

/** How often `unshare` is repeated to get a mount namespace with a large enough id. */
const UNSHARE_ATTEMPTS_MAX = 8
/** The configuration directory of the machine's own daemon, which is hidden inside a lab host. */
const CONFIG_DIR = "/etc/ovl"
/** NS_GET_MNTNS_ID, include/uapi/linux/nsfs.h; since Linux 6.11. */
const NS_GET_MNTNS_ID = 0x8008b705
/** The number of ids that the kernel gives a CPU at once: COOKIE_LOCAL_BATCH, include/linux/cookie.h. */
const IDS_PER_BATCH = 4096

/** Descriptors of the new namespaces, which live as long as they are open. The caller closes them. */
export interface NewHostNamespaces {
  mnt: number
  uts: number
}

/**
 * Checks that this process can create a host and return from it. Root of a container or of a bare `unshare --user`
 * cannot, and a user cannot mount a sysfs where a container hides parts of /sys. Errors: not_root, not_permitted.
 */
export function requireNamespaces(): void {
  try {
    checkReturn()
    if (isUserLab()) runAndReturn(mountScratchSysfs)
  } catch (error) {
    if (isUserLab()) throw namespacesRefused(messageOf(error))
    throw new OvlError("not_permitted", "a lab needs namespaces, and root has no right to them here", {
      kind: "forbidden",
      hint: "start the lab on the machine itself, as an ordinary user or with sudo, or in a privileged container",
      cause: error,
    })
  }
}

function mountScratchSysfs(): void {
  unshare(CLONE_NEWNET | CLONE_NEWNS)
  mount("sysfs", "/sys", "sysfs", 0)
}

/** Creates the mount and UTS namespaces of a lab host. The host's network namespace must already exist. */
export function createHostNamespaces(lab: string, host: string): NewHostNamespaces {
  const labs = listLabNames()
  return runAndReturn(() => {
    enterNetwork(new LabPaths(lab).namespaceFile(host, "net"))
    unshareForBindMount()
    // Unmounts must propagate into this namespace, or a namespace deleted outside would stay alive. Mounts must not
    // propagate out.
    setPropagation("/", "slave")
    // The inherited namespace files of all labs would keep their namespaces alive.
    for (const each of labs) unmount(new LabPaths(each).namespaceDir, { detach: true })
    mountTmpfs("/run")
    mkdirSync(HOST_RUN_DIR, { mode: 0o700 })
    writeFileSync(HOST_MARKER_FILE, hostMarker(lab, host))
    ensureNamespaceDirectory("/run/netns")
    mount("sysfs", "/sys", "sysfs", 0)
    if (existsSync(CONFIG_DIR)) mountTmpfs(CONFIG_DIR, { sizeBytes: 65_536 })
    sethostname(host)
    return { mnt: open("/proc/thread-self/ns/mnt", O_RDONLY), uts: open("/proc/thread-self/ns/uts", O_RDONLY) }
  })
}

/**
 * Enters new mount and UTS namespaces. A mount namespace can be bind-mounted only in a mount namespace with a smaller
 * id (the kernel prevents reference cycles that way). Linux 6.18 allocates ids per CPU in batches, so a newer namespace
 * may get a smaller id. In that case the rest of this CPU's batch is used up: the next id is larger than all others.
 */
function unshareForBindMount(): void {
  const before = mountNamespaceId()
  unshare(CLONE_NEWNS | CLONE_NEWUTS)
  for (let attempt = 0; attempt < UNSHARE_ATTEMPTS_MAX && mountNamespaceId() < before; attempt++) {
    for (let id = 0; id < IDS_PER_BATCH; id++) unshare(CLONE_NEWUTS)
    unshare(CLONE_NEWNS)
  }
}

/** Returns the id of this thread's mount namespace, or 0 on kernels before 6.11, which allocate ids in order. */
function mountNamespaceId(): bigint {
  const fd = open("/proc/thread-self/ns/mnt", O_RDONLY)
  try {
    const id = new BigUint64Array(1)
    ioctl(fd, NS_GET_MNTNS_ID, new Uint8Array(id.buffer), "NS_GET_MNTNS_ID")
    return id[0]!
  } catch (error) {
    if (isErrno(error, "ENOTTY", "EINVAL")) return 0n
    throw error
  } finally {
    close(fd)
  }
}
