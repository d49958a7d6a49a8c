/**
 * Steps that change the cluster of a lab: start and remove nodes, networks and workloads. Each corresponds to one `ovl`
 * command, which `--dry-run` prints.
 */
import { optionWords, inMs } from "./parts.ts"
import { HOLD_SCRIPT } from "../../model/workloads/lab-start.ts"
import { withoutControls } from "../../base/excerpt.ts"
import { shellWord } from "../../base/shell-word.ts"
import { unreachable } from "../../base/assert.ts"
import type { NetworkSpec, NetworkUpdate } from "../../model/networks/network.ts"
import {
  isHeldAtStart,
  type LabHost,
  type LabRoute,
  type LabTenant,
  type LabWorkload,
  type OwnAddress,
  routeWords,
  type Topology,
} from "../topology.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { commandIn } from "../../model/tenants/tenant.ts"
import { addressFrom, portOf, serversToJoin } from "../sites/reach.ts"
import { ownName } from "../tenants.ts"
import type { PartStep } from "./plan-parts.ts"
import { SETTINGS, type SettingValues } from "../../model/networks/setting-table.ts"
import { flagWord } from "../../model/networks/setting-values.ts"

/**
 * A step is one action of a plan. `tenant` owns the object that the step changes, and is omitted for the tenant
 * `default`. The names in a step of any other tenant have that tenant's name as a suffix.
 */
export type ClusterStep = Action & { tenant?: string }

type Action =
  | { do: "node-serve"; host: LabHost }
  | { do: "node-join"; host: LabHost; server: LabHost }
  | { do: "node-remove"; name: string }
  | { do: "tenant-create"; quotas: LabTenant }
  | { do: "tenant-update"; quotas: LabTenant }
  | { do: "tenant-remove"; name: string }
  | { do: "network-create"; spec: NetworkSpec }
  | { do: "network-remove"; name: string }
  | { do: "network-update"; name: string; update: NetworkUpdate }
  | PartStep
  | { do: "workload-run"; workload: LabWorkload }
  | { do: "workload-remove"; name: string; host: string }
  | (StartupStep & { workload: LabWorkload })

/** A step that follows the start of a workload. `at` counts the commands of `exec` from 0. */
export type StartupStep =
  { do: "workload-exec"; at: number; command: readonly string[] } | SettingStep | { do: "workload-continue" }

export type SettingStep =
  | ({ do: "workload-address" } & OwnAddress)
  | { do: "workload-route"; route: LabRoute }
  | { do: "workload-sysctl"; key: string; value: string }

/** The process of a workload that has no command. It keeps the workload's mounts and log alive. */
export const IDLE_COMMAND = ["sleep", "infinity"]

/** Whether the workload starts as `ovl __lab-start`. */
export function needsPreparation(workload: LabWorkload): boolean {
  const { files, ownAddresses, image } = workload
  return isHeldAtStart(workload) || (files ?? ownAddresses ?? image) !== undefined
}

/** Returns the command that `--dry-run` prints for a workload, for a user who runs its start-up steps by hand. */
function processOf(workload: LabWorkload): string[] {
  const { command, image } = workload
  if (!needsPreparation(workload)) return command
  return command.length === 0 || image ? IDLE_COMMAND : ["sh", "-c", HOLD_SCRIPT, "sh", ...command]
}

/** Arguments of a node's daemon, without --run-dir and --data-dir. */
export function nodeArguments(topology: Topology, host: LabHost, server: LabHost): string[] {
  const options = nodeOptions(topology, host)
  if (host.name === server.name) return ["serve", "--kv-prefix", topology.kvPrefix, ...options]
  const role = host.role === "server" ? ["--server"] : []
  const servers = serversToJoin(topology, host, server).map(
    (each) => `${addressFrom(topology, host.name, each)}:${portOf(each)}`,
  )
  return ["join", ...(servers.length > 0 ? [servers.join()] : []), ...role, ...options]
}

/**
 * Returns the options of a node's daemon. In a lab with sites, the daemon follows the address of its host. Otherwise it
 * stays on the direct path, so that it cannot route around a cut link.
 */
export function nodeOptions({ sites }: Topology, { name, address, port, publicAddress }: LabHost): string[] {
  return [
    ...["--name", name],
    ...(sites ? [] : ["--advertise", bareIp(address), "--no-fallback"]),
    ...(port === undefined ? [] : ["--bind", `0.0.0.0:${port}`]),
    ...(publicAddress === undefined ? [] : ["--public-address", publicAddress]),
  ]
}

/** Returns the step with the tenant suffix removed from its names, as the tenant's own commands use them. */
export function localized(step: ClusterStep): ClusterStep {
  const tenant = "workload" in step ? step.workload.tenant : step.tenant
  const own = (name: string) => ownName({ name, tenant })
  if (tenant === undefined) return step
  if ("workload" in step) {
    const { name, networks, furtherInterfaces: further } = step.workload
    const furtherInterfaces = further?.map((each) => ({ ...each, network: own(each.network) }))
    const workload = { ...step.workload, name: own(name), networks: networks.map(own), furtherInterfaces }
    return { ...step, tenant, workload }
  }
  if (step.do === "network-create") return { ...step, spec: { ...step.spec, name: own(step.spec.name) } }
  return "name" in step ? { ...step, name: own(step.name) } : step
}

/** Renders a step as an `ovl` command line. `server` is the node on which the commands for networks run. */
export function renderClusterStep(topology: Topology, server: LabHost, planned: ClusterStep): string {
  const step = localized(planned)
  const on = (host: string, words: readonly string[]) =>
    `ovl lab exec --name ${topology.name} ${host} -- ${commandIn(step.tenant, words.map(shellWord).join(" "))}`
  const inside = ({ name, host }: LabWorkload, words: readonly string[]) => on(host, ["exec", name, ...words])
  switch (step.do) {
    case "node-serve":
      return on(step.host.name, nodeArguments(topology, step.host, step.host))
    case "node-join":
      return on(step.host.name, nodeArguments(topology, step.host, step.server))
    case "node-remove":
      return on(step.name, ["leave"])
    case "workload-run":
      return on(step.workload.host, ["run", "-d", ...workloadWords(step.workload)]) + remarks(step.workload)
    case "workload-exec":
      return inside(step.workload, step.command)
    case "workload-address":
      return inside(step.workload, ["ip", "addr", "replace", step.address, "dev", step.dev])
    case "workload-route":
      return inside(step.workload, ["ip", "route", "replace", ...routeWords(step.route)])
    case "workload-sysctl":
      return inside(step.workload, ["sysctl", "-w", `${step.key}=${step.value}`])
    case "workload-continue":
      return inside(step.workload, ["sh", "-c", "pkill -CONT --ns $$ --nslist net"])
    case "workload-remove":
      return on(step.host, ["rm", "--force", step.name])
    case "part":
      return on(server.name, step.words)
    default:
      return on(server.name, objectWords(step))
  }
}

function objectWords(step: Extract<ClusterStep, { do: `${"tenant" | "network"}-${string}` }>): string[] {
  switch (step.do) {
    case "tenant-create":
    case "tenant-update":
      return [...step.do.split("-"), ...quotaWords(step.quotas, step.do === "tenant-update")]
    case "tenant-remove":
      return ["tenant", "rm", step.name]
    case "network-create":
      return ["network", "create", ...networkWords(step.spec)]
    case "network-update":
      return ["network", "update", step.name, ...settingWords(step.update)]
    case "network-remove":
      return ["network", "rm", step.name]
    default:
      return unreachable(step)
  }
}

function quotaWords({ name, maxNetworks, maxEndpoints }: LabTenant, isUpdate: boolean): string[] {
  const unlimited = isUpdate ? "none" : null
  return [
    name,
    ...optionWords({ "--max-networks": maxNetworks ?? unlimited, "--max-endpoints": maxEndpoints ?? unlimited }),
  ]
}

function networkWords(spec: NetworkSpec): string[] {
  return [
    spec.name,
    ...(spec.subnets ?? []).flatMap(({ subnet, gateway }) => optionWords({ "--subnet": subnet, "--gateway": gateway })),
    ...(spec.noGateway ? ["--gateway", "none"] : []),
    ...optionWords({ "--router": spec.routers, "--ip-range": spec.ipRange, "--vni": spec.vni, "--mtu": spec.mtu }),
    ...settingWords({ ...spec, secure: spec.secure || undefined }),
    ...optionWords({ "--label": pairsOf(spec.labels) }),
  ]
}

function workloadWords(workload: LabWorkload): string[] {
  const words = optionWords({
    "--network": workload.networks.join(","),
    "--name": workload.name,
    "--ip": workload.address,
    "--ip6": workload.address6,
    "--mac": workload.mac,
    "--hostname": workload.hostname,
    "--label": pairsOf(workload.labels),
    "-e": workload.env,
    "-p": workload.publish,
    "--publish-from": workload.publishFrom,
    "--route": routesAtStart(workload),
    "--sysctl": pairsOf(workload.sysctls),
    "--restart": workload.restart,
    "--stop-signal": workload.stopSignal,
    "--stop-timeout": inMs(workload.stopTimeoutMs),
  })
  const command = processOf(workload)
  return command.length === 0 ? words : [...words, "--", ...command]
}

function pairsOf(values: Readonly<Record<string, string>> = {}): string[] {
  return Object.entries(values).map(([key, value]) => `${key}=${value}`)
}

/** Returns the routes to pass as `--route`. The daemon itself adds the route through a network's router. */
export function routesAtStart({ routes = [] }: LabWorkload): string[] {
  return routes.filter(({ afterExec, byRouter }) => !afterExec && !byRouter).map(({ dst, via }) => `${dst}=${via}`)
}

/** Returns a shell comment that lists the workload's settings for which `ovl run` has no option. */
function remarks({ furtherInterfaces = [], files = [], image }: LabWorkload): string {
  const parts = furtherInterfaces.map(({ network, address, address6, mac }) =>
    [`${network}:`, address, address6, mac].filter((word) => word !== null).join(" "),
  )
  for (const { source, target } of files) parts.push(source === null ? `own ${target}` : `${target} from ${source}`)
  if (image) parts.push(`image ${image}`)
  return parts.length === 0 ? "" : ` # ${withoutControls(parts.join(", "))}`
}

function settingWords(request: SettingValues): string[] {
  return SETTINGS.flatMap((row) => {
    const value = request[row.field]
    if (typeof value === "boolean") return `--${flagWord(row, value)}`
    return [value || []].flat().flatMap((each) => [`--${row.key}`, each])
  })
}
