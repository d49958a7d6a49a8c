/** The calls of netavark and Podman, in the daemon. */
import * as z from "zod"
import { type ApiRoute, route } from "../../api/route.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { portSchema } from "../../model/field-schemas.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { PortMapping } from "../../model/ports/port-mapping.ts"
import {
  attachContainer,
  type ContainerHost,
  detachEndpoint,
  disconnectEndpoint,
  endpointsOfContainer,
  findAttachment,
} from "../containers/container-attachments.ts"
import { checkEncryption, hostAddress, protocolOf } from "../containers/network-options.ts"
import { checkOptions, type GivenOptions, ignoredOptions } from "../containers/options/option-checks.ts"
import { createNetwork, networkSchema } from "./network-creation.ts"
import { nameServersOf } from "./mixed-networks.ts"
import { PODMAN_PATH } from "./program.ts"
import { addRoutes } from "./routes.ts"

const PROGRAM = "podman"
const PORTS_MAX = 1_024

const containerSchema = z.object({
  container_id: z.string(),
  container_name: z.string(),
  port_mappings: z
    .array(
      z.object({
        container_port: portSchema,
        host_ip: z.string().nullish(),
        host_port: portSchema,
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
    options: z.record(z.string(), z.string()).nullish(),
  }),
})
type PodmanContainer = z.infer<typeof containerSchema>

export function podmanRoute(host: ContainerHost): ApiRoute {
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

async function setup(
  host: ContainerHost,
  netns: string,
  container: PodmanContainer,
  signal: AbortSignal,
): Promise<object> {
  const { container_id: id, container_name: name, network, network_options: options } = container
  const record = host.endpoints.resolveNetworks([network.name])[0]!
  checkEncryption(network.options ?? {}, record)
  checkOptions("podmanContainer", optionsOf(container), record)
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
  await setRoutes(host, record, endpoint, netns)
  host.optionWarnings.record(endpoint.id, ignoredOptions("podmanContainer", optionsOf(container), record))
  const subnets = addressesOf(endpoint).map((ipnet) => {
    return { ipnet, gateway: subnetOfAddress(record.subnets, ipnet)?.gateway }
  })
  return {
    interfaces: { [options.interface_name]: { mac_address: endpoint.mac, subnets } },
    dns_server_ips: nameServersOf(record),
    dns_search_domains: [],
  }
}

function optionsOf({ network_options: { static_ips, options } }: PodmanContainer): GivenOptions {
  const ips = [...new Set(static_ips)]
  const second = ips.find((ip, at) => ips.slice(0, at).some((earlier) => familyOf(earlier) === familyOf(ip)))
  return { ...options, ...(second && { "second ip": second }) }
}

/** Adds the network's static routes in the container. A failure removes the endpoint. */
async function setRoutes(host: ContainerHost, network: NetworkRecord, endpoint: EndpointRecord, netns: string) {
  const egress = endpointsOfContainer(host, endpoint.owner!).find((each) => each.egress)?.egress ?? null
  try {
    addRoutes(network, { netns, ifname: endpoint.ifname, egress })
  } catch (error) {
    await detachEndpoint(host, endpoint)
    throw error
  }
}

function portsOf({ port_mappings }: PodmanContainer): PortMapping[] {
  return (port_mappings ?? []).flatMap(({ container_port: port, host_ip, host_port: hostPort, protocol, range }) =>
    protocol.split(",").map((each) => {
      return { protocol: protocolOf(each), address: hostAddress(host_ip), hostPort, port, count: range || 1 }
    }),
  )
}

/** Detaches the container. It also succeeds if it is repeated, or after the network was removed. */
async function teardown(host: ContainerHost, { container_id: id, network, network_options }: PodmanContainer) {
  const record = host.node.clusterState.findNetwork(network.name)
  const owner = { program: PROGRAM, id, ifname: network_options.interface_name }
  const endpoint = record && findAttachment(host, owner, record.id)
  if (endpoint) await disconnectEndpoint(host, endpoint)
  return null
}
