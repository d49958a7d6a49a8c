/**
 * `ovl lab power off|on`. A host that is powered off loses its processes, its namespaces and its /run, and keeps its
 * files. Both commands are idempotent. Errors: host_not_found, lab_incomplete, lab_busy.
 */
import { mkdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { OvlError } from "../base/errors.ts"
import { deleteNamespace } from "../linux/namespaces.ts"
import { setStandardUmask } from "../linux/files/umask.ts"
import { assignAddresses } from "./cluster/addresses.ts"
import { restoreWorkload, waitForEndpoints } from "./cluster/apply.ts"
import { resumeNode, waitForNodes } from "./cluster/start-nodes.ts"
import { finishWorkloads } from "./cluster/startup.ts"
import { repairFaults } from "./faults/enforce.ts"
import { newFault, SWITCH_NAME } from "./faults/fault.ts"
import { loadFaults } from "./faults/saved-faults.ts"
import { clientOf, daemonPid } from "./host/daemon.ts"
import { listHosts, removeHostNamespaces } from "./host/namespaces.ts"
import { hostsAwaitingBoot, poweredOffHosts } from "./host/power-state.ts"
import { killProcesses } from "./host/processes.ts"
import { lockFaults, lockLab } from "./lock.ts"
import type { LabPaths } from "./paths.ts"
import type { Progress } from "./progress.ts"
import { protectCommand } from "./run/run-record.ts"
import { withoutFinalWaits } from "./start-order.ts"
import { hostsWithLeader, type Topology } from "./topology.ts"
import { applySteps, removeCables } from "./underlay/apply.ts"
import { desiredUnderlay } from "./underlay/desired.ts"
import { makeHosts } from "./up.ts"
import { keepLog } from "./workload/kept-logs.ts"
import { WorkloadDir } from "./workload/workload-dir.ts"
import { newProblem, type Problem } from "../model/problem.ts"

/** Cuts the power of the hosts. Errors: lab_run_inside, lab_processes_left. */
export async function powerOff(paths: LabPaths, hosts: string[]): Promise<void> {
  using _lock = lockLab(paths)
  const { workloads } = topologyWith(paths, hosts)
  const workloadsOn = (host: string) => workloads.filter((each) => each.host === host)
  for (const host of hosts) protectCommand(paths, `power off ${host}`, workloadsOn(host))
  mkdirSync(paths.poweredOffDir, { recursive: true })
  for (const host of hosts) {
    writeFileSync(join(paths.poweredOffDir, host), "")
    for (const workload of workloadsOn(host)) keepLog(paths, workload, host, "powered off")
  }
  await destroyHosts(paths, hosts)
  // A workload that its restart policy brings back at the boot must wait for its `exec` and its `after`.
  for (const { name } of hosts.flatMap(workloadsOn)) new WorkloadDir(paths, name).markExecPending()
  repairFaults(paths)
}

async function destroyHosts(paths: LabPaths, hosts: string[]): Promise<void> {
  // The daemons of the other hosts enter every host's namespaces when they repair faults.
  using _lock = lockFaults(paths)
  // The cables go first, or peers would get a FIN or a reset for each connection of a killed process.
  for (const host of hosts) removeCables(paths, host)
  await killProcesses(paths, hosts)
  for (const host of hosts) {
    removeHostNamespaces(paths, host)
    deleteNamespace(paths.namespaceFile(host, "net"))
  }
}

/**
 * Boots the hosts under the lab's present faults, and starts their workloads. A node without a leader cannot start
 * workloads: it gets a warning, and a later call starts them. It throws the errors of `labUp`.
 */
export async function powerOn(
  paths: LabPaths,
  hosts: string[],
  { waits, progress }: { waits: boolean; progress: Progress },
): Promise<Problem[]> {
  setStandardUmask()
  using _lock = lockLab(paths)
  const topology = topologyWith(paths, hosts)
  progress(`hosts ${hosts.join(", ")}`)
  await bootHosts(paths, topology, hosts)
  const connected = nodesWithLeader(paths, topology)
  const booted = hostsAwaitingBoot(paths).filter((host) => listHosts(paths).includes(host))
  const stranded = booted.filter(
    (host) => !connected.includes(host) && topology.workloads.some((each) => each.host === host),
  )
  const finished = booted.filter((host) => !stranded.includes(host))
  const started = await restoreWorkloads(paths, topology, finished, connected)
  // The named hosts are included, so that a repeated command continues a start that has failed.
  const continued = [...finished, ...hosts.filter((host) => !stranded.includes(host))]
  const workloads = topology.workloads.filter(({ host }) => continued.includes(host))
  await finishWorkloads(paths, { workloads: waits ? workloads : withoutFinalWaits(workloads) }, started, progress)
  return stranded.map((host) =>
    newProblem("lab_not_ready", {
      message: `the workloads of ${host} have not started: it reaches no majority of the servers`,
      hint: `power on the servers, or end the faults and repeat \`ovl lab power on --name ${paths.lab} ${host}\``,
    }),
  )
}

async function bootHosts(paths: LabPaths, topology: Topology, hosts: readonly string[]): Promise<void> {
  const booting = hostsAwaitingBoot(paths).filter((host) => hosts.includes(host))
  if (await makeHosts(paths, topology, (host) => booting.includes(host))) {
    // A new cable has a new MAC address.
    for (const ns of listHosts(paths)) applySteps(paths, [{ do: "neighbours-flush", ns }])
  }
  repairFaults(paths)
  const nodes = topology.hosts.filter(({ name }) => hosts.includes(name))
  await Promise.all(nodes.map((node) => resumeNode(paths, topology, node)))
}

function nodesWithLeader(paths: LabPaths, topology: Topology): string[] {
  const withoutDaemon = topology.hosts.map(({ name }) => name).filter((name) => daemonPid(paths, name) === null)
  const unplugged = [...poweredOffHosts(paths), ...withoutDaemon].map((host) =>
    newFault({ kind: "down", of: "nodes", groups: [[host], [SWITCH_NAME]], source: "command" }),
  )
  const connected = hostsWithLeader(topology, [...loadFaults(paths), ...unplugged]).map(({ name }) => name)
  return connected.filter((name) => !withoutDaemon.includes(name))
}

/**
 * Creates the workloads of `hosts` with their former addresses, and waits until the `connected` nodes list them. Returns
 * their names.
 */
async function restoreWorkloads(
  paths: LabPaths,
  topology: Topology,
  hosts: readonly string[],
  connected: readonly string[],
): Promise<string[]> {
  if (hosts.length === 0) return []
  const clients = new Map(connected.map((host) => [host, clientOf(paths, host)]))
  await waitForNodes(paths.lab, clients)
  const networks = topology.networks.map(({ name }) => name)
  const workloads = assignAddresses(topology, paths.loadAddresses(), networks).filter(({ host }) =>
    hosts.includes(host),
  )
  for (const workload of workloads) await restoreWorkload(paths, clients.get(workload.host)!, workload)
  for (const host of hosts) rmSync(join(paths.poweredOffDir, host))
  await waitForEndpoints({ ...topology, workloads }, clients)
  return workloads.map(({ name }) => name)
}

/** Returns the lab's topology, after checking that it has these hosts. */
function topologyWith(paths: LabPaths, hosts: readonly string[]): Topology {
  const topology = paths.loadTopology()
  if (topology === null) throw new OvlError("lab_incomplete", `lab ${paths.lab} was never completed`)
  const known = desiredUnderlay(topology).hosts.map(({ name }) => name)
  const unknown = hosts.find((host) => !known.includes(host))
  if (unknown === undefined) return topology
  const workload = topology.workloads.find(({ name }) => name === unknown)
  throw new OvlError("host_not_found", `lab ${paths.lab} has no host ${unknown}`, {
    hint: workload ? `${unknown} is a workload on host ${workload.host}` : `its hosts: ${known.join(", ")}`,
  })
}
