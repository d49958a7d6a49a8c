/**
 * The processes of the command of `ovl lab run` share a UTS namespace. Children inherit it and an ordinary user cannot
 * enter it, so it tells which processes end with the lab, and which may send lab commands.
 */
import { tryOr } from "../../base/errors.ts"
import { closeAfter, O_RDONLY, open } from "../../linux/libc.ts"
import { CLONE_NEWUTS, OWN_NETWORK, sameNamespace, unshare, withNewNamespace } from "../../linux/namespaces.ts"
import { link, NetlinkSocket } from "../../netlink/index.ts"
import { runAndReturn, withHost } from "../host/enter.ts"
import { bindNamespace } from "../host/namespaces.ts"
import { type LabPaths, RUN_NAMESPACE } from "../paths.ts"
import { isUserLab } from "../user/keeper-record.ts"

export function createRunNamespace(paths: LabPaths): void {
  runAndReturn(() => {
    unshare(CLONE_NEWUTS)
    const file = paths.namespaceFile(RUN_NAMESPACE, "uts")
    closeAfter(open("/proc/thread-self/ns/uts", O_RDONLY), (fd) => bindNamespace(fd, file))
  })
}

/**
 * Returns the network namespace of a command without `--in`. An ordinary user's lab cannot return to the machine's, so
 * there it is a new one with only a loopback interface, which lasts as long as this process.
 */
export function networkOutsideLab(): string {
  if (!isUserLab()) return OWN_NETWORK
  return withNewNamespace(() => {
    using socket = NetlinkSocket.open()
    link.set(socket, "lo", { up: true })
    return `/proc/self/fd/${open(OWN_NETWORK, O_RDONLY)}`
  })
}

/** Calls `spawn`, whose new processes then belong to the run. */
export function spawnInRun<T>(paths: LabPaths, spawn: () => T): T {
  return withHost(paths, RUN_NAMESPACE, ["uts"], spawn)
}

export function belongsToRun(paths: LabPaths, pid: number): boolean {
  return tryOr(false, () => sameNamespace(`/proc/${pid}/ns/uts`, paths.namespaceFile(RUN_NAMESPACE, "uts")))
}
