/**
 * A lab host is a network, a mount and a UTS namespace. Each is bind-mounted to a file (`<host>.net`, `.mnt`, `.uts`),
 * so that the host exists without a process in it.
 */
import { closeSync, existsSync, openSync, readdirSync, rmSync, statSync } from "node:fs"
import { join } from "node:path"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { close } from "../../linux/libc.ts"
import { isMountPoint, mount, MS_BIND, MS_NODEV, MS_NOSUID, setPropagation, unmount } from "../../linux/files/mounts.ts"
import { type LabPaths, SWITCH_NAMESPACE } from "../paths.ts"
import { createHostNamespaces } from "./create-namespaces.ts"
import { withHost } from "./enter.ts"

/**
 * Mounts a private tmpfs for the namespace files: a mount namespace cannot be bind-mounted where mounts propagate into
 * it.
 */
export function mountNamespaceDir(paths: LabPaths): void {
  if (!isMountPoint(paths.namespaceDir))
    mount("ovl-lab", paths.namespaceDir, "tmpfs", MS_NOSUID | MS_NODEV, "mode=0700")
  setPropagation(paths.namespaceDir, "private")
}

/** Names of the hosts that have a network namespace, without the switch. */
export function listHosts(paths: LabPaths): string[] {
  if (!existsSync(paths.namespaceDir)) return []
  return readdirSync(paths.namespaceDir)
    .filter((file) => file.endsWith(".net"))
    .map((file) => file.slice(0, -".net".length))
    .filter((name) => name !== SWITCH_NAMESPACE)
    .sort()
}

/** Unmounts the directory of the namespace files, which releases all the files in it. */
export function unmountNamespaceDir(paths: LabPaths): void {
  while (existsSync(paths.namespaceDir) && unmount(paths.namespaceDir, { detach: true })) {
    // The unmount is repeated, because interrupted runs may have mounted the directory more than once.
  }
}

/**
 * Creates the host's mount and UTS namespaces if missing. Its network namespace must exist. Errors: lab_host_failed.
 */
export function ensureHostNamespaces(paths: LabPaths, host: string): void {
  if (isMountPoint(paths.namespaceFile(host, "mnt")) && isMountPoint(paths.namespaceFile(host, "uts"))) return
  try {
    const created = createHostNamespaces(paths.lab, host)
    for (const kind of ["mnt", "uts"] as const) {
      bindNamespace(created[kind], paths.namespaceFile(host, kind))
      close(created[kind])
    }
  } catch (error) {
    throw new OvlError("lab_host_failed", `cannot create lab host ${host}: ${asOvlError(error).message}`, {
      cause: error,
    })
  }
}

/** Removes the mount and UTS namespaces and the pid file, for a host whose network namespace is created again. */
export function removeHostNamespaces(paths: LabPaths, host: string): void {
  for (const kind of ["mnt", "uts"] as const) unbindNamespace(paths.namespaceFile(host, kind))
  rmSync(paths.pidFile(host), { force: true })
}

export function bindNamespace(fd: number, path: string): void {
  unbindNamespace(path)
  closeSync(openSync(path, "w", 0o400))
  mount(`/proc/self/fd/${fd}`, path, "none", MS_BIND)
}

function unbindNamespace(path: string): void {
  unmount(path, { detach: true })
  rmSync(path, { force: true })
}

/** Returns the inodes of the network namespaces in the host's /run/netns, both of workloads and created by hand. */
export function networkNamespacesInside(paths: LabPaths, host: string): number[] {
  if (!isMountPoint(paths.namespaceFile(host, "mnt"))) return []
  return withHost(paths, host, ["mnt"], () => {
    if (!existsSync("/run/netns")) return []
    // A namespace may be deleted meanwhile.
    return readdirSync("/run/netns").flatMap((name) => {
      return statSync(join("/run/netns", name), { throwIfNoEntry: false })?.ino ?? []
    })
  })
}
