/**
 * On a busy host, servers up to 0.3.0 lose their leader: they wait in the run queue like any process, and flush the disk
 * on their event loop. So they get the priority that this build takes by itself, and a disk in memory.
 */
import { dirname } from "node:path"
import type { TestNode } from "../support/cluster.ts"
import type { Release } from "./released.ts"

/** The command line of a released program. A later server raises its own priority, but only if it is started without one. */
export function withPriority(release: Release, path: string): string[] {
  if (Bun.semver.order(release, "0.3.0") > 0) return [path]
  return ["chrt", "--reset-on-fork", "--other", "0", "nice", "-n", "-15", path]
}

/** Call before the first start of a server that ever runs a release. */
export function keepDataInMemory({ machine, dataDir }: TestNode): void {
  machine.run(`mount -t tmpfs -o mode=0700 data ${dirname(dataDir)}`)
}
