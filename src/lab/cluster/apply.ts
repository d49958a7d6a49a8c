/** Applies the planned steps for networks and workloads and waits until every node lists the result. */
import { OvlError } from "../../base/errors.ts"
import { POLL_MS, READY_TIMEOUT_MS } from "../limits.ts"
import type { Client } from "../../client/client.ts"
import { endpointName } from "../../model/names.ts"
import type { Progress } from "../progress.ts"
import { interfacesOf, type LabWorkload, qualifiedName, runsPrograms, type Topology } from "../topology.ts"
import { runLimited } from "../run-limited.ts"
import type { Clients } from "./observe.ts"
import { STARTS_AT_ONCE_MAX, answerOrWhy, waitUntilReady } from "./start-nodes.ts"
import { type ClusterStep, processOf, routesAtStart } from "./steps.ts"
import { rmSync } from "node:fs"
import { clientOf, findDaemon, stopDaemon, waitForExit } from "../host/daemon.ts"
import { killProcesses } from "../host/processes.ts"
import type { LabPaths } from "../paths.ts"
import { removeHost } from "../underlay/apply.ts"

const RETRY_DELAY_MS = 500

type StepOf<Kind extends ClusterStep["do"]> = Extract<ClusterStep, { do: Kind }>

/** Errors: lab_not_ready, and the API's. */
export async function applyCluster(
  clients: Clients,
  server: string,
  topology: Topology,
  steps: readonly ClusterStep[],
  progress: Progress,
): Promise<void> {
  const stepsOfKind = <Kind extends ClusterStep["do"]>(kind: Kind) =>
    steps.filter((step): step is StepOf<Kind> => step.do === kind)
  const first = clients.get(server)!
  const networksOf = async (client: Client) => (await client.list("networks")).map(nameOf)
  // A node whose link was blocked until now needs a moment to reconnect.
  await everyNodeSees(topology, clients, [], networksOf)
  for (const { name } of stepsOfKind("service-remove")) await first.remove("services", name)
  for (const { name, host } of stepsOfKind("workload-remove")) {
    progress(`removing workload ${name}`)
    await clients.get(host)!.removeWorkload(name, { force: true })
  }
  for (const { name } of stepsOfKind("network-remove")) {
    progress(`removing network ${name}`)
    await removeNetwork(first, name)
  }
  for (const { spec } of stepsOfKind("network-create")) {
    progress(`network ${spec.name}`)
    await first.create("networks", spec)
  }
  const networks = topology.networks.map((network) => network.name)
  await everyNodeSees(topology, clients, networks, networksOf)
  for (const step of steps) await changeInPlace(first, step)
  progress("workloads")
  const runs = stepsOfKind("workload-run").map((step) => step.workload)
  // Hosts in parallel, the workloads of one host in the order of the file.
  await runLimited([...clients], STARTS_AT_ONCE_MAX, async ([host, client]) => {
    for (const workload of runs) if (workload.host === host) await run(client, workload)
  })
  for (const { spec } of stepsOfKind("service-create")) {
    progress(`service ${spec.name}`)
    await first.create("services", spec)
  }
  await everyNodeSees(topology, clients, topology.workloads.flatMap(endpointNames), async (client) => [
    ...(await client.list("endpoints")).filter((each) => each.state === "up").map(nameOf),
    ...(await endedWorkloads(topology, clients)).flatMap(endpointNames),
  ])
}

/** Ignores the other steps. */
async function changeInPlace(client: Client, step: ClusterStep): Promise<void> {
  if (step.do === "rule-add") await client.create("rules", step.rule)
  if (step.do === "rule-remove") await client.remove("rules", step.id)
  if (step.do === "network-update") await client.updateNetwork(step.name, { closed: step.closed, flows: step.flows })
  if (step.do !== "service-update") return
  const { name, network, ...settings } = step.spec
  await client.updateService(qualifiedName({ name, network }), settings)
}

function endpointNames({ name, networks }: LabWorkload): string[] {
  return networks.map((network, at) => endpointName(name, network, at === 0))
}

/** Their endpoints will not appear. */
async function endedWorkloads({ workloads }: Topology, clients: Clients): Promise<LabWorkload[]> {
  const hosts = new Set(workloads.filter(runsPrograms).map(({ host }) => host))
  const views = await Promise.all([...hosts].map((host) => clients.get(host)!.workloads()))
  const ended = views.flat().filter(({ status }) => status === "exited")
  return workloads.filter(({ name, host }) => ended.some((view) => view.name === name && view.node === host))
}

const nameOf = ({ name }: { name: string }) => name

/** Retries while the network is still in use: the removal of its last endpoint may not be complete yet. */
async function removeNetwork(client: Client, name: string): Promise<void> {
  const until = performance.now() + READY_TIMEOUT_MS
  for (;;) {
    try {
      return void (await client.remove("networks", name))
    } catch (error) {
      if (!(error instanceof OvlError) || error.kind !== "conflict" || performance.now() > until) throw error
      await Bun.sleep(POLL_MS)
    }
  }
}

/** Repeats a run that timed out on a busy machine, after removing what it may have left. */
async function run(client: Client, workload: LabWorkload): Promise<void> {
  const until = performance.now() + READY_TIMEOUT_MS
  for (let hasTimedOut = false; ; ) {
    try {
      return await runOnce(client, workload)
    } catch (error) {
      if (!(error instanceof OvlError) || performance.now() > until) throw error
      hasTimedOut ||= error.kind === "unavailable"
      // Until the first attempt is rolled back, its endpoint conflicts with the retry.
      if (!hasTimedOut || !["unavailable", "conflict"].includes(error.kind)) throw error
      await client.removeWorkload(workload.name, { force: true }).catch(() => {})
      await Bun.sleep(RETRY_DELAY_MS)
    }
  }
}

async function runOnce(client: Client, workload: LabWorkload): Promise<void> {
  const { name, networks, hostname, env, publish, sysctls, labels, furtherInterfaces } = workload
  const [command, routes] = [processOf(workload), routesAtStart(workload)]
  const addresses = interfacesOf(workload).map(({ address, address6, mac }) => {
    return { ip: address ?? undefined, ip6: address6 ?? undefined, mac: mac ?? undefined }
  })
  // The daemon may be of a release that refuses the fields which this workload does not need.
  await client.run({
    networks,
    name,
    ...(furtherInterfaces ? { addresses } : addresses[0]),
    routes: routes.length === 0 ? undefined : routes,
    sysctls,
    labels,
    hostname: hostname ?? undefined,
    env,
    command: command.length === 0 ? undefined : command,
    publish: publish.length === 0 ? undefined : publish,
    detach: true,
    cwd: "/",
  })
}

/** Resolves when every node answers and lists all `names`. Errors: lab_not_ready. */
async function everyNodeSees(
  topology: Topology,
  clients: Clients,
  names: readonly string[],
  list: (client: Client) => Promise<string[]>,
): Promise<void> {
  const pending = new Map(clients)
  await waitUntilReady(topology.name, {}, async () => {
    for (const [host, client] of pending) {
      const seen = await answerOrWhy(list(client))
      if (typeof seen === "string") return { host, why: seen }
      const missing = names.filter((name) => !seen.includes(name))
      if (missing.length > 0) return { host, why: `it does not list ${missing.join(", ")}` }
      pending.delete(host)
    }
    return undefined
  })
}

// Removes a node from the cluster of a lab, and its host from the lab.

/** `server` is a node that stays. */
export async function removeNode(paths: LabPaths, host: string, server: Client): Promise<void> {
  if (findDaemon(paths, host) !== null) await leave(paths, host)
  await stopDaemon(paths, host)
  const known = (await server.list("nodes")).find((node) => node.name === host && node.state !== "left")
  if (known) await server.remove("nodes", known.id)
  await killProcesses(paths, [host])
  removeHost(paths, host)
  rmSync(paths.nodeDataDir(host), { recursive: true, force: true })
  rmSync(paths.nodeLog(host), { force: true })
}

/** Asks the node to leave. Errors are ignored: the caller removes the node through a server as well. */
async function leave(paths: LabPaths, host: string): Promise<void> {
  try {
    await clientOf(paths, host).leave()
  } catch (error) {
    if (error instanceof OvlError) return
    throw error
  }
  await waitForExit(paths, host)
}
