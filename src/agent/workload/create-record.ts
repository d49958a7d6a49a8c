import { existsSync, statSync } from "node:fs"
import { join } from "node:path"
import { randomHex } from "../../base/random.ts"
import { processStartTime } from "../../linux/process/process.ts"
import { CONTAINER_EGRESS_IFNAME, NETNS_DIRECTORY } from "../../model/kernel/dataplane.ts"
import { DEFAULT_TENANT, foldName } from "../../model/names.ts"
import { parseWorkloadPorts } from "../../model/ports/sources.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { isDefaultRoute, isWayOut, parseRoutes, routerRoutes } from "../../model/routing/router-routes.ts"
import { parseSignal } from "../../model/workloads/signals.ts"
import { checkSysctl } from "../../model/workloads/sysctls.ts"
import type { RunSpec } from "../../model/workloads/workload.ts"
import type { AgentContext } from "../components.ts"
import type { EndpointManager } from "../endpoints/endpoint-manager.ts"
import { workdirNotFound } from "./enter.ts"
import { referenceTo } from "./network-references.ts"
import type { WorkloadRecord } from "./record.ts"
import { resolveUser } from "./workload-user.ts"
import { OvlError } from "../../base/errors.ts"
import { canonicalIp } from "../../model/addresses/ip.ts"
import { generatedName, localName, WORKLOAD_NETNS_PREFIX } from "../../model/workloads/workload-name.ts"

export interface CreateRecordOptions extends Pick<AgentContext, "clusterState" | "clock" | "random"> {
  endpoints: Pick<EndpointManager, "resolveNetworks">
}

/**
 * Returns the record of a new workload, with the defaults filled in. Errors: network_not_found, network_repeated,
 * port_mapping_invalid, address_invalid, route_invalid, sysctl_invalid, signal_invalid, user_unknown,
 * workdir_not_found.
 */
export function createRecord(
  spec: RunSpec,
  tenant: string,
  { endpoints, clusterState, clock, random }: CreateRecordOptions,
): WorkloadRecord {
  const id = randomHex(random, 64)
  const name = spec.name ?? generatedName(id)
  const networks = endpoints.resolveNetworks(spec.networks, tenant)
  const connections = connectionsOf(spec, networks)
  return {
    id,
    name,
    ...(tenant !== DEFAULT_TENANT && { tenant, tenantCreated: clusterState.get("tenants", tenant).created }),
    hostname: spec.hostname ?? name,
    command: spec.command ?? [],
    env: spec.env ?? [],
    cwd: spec.cwd ?? "/",
    callerEnv: spec.callerEnv,
    aliases: aliasesOf(spec, name),
    ...(Object.keys(spec.labels ?? {}).length > 0 && { labels: spec.labels }),
    addedHosts: (spec.addHosts ?? []).map(parseAddedHost),
    ...connections,
    sysctls: spec.sysctls && sysctlsOf(spec.sysctls),
    inheritedForwarding: [],
    ports: parseWorkloadPorts(spec),
    netns: join(NETNS_DIRECTORY, WORKLOAD_NETNS_PREFIX + localName({ name, tenant })),
    status: "running",
    process: spec.pid === undefined ? null : identifyProcess(spec.pid),
    supervisor: null,
    exitCode: null,
    reason: null,
    restart: spec.restart ?? "no",
    restartCount: 0,
    stopSignal: spec.stopSignal === undefined ? undefined : parseSignal(spec.stopSignal),
    stopTimeoutMs: spec.stopTimeoutMs,
    limits: spec.limits ?? {},
    cgroups: [],
    user: spec.user === undefined ? null : resolveUser(spec.user),
    workdir: existingDirectory(spec.workdir),
    foreground: !spec.detach,
    created: new Date(clock.now()).toISOString(),
  }
}

function connectionsOf(
  spec: RunSpec,
  networks: readonly NetworkRecord[],
): Pick<WorkloadRecord, "networks" | "routes" | "egressIfname"> {
  const routes = parseRoutes(spec.routes ?? [], networks)
  const interfaces = networks.map((network, index) => {
    const first = index === 0 ? spec : undefined
    const own = spec.addresses?.[index]
    const given = (field: "ip" | "ip6" | "mac") => first?.[field] ?? own?.[field] ?? null
    return { network, ip: given("ip"), ip6: given("ip6"), mac: given("mac") }
  })
  const references = interfaces.map(({ network, ...requested }, index) => ({
    ...referenceTo(network),
    ifname: `eth${index}`,
    requested,
  }))
  const wayOut = routes.some(isDefaultRoute) ? undefined : interfaces.find(isWayOut)
  const egressIfname = wayOut && (routerRoutes(wayOut).length > 0 ? CONTAINER_EGRESS_IFNAME : `eth${networks.length}`)
  return {
    networks: references,
    egressIfname: egressIfname ?? null,
    ...(routes.length > 0 && { routes }),
  }
}

function sysctlsOf(given: Readonly<Record<string, string>>): Record<string, string> {
  return Object.fromEntries(Object.entries(given).map(([key, value]) => [checkSysctl(key, value), value.trim()]))
}

function existingDirectory(path: string | undefined): string | null {
  if (path === undefined) return null
  if (existsSync(path) && statSync(path).isDirectory()) return path
  throw workdirNotFound(path)
}

/** Returns the pid with the start time of its process, or null if no process has that pid. */
export function identifyProcess(pid: number): WorkloadRecord["process"] {
  const startTime = processStartTime(pid)
  return startTime === null ? null : { pid, startTime }
}

/** A requested host name is also a DNS alias, as in Docker. */
function aliasesOf({ aliases = [], hostname }: RunSpec, name: string): string[] {
  const names = hostname === undefined ? aliases : [...aliases, hostname]
  const others = names.filter((alias) => foldName(alias) !== foldName(name))
  return [...new Map(others.map((alias) => [foldName(alias), alias])).values()]
}

/** A domain name has up to 253 characters (RFC 1035, section 2.3.4: 255 octets when encoded). */
const HOST_NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,252}$/

/**
 * Parses a value of `--add-host`: `NAME:ADDRESS` or `NAME=ADDRESS`, where an IPv6 address may be in brackets. Errors:
 * address_invalid (invalid).
 */
export function parseAddedHost(text: string): { name: string; address: string } {
  const separator = text.search(/[:=]/)
  const name = text.slice(0, separator)
  const address = canonicalIp(text.slice(separator + 1).replace(/^\[(.*)\]$/, "$1"))
  if (separator > 0 && HOST_NAME.test(name) && address !== null) return { name, address }
  throw new OvlError("address_invalid", `--add-host ${text}: not a name and an IP address`, {
    kind: "invalid",
    hint: "write it as --add-host NAME:ADDRESS",
  })
}
