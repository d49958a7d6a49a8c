/**
 * `podman network create -d ovl`. Podman validates name servers and routes only after the plugin's answer (networkCreate
 * in libnetwork/netavark/config.go of containers/common), so they are checked here before the cluster gets the network.
 */
import * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import {
  ADDRESS_BITS,
  familyOf,
  formatSubnet,
  parseIp,
  parseSubnet,
  subnetContains,
  subnetSize,
} from "../../model/addresses/ip.ts"
import { chooseGateway, hasFamily } from "../../model/addresses/network-subnets.ts"
import type { NetworkRecord, NetworkSpec } from "../../model/networks/network.ts"
import { commandIn, qualifiedName } from "../../model/tenants/tenant.ts"
import type { ContainerHost } from "../containers/container-attachments.ts"
import { podmanNetwork } from "../containers/integrations.ts"
import { requireKnownOptions } from "../../model/versions.ts"
import { checkClosed, checkEncryption, specOfOptions } from "../containers/network-options.ts"
import {
  checkOptions,
  type GivenOptions,
  ignoredOptions,
  labelsOfOptions,
  OPTION_LABELS,
  optionsInLabels,
} from "../containers/options/option-checks.ts"
import { splitNetworkName } from "../containers/runtime-names.ts"
import { emitSubnetWarnings } from "../containers/subnet-warnings.ts"
import { routeSchema, routeText, type StaticRoute } from "./routes.ts"
import { DRIVER_FLAGS } from "../containers/options/option-table.ts"

const textsSchema = z.record(z.string(), z.string()).nullish()

export const networkSchema = z.looseObject({
  name: z.string(),
  id: z.string(),
  driver: z.string(),
  subnets: z
    .array(
      z.object({
        subnet: z.string(),
        gateway: z.string().nullish(),
        lease_range: z.object({ start_ip: z.string(), end_ip: z.string() }).nullish(),
      }),
    )
    .nullish(),
  routes: z.array(routeSchema).nullish(),
  internal: z.boolean().nullish(),
  ipv6_enabled: z.boolean().nullish(),
  dns_enabled: z.boolean().nullish(),
  network_dns_servers: z.array(z.string()).nullish(),
  network_interface: z.string().nullish(),
  labels: textsSchema,
  options: textsSchema,
  ipam_options: textsSchema,
})
type PodmanNetwork = z.infer<typeof networkSchema>

/**
 * Creates the cluster's network for Podman, or reuses an existing network whose settings fit. Throws the errors of a
 * network's creation.
 */
export async function createNetwork(
  { node, events }: Pick<ContainerHost, "node" | "events">,
  wanted: PodmanNetwork,
): Promise<object> {
  const spec = specOf(wanted)
  if (!node.clusterState.findNetwork(wanted.name)) await node.catchUp()
  let network = node.clusterState.findNetwork(wanted.name)
  if (network && qualifiedName(network) === wanted.name) {
    checkEncryption(wanted.options ?? {}, network)
    checkClosed(wanted.options ?? {}, network)
    checkFits(spec, network)
  } else {
    const author = { node: node.clusterState.nameOf("nodes", node.id), program: "podman" }
    requireKnownOptions(node.clusterState.nodes.values(), spec)
    if (!spec.subnets) await node.hostRanges.refresh()
    const created = await node.cluster.createNetwork({
      ...spec,
      ...splitNetworkName(node.clusterState, spec.name),
      author,
    })
    await node.waitForRevision(created.revision)
    network = created.network
    emitSubnetWarnings(events, network, created.problems)
  }
  // The answer keeps the request's id, because Podman accepts neither another id nor another name or driver.
  return { ...wanted, ...podmanNetwork(network), id: wanted.id, options: wanted.options ?? {} }
}

/**
 * Throws network_name_taken if the existing network has other settings. `podman network rm` leaves the cluster's
 * network, so a later `create` may ask for other settings.
 */
function checkFits(spec: NetworkSpec, network: NetworkRecord): void {
  const fits = (field: keyof NetworkSpec & keyof NetworkRecord) => !spec[field] || spec[field] === network[field]
  const hasEach = (field: "subnet" | "gateway") =>
    (spec.subnets ?? []).every((each) => !each[field] || network.subnets.some((own) => own[field] === each[field]))
  const [wantedRoutes, routes] = [spec.labels ?? {}, network.labels].map(
    (labels) => optionsInLabels(OPTION_LABELS.podman, labels)["--route"],
  )
  const [option] =
    Object.entries({
      "--internal": spec.internal === network.internal,
      "--subnet": hasEach("subnet"),
      "--gateway": hasEach("gateway"),
      "--ip-range": fits("ipRange"),
      "--route": wantedRoutes === routes,
      "-o": fits("mtu") && fits("vni") && DRIVER_FLAGS.every(({ field, inPlace }) => inPlace || fits(field)),
    }).find(([, isSame]) => !isSame) ?? []
  if (option === undefined) return
  throw new OvlError("network_name_taken", `network ${spec.name}: exists in the cluster and differs in ${option}`, {
    hint: `choose another name, or first remove it with its rules and routes: \`${commandIn(network.tenant, `network rm ${network.name}`)}\``,
  })
}

/** Translates Podman's network into a spec. Errors: container_option_unsupported, ip_range_invalid, subnet_invalid. */
export function specOf(wanted: PodmanNetwork): NetworkSpec {
  const { name, subnets, internal, ipv6_enabled, labels, options } = wanted
  const range = subnets?.find(({ lease_range }) => lease_range)?.lease_range
  const given = (subnets ?? []).map(({ subnet, gateway }) => ({ subnet, ...(gateway ? { gateway } : {}) }))
  if (ipv6_enabled && !hasFamily(given, 6))
    throw new OvlError("container_option_unsupported", `network ${name}: --ipv6 requires an IPv6 --subnet`, {
      hint: "name both subnets, such as --subnet 10.65.10.0/24 --subnet fd00:10::/64",
    })
  const spec = {
    name,
    ...(given.length > 0 ? { subnets: given } : {}),
    ...(range ? { ipRange: cidrOfRange(range.start_ip, range.end_ip) } : {}),
    ...specOfOptions(options ?? {}),
    internal: internal ?? false,
  }
  const all = { ...options, ...flagsOf(wanted), ...routeOptions(wanted.routes ?? [], given) }
  checkOptions("podmanNetwork", all, spec)
  const kept = Object.entries(all).filter(
    ([key, value]) => key === "--route" || ignoredOptions("podmanNetwork", { [key]: value }, spec).length > 0,
  )
  return { ...spec, labels: { ...labels, ...labelsOfOptions(OPTION_LABELS.podman, Object.fromEntries(kept)) } }
}

function flagsOf(network: PodmanNetwork): GivenOptions {
  const { subnets, dns_enabled, network_dns_servers, network_interface, ipam_options } = network
  const [, second] = (subnets ?? []).flatMap(({ lease_range }) => lease_range ?? [])
  return {
    ...(second && { "second --ip-range": `${second.start_ip}-${second.end_ip}` }),
    ...(network_dns_servers?.length ? { "--dns": network_dns_servers.join(",") } : {}),
    ...(dns_enabled === false && { "--disable-dns": "" }),
    ...(network_interface ? { "--interface-name": network_interface } : {}),
    ...(ipam_options?.driver ? { "--ipam-driver": ipam_options.driver } : {}),
  }
}

/**
 * Returns the routes as options: all of them as `--route`, and the special kinds under their names in `OPTION_TABLE`.
 */
function routeOptions(routes: readonly StaticRoute[], subnets: NonNullable<NetworkSpec["subnets"]>): GivenOptions {
  const subnetOf = ({ destination, gateway }: StaticRoute) => {
    const ip = parseIp(gateway ?? "")
    if (ip?.family !== familyOf(destination)) return undefined
    return subnets.find(({ subnet }) => subnetContains(parseSubnet(subnet), ip))
  }
  const isByContainer = (route: StaticRoute) => {
    const found = subnetOf(route)
    return found && route.gateway !== chooseGateway(parseSubnet(found.subnet), found.gateway)
  }
  const kinds = {
    "--route": routes,
    "--route without a gateway on the network": routes.filter((route) => !subnetOf(route)),
    "--route to everywhere": routes.filter(({ destination }) => destination.endsWith("/0")),
    "--route by a container": routes.filter(isByContainer),
  }
  const present = Object.entries(kinds).filter(([, ofKind]) => ofKind.length > 0)
  return Object.fromEntries(present.map(([name, ofKind]) => [name, ofKind.map(routeText).join(" ")]))
}

/**
 * Restores the CIDR of `--ip-range`, which Podman passes as its second and its last address. Errors: ip_range_invalid.
 */
function cidrOfRange(start: string, end: string): string {
  const first = parseIp(start)
  const last = parseIp(end)
  if (first && last?.family === first.family) {
    const bits = (first.value ^ last.value).toString(2).length
    const subnet = { family: first.family, address: first.value & ~1n, prefix: ADDRESS_BITS[first.family] - bits }
    if (subnet.address + subnetSize(subnet) - 1n === last.value) return formatSubnet(subnet)
  }
  throw new OvlError("ip_range_invalid", `--ip-range ${start}-${end}: not a whole subnet`, {
    kind: "usage",
    hint: "write it with a prefix length, such as 10.65.10.128/25",
  })
}
