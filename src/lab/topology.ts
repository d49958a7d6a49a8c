/**
 * A complete description of a lab: hosts on one underlay or in sites, the outside host, networks, workloads and expectations.
 * `file/` produces it from a lab file and fills in all defaults.
 */
import * as z from "zod"
import { routeSpecSchema } from "../model/routing/route.ts"
import { describeRoute } from "../model/routing/settings.ts"
import { ruleRecordSchema } from "../model/rules/rule.ts"
import { ruleKey } from "../model/rules/settings.ts"
import { nameSchema, NAME_PATTERN } from "../model/names.ts"
import { networkSpecSchema } from "../model/network.ts"
import { type ServiceSpec, serviceSpecSchema } from "../model/services/service.ts"
import { tenantRecordSchema } from "../model/tenant.ts"
import { expectationSchema } from "./expectation.ts"
import { directionsOf, type Fault, faultSchema, newFault, obstructsCluster, SWITCH_NAME } from "./faults/fault.ts"
import { type Memberships, withMembersIn } from "./faults/members.ts"
import { siteSchema, trafficSchema } from "./sites/site.ts"

const labNameSchema = z.string().regex(NAME_PATTERN)

const hostSchema = z.strictObject({
  name: nameSchema,
  /** On the underlay or in its site, with prefix length. */
  address: z.string(),
  role: z.enum(["server", "client"]),
  /** MTU of the cable: the veth pair between the host and the switch. */
  mtu: z.int(),
  /** Rate limit of the cable in each direction, bits per second; null for none. */
  rateBits: z.int().nullable(),
  /** `down`: the switch port of the cable is set down after the cluster was created. */
  cable: z.enum(["up", "down"]),
  /** Of a server's `--bind`. This and the next fields are left out unless the file has them. */
  port: z.int().optional(),
  site: nameSchema.optional(),
  /** An underlay address that the site's router translates 1:1. */
  publicAddress: z.string().optional(),
  /** Ports of the router's own address that lead to this host. */
  forward: z.array(trafficSchema).optional(),
})
export type LabHost = z.infer<typeof hostSchema>

/** Null: not fixed by the file. */
const interfaceSchema = z.strictObject({
  network: nameSchema,
  address: z.string().nullable(),
  address6: z.string().nullable(),
  mac: z.string().nullable(),
})
export type LabInterface = z.infer<typeof interfaceSchema>

const routeSchema = z.strictObject({
  /** A subnet, or `default`. */
  dst: z.string(),
  via: z.string(),
  /** Null if the kernel chooses the interface. */
  dev: z.string().nullable(),
  /** `via` is in no subnet of the workload's networks: `exec` makes it reachable. */
  afterExec: z.boolean(),
  /** Follows from the `router` of a network. The workload may replace it. */
  byRouter: z.literal(true).optional(),
})
export type LabRoute = z.infer<typeof routeSchema>

const fileSchema = z.strictObject({
  target: z.string(),
  /** Both are null for an empty directory. */
  source: z.string().nullable(),
  digest: z.string().nullable(),
})
export type LabWorkloadFile = z.infer<typeof fileSchema>

/** An address that the cluster does not know: on a wire, or on `lo`. With its prefix length. */
const ownAddressSchema = z.strictObject({ dev: z.string(), address: z.string() })
export type OwnAddress = z.infer<typeof ownAddressSchema>

/**
 * Optional fields are left out unless the file has them. A workload is replaced when its JSON differs from the saved one,
 * which an older release may have written.
 */
const workloadSchema = z.strictObject({
  name: nameSchema,
  /** Left out for `default`. Its name, and those of its networks, end in it. */
  tenant: z.string().optional(),
  host: nameSchema,
  /** The first becomes eth0. */
  networks: z.array(nameSchema).min(1),
  /** On the first network. Fixed, so that a replaced workload keeps its address; null if the cluster chooses the subnet. */
  address: z.string().nullable(),
  address6: z.string().nullable(),
  mac: z.string().nullable(),
  hostname: z.string().nullable(),
  command: z.array(z.string()),
  env: z.array(z.string()),
  publish: z.array(z.string()),
  /** The interfaces after the first that have a fixed address or MAC. */
  furtherInterfaces: z.array(interfaceSchema).optional(),
  routes: z.array(routeSchema).optional(),
  sysctls: z.record(z.string(), z.string()).optional(),
  labels: z.record(z.string(), z.string()).optional(),
  /** Argument vectors. */
  exec: z.array(z.array(z.string())).optional(),
  router: z.literal(true).optional(),
  ownAddresses: z.array(ownAddressSchema).optional(),
  files: z.array(fileSchema).optional(),
  restart: z.string().optional(),
  image: z.string().optional(),
})
export type LabWorkload = z.infer<typeof workloadSchema>

/** One for each network of the workload: eth0, eth1, ... */
export function interfacesOf({ networks, address, address6, mac, furtherInterfaces }: LabWorkload): LabInterface[] {
  return networks.map((network, at) => {
    if (at === 0) return { network, address, address6, mac }
    const fixed = furtherInterfaces?.find((each) => each.network === network)
    return fixed ?? { network, address: null, address6: null, mac: null }
  })
}

/** The inverse of `interfacesOf`. */
export function interfaceFields([first, ...further]: readonly LabInterface[]) {
  const { address = null, address6 = null, mac = null } = first ?? {}
  const fixed = further.filter((each) => (each.address ?? each.address6 ?? each.mac) !== null)
  return { address, address6, mac, ...(fixed.length > 0 && { furtherInterfaces: fixed }) }
}

/** Whether the file has the workload run something, which may configure its interfaces. */
export function runsPrograms(workload: LabWorkload): boolean {
  return hasCommand(workload) || workload.exec !== undefined
}

/** An image has a command of its own. */
export function hasCommand({ command, image }: LabWorkload): boolean {
  return command.length > 0 || image !== undefined
}

/** In the syntax of `ip route`. */
export function routeWords({ dst, via, dev }: LabRoute): string[] {
  return [dst, "via", via, ...(dev === null ? [] : ["dev", dev])]
}

const labRuleSchema = ruleRecordSchema.pick({ from: true, to: true, ports: true }).extend({ network: nameSchema })
export type LabRule = z.infer<typeof labRuleSchema>

/** A route of a network, with the texts of `routeSettings`. */
const networkRouteSchema = routeSpecSchema.extend({ network: nameSchema, from: z.string() })
export type LabNetworkRoute = z.infer<typeof networkRouteSchema>

const labTenantSchema = tenantRecordSchema.pick({ name: true, maxNetworks: true, maxEndpoints: true })
export type LabTenant = z.infer<typeof labTenantSchema>

export const topologySchema = z.strictObject({
  name: labNameSchema,
  description: z.string(),
  kvPrefix: z.string(),
  underlay: z.strictObject({ subnet: z.string(), mtu: z.int() }),
  hosts: z.array(hostSchema),
  /** Left out if there are none. */
  sites: z.array(siteSchema).optional(),
  /** A host that represents the internet: it has no routes to container addresses. */
  outside: z.strictObject({ name: nameSchema, underlay: z.string(), address: z.string() }),
  /** Pairs of hosts whose link is down. */
  cuts: z.array(z.tuple([nameSchema, nameSchema])),
  /** All other faults of the file; left out if there are none. */
  faults: z.array(faultSchema).optional(),
  networks: z.array(networkSpecSchema),
  /** This and the next three are left out if there are none. */
  tenants: z.array(labTenantSchema).optional(),
  rules: z.array(labRuleSchema).optional(),
  routes: z.array(networkRouteSchema).optional(),
  services: z.array(serviceSpecSchema).optional(),
  workloads: z.array(workloadSchema),
  expect: z.array(expectationSchema),
})
export type Topology = z.infer<typeof topologySchema>

/** `<service>.<network>`. */
export function qualifiedName({ name, network }: Pick<ServiceSpec, "name" | "network">): string {
  return `${name}.${network}`
}

/** Equal for equal rules. */
export function ruleName(rule: LabRule): string {
  return ruleKey(rule.network, rule)
}

/** Equal for the routes of which a network has only one. */
export function routeName(route: LabNetworkRoute): string {
  return `${route.network} ${describeRoute(route)}`
}

/** The options of `route add` that name the router. */
export function routerWords({ via, nodes = [], device }: LabNetworkRoute): string[] {
  if (via !== undefined) return ["--via", via]
  return [...[...new Set(nodes)].flatMap((node) => ["--node", node]), ...(device ? ["--device", device] : [])]
}

/** The host whose daemon creates the cluster (`ovl serve`). */
export function firstServer(topology: Topology): LabHost {
  return topology.hosts.find((host) => host.role === "server")!
}

export function faultsOfFile({ hosts, cuts, faults = [] }: Topology): Fault[] {
  const cables = hosts.filter(({ cable }) => cable === "down").map(({ name }) => [name, SWITCH_NAME])
  const down = (ends: string[]) =>
    newFault({ kind: "down", of: "nodes", groups: ends.map((end) => [end]), source: "file" })
  return [...cuts.map(down), ...cables.map(down), ...faults]
}

export function membershipsOf({ workloads }: Pick<Topology, "workloads">): Memberships {
  return new Map(workloads.map(({ name, networks }) => [name, networks]))
}

/** The topology in which `areConnected` denies exactly the pairs of these faults. */
export function cutBy(topology: Topology, faults: readonly Fault[]): Topology {
  const memberships = membershipsOf(topology)
  const cuts = faults.flatMap((fault) => directionsOf(withMembersIn(fault, memberships)))
  const cableOf = (name: string) => (cuts.some(([a, b]) => a === name && b === SWITCH_NAME) ? "down" : "up")
  return { ...topology, cuts, hosts: topology.hosts.map((host) => ({ ...host, cable: cableOf(host.name) })) }
}

/** Whether no fault of the topology is on the direct way between two hosts, or two workloads. */
export function areConnected({ hosts, cuts }: Topology, a: string, b: string): boolean {
  if (a === b) return true
  const ends = [a, b].map((name) => hosts.find((host) => host.name === name))
  const routers = ends[0]?.site === ends[1]?.site ? [] : ends.map((host) => host?.site)
  const way = [a, b, ...routers, SWITCH_NAME]
  return !ends.some((host) => host?.cable === "down") && !cuts.some((cut) => cut.every((name) => way.includes(name)))
}

/** Hosts that are connected to a server with a quorum despite these faults; empty if no server can be elected. */
export function hostsWithLeader(whole: Topology, faults: readonly Fault[]): LabHost[] {
  const topology = cutBy(whole, faults.filter(obstructsCluster))
  const servers = topology.hosts.filter((host) => host.role === "server")
  const votes = (server: LabHost) => servers.filter((each) => areConnected(topology, server.name, each.name)).length
  const leader = servers.find((server) => votes(server) > servers.length / 2)
  return leader ? topology.hosts.filter((host) => areConnected(topology, host.name, leader.name)) : []
}
