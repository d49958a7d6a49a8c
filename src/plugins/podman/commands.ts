/** The calls of netavark and Podman, in the daemon. */
import * as z from "zod"
import { type Route, route } from "../../api/route.ts"
import { OvlError } from "../../base/errors.ts"
import { ADDRESS_BITS, familyOf, formatSubnet, parseIp, subnetSize } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import { addressesOf } from "../../model/endpoint.ts"
import type { NetworkRecord, NetworkSpec } from "../../model/network.ts"
import type { PortMapping } from "../../model/port-mapping.ts"
import {
  attachContainer,
  type ContainerHost,
  disconnectEndpoint,
  findAttachment,
} from "../containers/container-attachments.ts"
import { checkEncryption, hostAddress, protocolOf, specOfOptions } from "../containers/network-options.ts"
import { podmanNetwork } from "../containers/integrations.ts"
import { PODMAN_PATH } from "./program.ts"

const PROGRAM = "podman"
const PORTS_MAX = 1_024

const networkSchema = z.looseObject({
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
  internal: z.boolean().nullish(),
  ipv6_enabled: z.boolean().nullish(),
  labels: z.record(z.string(), z.string()).nullish(),
  options: z.record(z.string(), z.string()).nullish(),
})
type PodmanNetwork = z.infer<typeof networkSchema>

const containerSchema = z.object({
  container_id: z.string(),
  container_name: z.string(),
  port_mappings: z
    .array(
      z.object({
        container_port: z.int().min(1).max(65_535),
        host_ip: z.string().nullish(),
        host_port: z.int().min(1).max(65_535),
        protocol: z.string(),
        range: z.int().min(0).max(65_535).nullish(),
      }),
    )
    .max(PORTS_MAX)
    .nullish(),
  network: networkSchema,
  network_options: z.object({
    aliases: z.array(z.string()).nullish(),
    interface_name: z.string(),
    static_ips: z.array(z.string()).nullish(),
    static_mac: z.string().nullish(),
  }),
})
type PodmanContainer = z.infer<typeof containerSchema>

export function podmanRoute(host: ContainerHost): Route {
  return route({
    method: "POST",
    path: PODMAN_PATH,
    summary: "Run a call of Podman's network plugin",
    requirement: "full",
    body: z.discriminatedUnion("call", [
      z.strictObject({ call: z.literal("create"), netns: z.string(), input: networkSchema }),
      z.strictObject({ call: z.literal("setup"), netns: z.string(), input: containerSchema }),
      z.strictObject({ call: z.literal("teardown"), netns: z.string(), input: containerSchema }),
    ]),
    answer: { status: 200, schema: z.unknown() },
    change: "podman",
    object: ({ body }) => `${body.call} ${body.call === "create" ? body.input.name : body.input.container_name}`,
    handle({ body, signal }): Promise<unknown> {
      if (body.call === "create") return createNetwork(host, body.input)
      if (body.call === "setup") return setup(host, body.netns, body.input, signal)
      return teardown(host, body.input)
    },
  })
}

/** A network that the cluster has already is taken if it fits. Errors: those of a network's creation. */
async function createNetwork({ node }: ContainerHost, wanted: PodmanNetwork): Promise<object> {
  const known = node.catalog.findNetwork(wanted.name)
  let network: NetworkRecord
  if (known?.name === wanted.name) network = known
  else {
    const created = await node.cluster.createNetwork(specOf(wanted))
    await node.waitForRevision(created.revision)
    network = created.network
  }
  checkEncryption(wanted.options ?? {}, network)
  if (network === known) checkFits(specOf(wanted), network)
  // Podman accepts neither another id nor another name or driver.
  return { ...wanted, ...podmanNetwork(network), id: wanted.id, options: wanted.options ?? {} }
}

/** `podman network rm` leaves the cluster's network, so a `create` after it may ask for other settings. */
function checkFits(spec: NetworkSpec, network: NetworkRecord): void {
  const fits = (field: keyof NetworkSpec & keyof NetworkRecord) => !spec[field] || spec[field] === network[field]
  const hasEach = (field: "subnet" | "gateway") =>
    (spec.subnets ?? []).every((each) => !each[field] || network.subnets.some((own) => own[field] === each[field]))
  const [option] =
    Object.entries({
      "--internal": spec.internal === network.internal,
      "--subnet": hasEach("subnet"),
      "--gateway": hasEach("gateway"),
      "--ip-range": fits("ipRange"),
      "-o": (["mtu", "vni", "multicast", "allowSpoof"] as const).every(fits),
    }).find(([, isSame]) => !isSame) ?? []
  if (option === undefined) return
  throw new OvlError("network_name_taken", `network ${network.name}: exists in the cluster and differs in ${option}`, {
    kind: "conflict",
    hint: `remove it first: ovl network rm ${network.name}`,
  })
}

function specOf({ name, subnets, internal, ipv6_enabled, labels, options }: PodmanNetwork): NetworkSpec {
  const range = subnets?.find(({ lease_range }) => lease_range)?.lease_range
  const given = (subnets ?? []).map(({ subnet, gateway }) => ({ subnet, ...(gateway ? { gateway } : {}) }))
  if (ipv6_enabled && !given.some(({ subnet }) => familyOf(subnet) === 6))
    throw new OvlError("container_option_unsupported", `network ${name}: --ipv6 requires an IPv6 --subnet`, {
      kind: "invalid",
      hint: "name both subnets, such as --subnet 10.65.10.0/24 --subnet fd00:10::/64",
    })
  return {
    name,
    ...(given.length > 0 ? { subnets: given } : {}),
    ...(range ? { ipRange: cidrOfRange(range.start_ip, range.end_ip) } : {}),
    ...specOfOptions(options ?? {}),
    internal: internal ?? false,
    labels: labels ?? {},
  }
}

/** Podman passes `--ip-range CIDR` as its second and its last address. Errors: ip_range_invalid. */
function cidrOfRange(start: string, end: string): string {
  const [first, last] = [parseIp(start), parseIp(end)]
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

async function setup(
  host: ContainerHost,
  netns: string,
  container: PodmanContainer,
  signal: AbortSignal,
): Promise<object> {
  const { container_id: id, container_name: name, network, network_options: options } = container
  const record = host.endpoints.resolveNetworks([network.name])[0]!
  checkEncryption(network.options ?? {}, record)
  const ips = options.static_ips ?? []
  const endpoint = await attachContainer(
    host,
    {
      owner: { program: PROGRAM, id, ifname: options.interface_name },
      network: network.name,
      netns,
      names: [name],
      aliases: options.aliases ?? [],
      ip: ips.find((each) => familyOf(each) === 4),
      ip6: ips.find((each) => familyOf(each) === 6),
      mac: options.static_mac ?? undefined,
      ports: portsOf(container),
      portsAreBound: true,
    },
    signal,
  )
  const subnets = addressesOf(endpoint).map((ipnet) => {
    return { ipnet, gateway: subnetOfAddress(record.subnets, ipnet)?.gateway }
  })
  return {
    interfaces: { [options.interface_name]: { mac_address: endpoint.mac, subnets } },
    dns_server_ips: record.subnets.slice(0, 1).map(({ gateway }) => gateway),
    dns_search_domains: [],
  }
}

function portsOf({ port_mappings }: PodmanContainer): PortMapping[] {
  return (port_mappings ?? []).flatMap(({ container_port: port, host_ip, host_port: hostPort, protocol, range }) =>
    protocol.split(",").map((each) => {
      return { protocol: protocolOf(each), address: hostAddress(host_ip), hostPort, port, count: range || 1 }
    }),
  )
}

/** Idempotent; also succeeds after the network was removed. */
async function teardown(host: ContainerHost, { container_id: id, network, network_options }: PodmanContainer) {
  const record = host.node.catalog.findNetwork(network.name)
  const owner = { program: PROGRAM, id, ifname: network_options.interface_name }
  const endpoint = record && findAttachment(host, owner, record.id)
  if (endpoint) await disconnectEndpoint(host, endpoint)
  return null
}
