/**
 * The processes of the command of `ovl lab run` share a UTS namespace. Children inherit it and an ordinary user cannot
 * enter it, so it tells which processes end with the lab, and which may send lab commands.
 */
import { tryOr } from "../../base/errors.ts"
import { closeAfter, O_RDONLY, open } from "../../linux/libc.ts"
import { CLONE_NEWUTS, sameNamespace, unshare } from "../../linux/namespaces.ts"
import { runAndReturn, withHost } from "../host/enter.ts"
import { bindNamespace } from "../host/namespaces.ts"
import { type LabPaths, RUN_NAMESPACE } from "../paths.ts"

export function createRunNamespace(paths: LabPaths): void {
  runAndReturn(() => {
    unshare(CLONE_NEWUTS)
    const file = paths.namespaceFile(RUN_NAMESPACE, "uts")
    closeAfter(open("/proc/thread-self/ns/uts", O_RDONLY), (fd) => bindNamespace(fd, file))
  })
}

/** Calls `spawn`, whose new processes then belong to the run. */
export function spawnInRun<T>(paths: LabPaths, spawn: () => T): T {
  return withHost(paths, RUN_NAMESPACE, ["uts"], spawn)
}

export function belongsToRun(paths: LabPaths, pid: number): boolean {
  return tryOr(false, () => sameNamespace(`/proc/${pid}/ns/uts`, paths.namespaceFile(RUN_NAMESPACE, "uts")))
}
