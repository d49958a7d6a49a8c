/** `ovl lab down`: removes a lab completely, including one that is only partly created. */
import { isMountPoint } from "../linux/files/mounts.ts"
import { listedWorkloads } from "./cluster/observe.ts"
import { runOnHost, stopDaemon } from "./host/daemon.ts"
import { HOST_NAMESPACES } from "./host/enter.ts"
import { listHosts, unmountNamespaceDir } from "./host/namespaces.ts"
import { lockLab } from "./lock.ts"
import { LabPaths, RUN_NAMESPACE, SWITCH_NAMESPACE } from "./paths.ts"
import { killProcesses } from "./host/processes.ts"
import { resolveLabName } from "./list.ts"
import { plainHosts } from "./sites/site.ts"
import { deleteCables } from "./underlay/apply.ts"
import type { Progress } from "./progress.ts"
import { removeWorkloadDirs } from "./workload/container.ts"

/**
 * Names of the workloads in the lab's file, then of workloads that were started by hand. A host whose daemon does not
 * answer adds none: a broken lab must be removable.
 */
export async function workloadsOfLab(lab: string): Promise<string[]> {
  const paths = new LabPaths(lab)
  const listed = await listedWorkloads(paths)
  // A lab whose `up` was interrupted may have no topology yet.
  const inFile = paths.loadTopology()?.workloads ?? []
  return [...new Set([...inFile, ...listed].map(({ name }) => name))]
}

/** Removes a lab. Errors: lab_not_found, lab_busy (conflict), lab_inside, lab_processes_left. */
export async function labDown(lab: string, progress: Progress): Promise<void> {
  const paths = new LabPaths(resolveLabName(lab))
  using _lock = lockLab(paths)
  const hosts = listHosts(paths)
  progress("nodes")
  const { outside, sites = [] } = paths.loadTopology() ?? {}
  const isNode = (host: string) => ![outside, ...sites, ...plainHosts({ sites })].some((each) => each?.name === host)
  await Promise.all(hosts.filter(isNode).map((host) => takeDownNode(paths, host)))
  // The delay processes run in the namespace of the switch.
  await killProcesses(paths, [...hosts, SWITCH_NAMESPACE, RUN_NAMESPACE])
  removeWorkloadDirs(paths)
  progress("namespaces and links")
  deleteCables(paths)
  unmountNamespaceDir(paths)
  paths.removeDirectories()
}

/**
 * Removes several labs in parallel. An error is thrown only after all have finished, because an error ends the program.
 * It throws the same errors as `labDown`.
 */
export async function labsDown(labs: readonly string[], progress: Progress, remove = labDown): Promise<void> {
  const results = await Promise.allSettled(labs.map((lab) => remove(lab, (step) => progress(`${lab}: ${step}`))))
  for (const each of results) if (each.status === "rejected") throw each.reason
}

/**
 * Runs `ovl down` inside the host: it stops the daemon and the workloads and removes the kernel state. Its failure is
 * ignored: on a partly created host there is little to remove, and deleting the namespaces removes the rest.
 */
async function takeDownNode(paths: LabPaths, host: string): Promise<void> {
  const isComplete = HOST_NAMESPACES.every((kind) => isMountPoint(paths.namespaceFile(host, kind)))
  if (isComplete) await runOnHost(paths, host, ["down"])
  await stopDaemon(paths, host)
}
