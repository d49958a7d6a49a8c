/** Implements `attach --wireguard`: creates the endpoint of a WireGuard client, or updates its existing endpoint. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { bareIp, canonicalIp, familyOf } from "../../model/addresses/ip.ts"
import { type AttachSpec, bareAddressesOf, type EndpointRecord, isOfWorkload } from "../../model/endpoints/endpoint.ts"
import { isWireguardClient, WIREGUARD_PROGRAM } from "../../model/endpoints/endpoint-kind.ts"
import { notFound } from "../../model/lookup.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { mappingsOverlap, parsePortMapping } from "../../model/ports/port-mapping.ts"
import { wireguardMissing } from "../../model/tunnel/wireguard.ts"
import { udpPort } from "../../model/wireguard/client-namespace.ts"
import { IPV6_MTU_MIN_BYTES } from "../../model/views.ts"
import type { ClientSettings, ClientSpec, Server } from "../../model/wireguard/schemas.ts"
import { publicAddressOf, type ServerConfig, withPublicAddress } from "../../model/wireguard/server-config.ts"
import { keyPairOf, newKeyPair } from "../../transport/wireguard-keys.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"
import type { AgentContext } from "../components.ts"
import type { EndpointManager } from "../endpoints/endpoint-manager.ts"
import { otherEndpoints } from "./outdated-servers.ts"
import type { ServerConfigs } from "./server-configs.ts"
import type { ClientNamespaces } from "./client-namespaces.ts"
import { waitAtMost } from "../../base/clock.ts"
import { resolveHost } from "../../transport/resolve.ts"
import { isReachableAddress } from "../../model/nodes/node-addresses.ts"
import { expiryOf } from "./client-expiry.ts"
import type { Problem } from "../../model/problem.ts"

/** WireGuard's customary port, and how many are tried from there on. */
const FIRST_PORT = 51_820
const PORTS_TRIED_MAX = 1_024
/** The most WireGuard clients of one network on one node. Each packet passes three routing rules per client in turn. */
const CLIENTS_MAX = 100
const RESOLVE_TIMEOUT_MS = 2_000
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

export interface ClientAttachOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "cluster" | "clock"> {
  kernel: { tunnel: Pick<Kernel["tunnel"], "implementation" | "refuseClosedTun"> }
  replica: Pick<ClusterStateReplica, "waitForRevision">
  endpoints: Pick<EndpointManager, "attach" | "detach" | "allocator">
  clientNamespaces: ClientNamespaces
  configs: ServerConfigs
  /** Resolves when this node's copy of the cluster state is on disk. */
  saveClusterState(): Promise<void>
}

type NamedSpec = AttachSpec & { name: string }
type KnownConfig = Partial<ServerConfig> & Pick<ServerConfig, "networkId" | "privateKey">

export class ClientAttach {
  readonly #queue = new KeyedQueue()

  constructor(private readonly deps: ClientAttachOptions) {}

  /**
   * Attaches a WireGuard client. Errors: options_conflict, wireguard_missing, wireguard_differs, wireguard_key_taken,
   * wireguard_full, wireguard_failed, port_taken, and the errors of `EndpointManager.attach`.
   */
  async attach(client: ClientSpec, request: AttachSpec): Promise<EndpointRecord> {
    const { clusterState, kernel, clientNamespaces, configs } = this.deps
    const network = clusterState.get("networks", request.network)
    const spec = checkSpec(request, network)
    checkMtu(client, network)
    if (kernel.tunnel.implementation() === null) throw wireguardMissing(`cannot attach ${spec.name}`)
    kernel.tunnel.refuseClosedTun?.(`cannot attach ${spec.name}`)
    const endpoint = await this.#queue.run(network.id, () =>
      clientNamespaces.holding(network.id, async (netns) => {
        const existing = await this.#findUnexpired(network.id, spec.name)
        return existing ? this.#update(existing, client, spec) : this.#create(network, client, { ...spec, netns })
      }),
    )
    // The next backup must have the node's key, and a reboot without a server must not bring a former client key back.
    await Promise.all([configs.copied(), this.deps.saveClusterState()])
    return endpoint
  }

  /** Returns warnings about the other clients of a client's network, and none for any other kind of endpoint. */
  attachProblems(endpoint: EndpointRecord): Problem[] {
    if (!isWireguardClient(endpoint)) return []
    const { clientNamespaces, clusterState } = this.deps
    const { networkId } = endpoint
    return otherEndpoints(endpoint, clientNamespaces.clientsOn(networkId), clusterState.nameOf("networks", networkId))
  }

  /** Returns the client of this name. An expired client that is not removed yet is detached instead. */
  async #findUnexpired(networkId: string, name: string): Promise<EndpointRecord | undefined> {
    const { clientNamespaces, endpoints, clock } = this.deps
    const found = clientNamespaces.clientsOn(networkId).find((each) => isOfWorkload(each, name))
    if (!found || clock.now() < expiryOf(found)) return found
    await endpoints.detach(found.id)
    return undefined
  }

  async #create(network: NetworkRecord, client: ClientSpec, spec: NamedSpec): Promise<EndpointRecord> {
    const { endpoints, clientNamespaces, configs } = this.deps
    const known = await configs.recover(network.id)
    const others = clientNamespaces.clientsOn(network.id)
    if (others.length >= CLIENTS_MAX) throw tooManyClients(network)
    const { port, release } = others[0]
      ? { port: others[0].owner!.server!.port, release: () => {} }
      : this.#reservePort(network, spec.name, this.#portsToTry(client, known))
    try {
      // The node's key is replaced only while no file depends on it.
      const { privateKey } = !known || (client.replacesKey && others.length === 0) ? newKeyPair() : known
      const config = this.#configFor(client, { ...known, networkId: network.id, privateKey }, port)
      const server = await this.#serverOf(config)
      checkKeyIsFree(spec.name, client.publicKey, server, others)
      const owner = {
        program: WIREGUARD_PROGRAM,
        id: client.publicKey,
        ifname: "",
        server,
        ...this.#settingsOf(client),
      }
      const endpoint = await endpoints.attach({ ...spec, egress: false, owner })
      await this.#serve(config).catch(async (error) => {
        await endpoints.detach(endpoint.id)
        throw error
      })
      return endpoint
    } finally {
      release()
    }
  }

  /** Repeats the attach of an existing client, which keeps its addresses and whatever the request leaves out. */
  async #update(endpoint: EndpointRecord, client: ClientSpec, spec: NamedSpec): Promise<EndpointRecord> {
    const { cluster, replica, endpoints, configs, clientNamespaces } = this.deps
    const { id, name, networkId } = endpoint
    const differing = differingOption(endpoint, client, spec)
    if (differing) throw clientDiffers(name, differing)
    const before = endpoint.owner!
    const known = await configs.recover(networkId)
    if (!known) throw notFound("endpoint", name)
    const config = this.#configFor(client, known, before.server!.port)
    const server = await this.#serverOf(config)
    const publicKey = client.replacesKey ? client.publicKey : before.id
    if (publicKey !== before.id) checkKeyIsFree(name, publicKey, server, clientNamespaces.clientsOn(networkId))
    const owner = { ...before, id: publicKey, server, ...this.#settingsOf(client) }
    // Labels that the client already has change nothing by themselves.
    const hasNewLabel = Object.entries(spec.labels ?? {}).some(([key, value]) => endpoint.labels?.[key] !== value)
    const labels = hasNewLabel || client.replacesKey ? (spec.labels ?? endpoint.labels) : endpoint.labels
    const hasOtherLabels = !Bun.deepEquals(labels, endpoint.labels)
    if (hasOtherLabels || !Bun.deepEquals(owner, before)) {
      const { revision } = await cluster.updateEndpoints([{ id, owner, labelsAndHealth: { labels } }])
      await replica.waitForRevision(revision)
      if (hasOtherLabels) await endpoints.allocator.records.awaitOtherNodes([endpoint], revision)
    }
    await this.#serve(config)
    return { ...endpoint, owner, labels }
  }

  /** Saves the config, and brings the network's device in step with the config and the clients. */
  async #serve(config: ServerConfig): Promise<void> {
    this.deps.configs.set(config)
    const failure = await this.deps.clientNamespaces.sync(config.networkId)
    if (failure) throw failure
  }

  get #node(): NodeRecord {
    return this.deps.clusterState.get("nodes", this.deps.nodeId)
  }

  /** Returns the config after this request. A forwarded public port is kept only while the node's port stays. */
  #configFor(client: ClientSpec, known: KnownConfig, port: number): ServerConfig {
    const publicPort = known.port === port ? known.publicPort! : port
    return withPublicAddress({ ...known, port, publicPort }, client, this.#node)
  }

  async #serverOf(config: ServerConfig): Promise<Server> {
    const { privateKey, port, publicPort } = config
    const { publicKey } = keyPairOf(privateKey)
    const server = { publicKey, port, publicAddress: publicAddressOf(config, this.#node), publicPort }
    if (canonicalIp(server.publicAddress)) return server
    // The name need not resolve on this node, or not yet.
    const lookup = resolveHost(server.publicAddress).catch(() => [])
    // Debian's /etc/hosts gives a host's own name a loopback address, which no client gets.
    const resolved = (await waitAtMost(this.deps.clock, RESOLVE_TIMEOUT_MS, lookup))?.filter(isReachableAddress)
    return resolved?.length ? { ...server, resolved } : server
  }

  #settingsOf({ nameServers, mtu, ttlMs }: ClientSpec): ClientSettings {
    return {
      ...(nameServers && { nameServers }),
      ...(mtu && { mtu }),
      ...(ttlMs && { expires: new Date(this.deps.clock.now() + ttlMs).toISOString() }),
    }
  }

  /** Returns the ports for a network's first client in order of preference, which begins with its former port. */
  #portsToTry({ publicPort }: ClientSpec, known: ServerConfig | undefined): number[] {
    const { clusterState, configs } = this.deps
    const servicePorts = [...clusterState.publishedServices.values()].flatMap(({ publish }) => publish)
    const isFree = (port: number) => !servicePorts.some((each) => mappingsOverlap(each, udpPort(port)))
    const former = known && isFree(known.port) ? [known.port] : []
    if (publicPort !== undefined) return publicPort === known?.publicPort ? [...former, publicPort] : [publicPort]
    const kept = configs.ports()
    const customary = Array.from({ length: PORTS_TRIED_MAX }, (_, index) => FIRST_PORT + index)
    return [...former, ...customary.filter((port) => isFree(port) && !kept.includes(port))]
  }

  /** Reserves the first of the ports that is free. Errors: port_taken. */
  #reservePort(network: NetworkRecord, workload: string, candidates: readonly number[]) {
    let why = `no free UDP port from ${FIRST_PORT} on`
    for (const port of candidates) {
      try {
        // The mapping goes through the parser, because the parser refuses VXLAN's port.
        const ports = [parsePortMapping(`${port}:${port}/udp`)]
        return { port, ...this.deps.endpoints.allocator.reservePorts({ workload, networks: [network], ports }, false) }
      } catch (error) {
        const { code, message } = asOvlError(error)
        if (code !== "port_taken") throw error
        why = message
      }
    }
    throw new OvlError("port_taken", why, { hint: "choose another port with --public-address HOST:PORT" })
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

function checkMtu({ mtu }: ClientSpec, { name, subnets }: NetworkRecord): void {
  if (mtu === undefined || mtu >= IPV6_MTU_MIN_BYTES || subnets.every(({ subnet }) => familyOf(subnet) === 4)) return
  throw new OvlError("options_conflict", `cannot attach: --mtu ${mtu} is too low for IPv6, which network ${name} has`, {
    hint: `use at least ${IPV6_MTU_MIN_BYTES}`,
  })
}

function checkKeyIsFree(name: string, publicKey: string, server: Server, clients: readonly EndpointRecord[]): void {
  const holder =
    publicKey === server.publicKey ? "this node" : clients.find(({ owner }) => owner?.id === publicKey)?.name
  if (holder === undefined) return
  throw new OvlError("wireguard_key_taken", `cannot attach ${name}: ${holder} has that public key`, {
    hint: "give each client a key of its own, or leave out --public-key",
  })
}

function tooManyClients({ name }: NetworkRecord): OvlError {
  return new OvlError("wireguard_full", `network ${name} has ${CLIENTS_MAX} WireGuard clients on this node`, {
    hint: "attach the client on another node",
  })
}

function clientDiffers(name: string, option: string): OvlError {
  const change = option === "--public-key" ? "add --new-key to replace its key" : `run \`ovl detach ${name}\` first`
  return new OvlError("wireguard_differs", `WireGuard client ${name} exists, and differs in ${option}`, {
    hint: `leave out ${option} to print its file again, or ${change}`,
  })
}

function differingOption(endpoint: EndpointRecord, client: ClientSpec, spec: AttachSpec): string | undefined {
  const addresses = bareAddressesOf(endpoint)
  const isOther = (address?: string) => address !== undefined && !addresses.includes(canonicalIp(bareIp(address)) ?? "")
  const differs = {
    "--public-key": !client.isGenerated && !client.replacesKey && client.publicKey !== endpoint.owner?.id,
    "--ip": isOther(spec.ip),
    "--ip6": isOther(spec.ip6),
    "--mac": spec.mac !== undefined && spec.mac.toLowerCase() !== endpoint.mac,
  }
  return Object.entries(differs).find(([, isDifferent]) => isDifferent)?.[0]
}
