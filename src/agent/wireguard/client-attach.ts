/** Implements `attach --wireguard`: creates the endpoint of a WireGuard client, or confirms its existing endpoint. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { bareIp, canonicalIp } from "../../model/addresses/ip.ts"
import { addressesOf, type AttachSpec, type EndpointRecord, isOfWorkload } from "../../model/endpoints/endpoint.ts"
import { WIREGUARD_PROGRAM } from "../../model/endpoints/endpoint-kind.ts"
import { requireFeature } from "../../model/versions/features.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { outsideAddresses } from "../../model/nodes/node-addresses.ts"
import { mappingsOverlap, parsePortMapping } from "../../model/ports/port-mapping.ts"
import { wireguardMissing } from "../../model/tunnel/wireguard.ts"
import { udpPort } from "../../model/wireguard/client-namespace.ts"
import type { ClientSpec, Server } from "../../model/wireguard/schemas.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"
import type { AgentContext } from "../components.ts"
import type { EndpointManager } from "../endpoints/endpoint-manager.ts"
import type { ServerKeys } from "./server-keys.ts"
import type { ClientNamespaces } from "./client-namespaces.ts"

/** WireGuard's customary port, and how many are tried from there on. */
const FIRST_PORT = 51_820
const PORTS_TRIED_MAX = 1_024
/** The most WireGuard clients of one network on one node. Each packet passes three routing rules per client in turn. */
const CLIENTS_MAX = 100
const OTHER_FIELDS = [
  "netns",
  "pid",
  "container",
  "tap",
  "user",
  "host",
  "expose",
  "publish",
  "publishFrom",
  "ifname",
  "egress",
] as const

export interface ClientAttachOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "cluster"> {
  kernel: { tunnel: Pick<Kernel["tunnel"], "implementation"> }
  replica: Pick<ClusterStateReplica, "waitForRevision">
  endpoints: Pick<EndpointManager, "attach" | "detach" | "allocator">
  clientNamespaces: ClientNamespaces
  keys: ServerKeys
}

type NamedSpec = AttachSpec & { name: string }

export class ClientAttach {
  readonly #deps: ClientAttachOptions
  readonly #queue = new KeyedQueue()

  constructor(options: ClientAttachOptions) {
    this.#deps = options
  }

  /**
   * Attaches a WireGuard client. Errors: options_conflict, wireguard_missing, wireguard_differs, wireguard_key_taken,
   * wireguard_full, wireguard_failed, port_taken, nodes_too_old, and the errors of `EndpointManager.attach`.
   */
  async attach(client: ClientSpec, request: AttachSpec): Promise<EndpointRecord> {
    const { clusterState, kernel, clientNamespaces } = this.#deps
    const network = clusterState.get("networks", request.network)
    const spec = checkSpec(request, network)
    requireFeature(clusterState, "wireguard_clients", "--wireguard")
    if (kernel.tunnel.implementation() === null) throw wireguardMissing(`cannot attach ${spec.name}`)
    return this.#queue.run(network.id, () =>
      clientNamespaces.holding(network.id, (netns) => {
        const existing = clientNamespaces.clientsOn(network.id).find((each) => isOfWorkload(each, spec.name))
        return existing ? this.#confirm(existing, client, spec) : this.#create(network, client, { ...spec, netns })
      }),
    )
  }

  async #create(network: NetworkRecord, client: ClientSpec, spec: NamedSpec): Promise<EndpointRecord> {
    const { endpoints, clientNamespaces, keys } = this.#deps
    const others = clientNamespaces.clientsOn(network.id).sort((a, b) => (a.created < b.created ? -1 : 1))
    if (others.length >= CLIENTS_MAX)
      throw new OvlError(
        "wireguard_full",
        `network ${network.name} has ${CLIENTS_MAX} WireGuard clients on this node`,
        {
          hint: "attach the client on another node",
        },
      )
    const { publicKey } = keys.ensure(network.id)
    const holder = client.publicKey === publicKey ? "this node" : others.find(hasKey(client.publicKey))?.name
    if (holder !== undefined)
      throw new OvlError("wireguard_key_taken", `cannot attach ${spec.name}: ${holder} has that public key`, {
        hint: "give each client a key of its own, or leave out --public-key",
      })
    const newest = others.at(-1)?.owner?.server
    const reserved = newest ? null : this.#reservePort(network, spec.name, client.publicPort)
    try {
      const server = withRequested(newest ?? this.#firstServer(reserved!.port), client, publicKey)
      const owner = { program: WIREGUARD_PROGRAM, id: client.publicKey, ifname: "", server }
      const endpoint = await endpoints.attach({ ...spec, egress: false, owner })
      const failure = await clientNamespaces.sync(network.id)
      if (failure === null) return endpoint
      await endpoints.detach(endpoint.id)
      throw failure
    } finally {
      reserved?.release()
    }
  }

  /**
   * Repeats the attach of an existing client. Its record gets the server address and key of the new configuration file.
   */
  async #confirm(endpoint: EndpointRecord, client: ClientSpec, spec: NamedSpec): Promise<EndpointRecord> {
    const { cluster, replica, keys, clientNamespaces } = this.#deps
    const { id, name, networkId } = endpoint
    const differing = differingOption(endpoint, client, spec)
    if (differing)
      throw new OvlError("wireguard_differs", `WireGuard client ${name} exists, and differs in ${differing}`, {
        hint: `leave out ${differing} to print its file again, or run \`ovl detach ${name}\` first`,
      })
    const server = withRequested(endpoint.owner!.server!, client, keys.ensure(networkId).publicKey)
    const owner = { ...endpoint.owner!, server }
    if (!Bun.deepEquals(owner, endpoint.owner))
      await replica.waitForRevision((await cluster.updateEndpoints([{ id, owner }])).revision)
    const failure = await clientNamespaces.sync(networkId)
    if (failure) throw failure
    return { ...endpoint, owner }
  }

  #firstServer(port: number): Omit<Server, "publicKey"> {
    const node = this.#deps.clusterState.nodes.get(this.#deps.nodeId)!
    return { port, publicAddress: node.publicName ?? outsideAddresses(node)[0] ?? node.address, publicPort: port }
  }

  #reservePort(network: NetworkRecord, workload: string, requested: number | undefined) {
    const { clusterState, endpoints } = this.#deps
    const reserve = (port: number) => {
      // The mapping goes through the parser, because the parser refuses VXLAN's port.
      const ports = [parsePortMapping(`${port}:${port}/udp`)]
      return { port, ...endpoints.allocator.reservePorts({ workload, networks: [network], ports }, false) }
    }
    const servicePorts = [...clusterState.publishedServices.values()].flatMap(({ publish }) => publish)
    for (let port = requested ?? FIRST_PORT; ; port++) {
      const isLast = requested !== undefined || port === FIRST_PORT + PORTS_TRIED_MAX
      if (!isLast && servicePorts.some((each) => mappingsOverlap(each, udpPort(port)))) continue
      try {
        return reserve(port)
      } catch (error) {
        const { code, message } = asOvlError(error)
        if (code !== "port_taken") throw error
        if (isLast) throw new OvlError(code, message, { hint: "choose another port with --public-address HOST:PORT" })
      }
    }
  }
}

function checkSpec(spec: AttachSpec, network: NetworkRecord): NamedSpec {
  const refusal = (why: string, hint: string) => new OvlError("options_conflict", `cannot attach: ${why}`, { hint })
  const other = OTHER_FIELDS.find((field) => spec[field] !== undefined)
  if (other) throw refusal(`${other} cannot be used with a WireGuard client`, `leave out --${other}`)
  if (spec.name === undefined) throw refusal("a WireGuard client needs a name", "set `name`")
  if (network.subnets.length === 0)
    throw refusal(
      `a WireGuard client needs an address, and network ${network.name} has no subnet`,
      "use another network",
    )
  return { ...spec, name: spec.name }
}

function hasKey(publicKey: string) {
  return ({ owner }: EndpointRecord) => owner?.id === publicKey
}

/**
 * Returns the server settings with the requested public address. An address without a port means the node's own port.
 */
function withRequested(before: Omit<Server, "publicKey">, client: ClientSpec, publicKey: string): Server {
  const { publicAddress = before.publicAddress, publicPort = client.publicAddress ? before.port : before.publicPort } =
    client
  return { publicKey, port: before.port, publicAddress, publicPort }
}

function differingOption(endpoint: EndpointRecord, client: ClientSpec, spec: AttachSpec): string | undefined {
  const addresses = addressesOf(endpoint).map(bareIp)
  const isOther = (address?: string) => address !== undefined && !addresses.includes(canonicalIp(bareIp(address)) ?? "")
  const differs = {
    "--public-key": !client.isGenerated && client.publicKey !== endpoint.owner?.id,
    "--ip": isOther(spec.ip),
    "--ip6": isOther(spec.ip6),
    "--mac": spec.mac !== undefined && spec.mac.toLowerCase() !== endpoint.mac,
    "--label": Object.entries(spec.labels ?? {}).some(([key, value]) => endpoint.labels?.[key] !== value),
  }
  return Object.entries(differs).find(([, isDifferent]) => isDifferent)?.[0]
}
