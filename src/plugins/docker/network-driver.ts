/**
 * Docker's network driver. Docker moves the interface into the container itself, and adds its own bridge for egress and
 * published ports, as it does with its own overlay, unless the answer to Join has a gateway.
 */
import * as z from "zod"
import { subnetsWithoutAddress } from "../../overlay/port-name.ts"
import { type Family, familyOf, bareIp } from "../../model/addresses/ip.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { portsBehindRouter, routerRoutes } from "../../model/routing/router-routes.ts"
import { multicastRoutes } from "../../overlay/desired-network.ts"
import { OPTION_LABELS } from "../containers/options/option-checks.ts"
import { INTERFACE_NAME_OPTION, INTERFACE_PREFIX_OPTION } from "../containers/options/option-table.ts"
import { ADDRESS_SPACE, CAPABILITIES, type PluginCalls } from "./plugin-socket.ts"
import type { ContainerEndpoints } from "./endpoints/container-endpoints.ts"
import { mirroredNetwork, type PluginContext } from "./host.ts"
import type { HostsFiles } from "./names/hosts-files.ts"
import type { GatewayNetwork } from "./networks/gateway-network.ts"
import type { NewNetwork } from "./networks/network-adoption.ts"
import type { NetworkMirror } from "./networks/network-mirror.ts"
import type { ContainerEgress } from "./options/container-egress.ts"
import type { ContainerRoutes } from "./options/container-routes.ts"
import type { ContainerOptions } from "./options/container-options.ts"
import type { DockerPorts } from "./options/docker-ports.ts"
import { type GatewayPorts, portMapSchema } from "./options/gateway-ports.ts"
import type { GroupRoutes } from "./options/group-routes.ts"
import { routesAtGateway } from "../../model/networks/single-interface.ts"
import { subnetOfAddress, subnetTexts } from "../../model/addresses/network-subnets.ts"

/** Route type of libnetwork: the destination is on the link. */
const CONNECTED_ROUTE = 1

const poolsSchema = z
  .array(
    z.object({
      AddressSpace: z.string(),
      Pool: z.string(),
      Gateway: z.string().nullish(),
      AuxAddresses: z.record(z.string(), z.unknown()).nullish(),
    }),
  )
  .nullish()
const networkSchema = z.object({ NetworkID: z.string() })
const creationSchema = networkSchema.extend({
  Options: z
    .object({
      "com.docker.network.generic": z.record(z.string(), z.string()).nullish(),
      "com.docker.network.internal": z.boolean().nullish(),
    })
    .nullish(),
  IPv4Data: poolsSchema,
  IPv6Data: poolsSchema,
})
const endpointSchema = networkSchema.extend({ EndpointID: z.string() })
const endpointCreationSchema = endpointSchema.extend({
  Interface: z
    .object({ Address: z.string().nullish(), AddressIPv6: z.string().nullish(), MacAddress: z.string().nullish() })
    .nullish(),
  Options: z.object({ [INTERFACE_NAME_OPTION]: z.string().optional() }).nullish(),
})
const PORTS_OPTION = "com.docker.network.portmap"
const portOptionsSchema = z.object({ [PORTS_OPTION]: portMapSchema }).nullish()
const connectivitySchema = endpointSchema.extend({ Options: portOptionsSchema })
const joinSchema = endpointSchema.extend({ SandboxKey: z.string(), Options: portOptionsSchema })

export function networkCalls(mirror: NetworkMirror): PluginCalls {
  return {
    "NetworkDriver.CreateNetwork": async (params) => {
      const network = newNetwork(creationSchema.parse(params))
      const { defaultSubnets, reserved } = mirror.adoption
      const subnets = subnetTexts(network.pools)
      if (defaultSubnets.observe(network.options, subnets))
        return { Err: "ovl only asked for the next default subnet; no fault" }
      await mirror.created(network).finally(() => defaultSubnets.answered(network.dockerId))
      // Compose creates its next network at once, before the cluster has this one.
      if (!network.pools[0]?.isOfDocker) reserved.created(network.dockerId, subnets)
      return {}
    },
    "NetworkDriver.DeleteNetwork": async (params) => {
      await mirror.removed(networkSchema.parse(params).NetworkID)
      return {}
    },
  }
}

function newNetwork({ NetworkID, Options, IPv4Data, IPv6Data }: z.infer<typeof creationSchema>): NewNetwork {
  return {
    dockerId: NetworkID,
    options: Options?.["com.docker.network.generic"] ?? {},
    internal: Options?.["com.docker.network.internal"] ?? false,
    pools: [...(IPv4Data ?? []), ...(IPv6Data ?? [])].map(({ AddressSpace, Pool, Gateway, AuxAddresses }) => ({
      subnet: Pool,
      gateway: Gateway ?? "",
      hasAuxAddresses: Object.keys(AuxAddresses ?? {}).length > 0,
      isOfDocker: AddressSpace !== ADDRESS_SPACE,
    })),
  }
}

interface ContainerFeatures {
  egress: ContainerEgress
  routes: ContainerRoutes
  gatewayNetwork: GatewayNetwork
  groupRoutes: GroupRoutes
  options: ContainerOptions
  ports: DockerPorts
  gatewayPorts: GatewayPorts
  hostsFiles: HostsFiles
}

export function endpointCalls(
  { node, state, usable, kernel }: PluginContext,
  mirror: NetworkMirror,
  endpoints: ContainerEndpoints,
  { egress, routes, gatewayNetwork, groupRoutes, options, ports, gatewayPorts, hostsFiles }: ContainerFeatures,
): PluginCalls {
  /** The interface names that users ask for, by Docker's endpoint. Only CreateEndpoint tells them, and Join needs them. */
  const interfaceNames = new Map<string, string | undefined>()
  return {
    "NetworkDriver.GetCapabilities": () => {
      endpoints.engineStarted()
      return CAPABILITIES
    },
    "NetworkDriver.CreateEndpoint": async (params) => {
      const { NetworkID, EndpointID, Interface, Options } = endpointCreationSchema.parse(params)
      await usable
      const { mac } = await endpoints.bind({
        networkId: await mirror.networkIdOf(NetworkID),
        dockerNetwork: NetworkID,
        dockerEndpoint: EndpointID,
        addresses: [Interface?.Address, Interface?.AddressIPv6].flatMap((address) => address || []),
        mac: Interface?.MacAddress || null,
      })
      interfaceNames.set(EndpointID, Options?.[INTERFACE_NAME_OPTION])
      // Docker refuses an answer with a field that it has set itself.
      return { Interface: Interface?.MacAddress ? {} : { MacAddress: mac } }
    },
    "NetworkDriver.DeleteEndpoint": async (params) => {
      const { EndpointID } = endpointSchema.parse(params)
      interfaceNames.delete(EndpointID)
      await endpoints.remove(EndpointID)
      return {}
    },
    "NetworkDriver.Join": async (params) => {
      const { NetworkID, EndpointID, SandboxKey, Options } = joinSchema.parse(params)
      await usable
      await endpoints.recoverBinding(NetworkID, EndpointID)
      await endpoints.resolvers.holders.admit(EndpointID)
      const { endpoint, sandbox } = endpoints.join(EndpointID, SandboxKey)
      routes.joined(endpoint.id, sandbox)
      ports.joined(sandbox, Options?.[PORTS_OPTION] ?? [])
      await egress.joined(sandbox)
      void options.joined(EndpointID)
      const network = node.clusterState.get("networks", endpoint.networkId)
      // Docker refuses an address that any route overlaps. So the blocking routes that a secure network has left in a
      // running container are moved out of its main table.
      const subnets = subnetTexts(network.subnets)
      kernel.tunnel.admitSubnets(sandbox, subnets, "overlapping")
      const others = endpoints.inSandbox(sandbox).filter(({ id }) => id !== endpoint.id)
      const hasMulticast = others.some(({ networkId }) => node.clusterState.networks.get(networkId)?.multicast)
      const answer = joinAnswer(endpoint, network, hasMulticast, interfaceNames.get(EndpointID))
      if (!network.internal && !answer.Gateway && !answer.GatewayIPv6) await gatewayNetwork.ensure()
      return answer
    },
    // This is Docker's last call before a container's command starts (getPortMapInfo in connectToNetwork).
    "NetworkDriver.EndpointOperInfo": async (params) => {
      await usable
      // Docker ignores an error of this call, so a call that has lost its body applies to all starting containers.
      for (const id of params === null ? endpoints.joining() : [endpointSchema.parse(params).EndpointID]) {
        const sandbox = state.bindings.get(id)?.sandbox
        if (sandbox) endpoints.starting(sandbox)
        if (sandbox) await egress.starting(sandbox)
        await hostsFiles.correct(id)
        routes.update()
        if (sandbox) groupRoutes.starting(sandbox)
      }
      return { Value: {} }
    },
    // Docker makes this call for the endpoint with the default route. That is ovl's only on a network with `--router`
    // or `--single-interface`.
    "NetworkDriver.ProgramExternalConnectivity": async (params) => {
      await usable
      const { NetworkID, EndpointID, Options } = connectivitySchema.parse(params)
      const [router] = mirroredNetwork({ node, state }, NetworkID)?.routers ?? []
      if (router && Options?.[PORTS_OPTION]?.length) throw portsBehindRouter("the container", router)
      await gatewayPorts.set(EndpointID, Options?.[PORTS_OPTION] ?? [])
      return {}
    },
    "NetworkDriver.RevokeExternalConnectivity": async (params) => {
      await usable
      await gatewayPorts.set(endpointSchema.parse(params).EndpointID, [])
      return {}
    },
    "NetworkDriver.Leave": async (params) => {
      const { EndpointID } = endpointSchema.parse(params)
      const sandbox = state.bindings.get(EndpointID)?.sandbox
      hostsFiles.restore(EndpointID)
      await endpoints.leave(EndpointID).finally(() => sandbox && egress.left(sandbox))
      ports.update()
      return {}
    },
  }
}

/**
 * Builds the answer to Join. `hasMulticast` is true if another interface of the container already has the multicast
 * routes, which Docker would fail to add a second time. Docker ignores `DstName` before 29.10.
 */
function joinAnswer(endpoint: EndpointRecord, network: NetworkRecord, hasMulticast: boolean, DstName?: string) {
  const addresses = addressesOf(endpoint)
  const subnets = subnetTexts(network.subnets)
  const multicast = network.multicast && !hasMulticast ? multicastRoutes(addresses) : []
  const onLink = [
    ...subnetsWithoutAddress(addresses, subnets),
    ...multicast.flatMap((each) => (each.isLocal ? [] : each.dst)),
  ]
  const routers = routesAtGateway(network)
    ? addresses.flatMap((address) => subnetOfAddress(network.subnets, bareIp(address))?.gateway ?? [])
    : routerRoutes({ ...endpoint, network }).map(({ via }) => via)
  const router = (family: Family) => routers.find((each) => familyOf(each) === family)
  const DstPrefix = network.labels[OPTION_LABELS.driver + INTERFACE_PREFIX_OPTION] || "eth"
  return {
    InterfaceName: { SrcName: endpoint.ifname, DstPrefix, DstName },
    StaticRoutes: onLink.map((Destination) => ({ Destination, RouteType: CONNECTED_ROUTE })),
    Gateway: router(4),
    GatewayIPv6: router(6),
  }
}
