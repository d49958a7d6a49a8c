/**
 * Manages the endpoints of containers that a runtime has started. A runtime identifies an attachment by its own
 * container id, the network and the interface. The endpoint's record keeps all three, so that nothing else has to be
 * remembered.
 */
import type { DataPlane } from "../../agent/dataplane/dataplane.ts"
import type { EndpointManager } from "../../agent/endpoints/endpoint-manager.ts"
import type { SecureContainers } from "../../agent/endpoints/secure-containers.ts"
import type { FormerAddress, FormerAddresses } from "../../agent/reservations/former-addresses.ts"
import type { Events, LocalNode } from "../../agent/node-api.ts"
import { asOvlError, nullIfNotFound, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { Bandwidth } from "../../model/kernel/dataplane.ts"
import { bareAddressesOf, type EndpointOwner, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isDomainName } from "../../model/endpoints/aliases.ts"
import { NAME_MAX_CHARS, NAME_PATTERN } from "../../model/name-rule.ts"
import { PODMAN_NAMESPACE } from "../../model/endpoints/pods.ts"
import { mappingsOverlap, type PortMapping } from "../../model/ports/port-mapping.ts"
import { setLoopbackUp } from "./container-namespace.ts"
import type { ContainerAliases } from "./names/container-aliases.ts"
import type { DnsRedirects } from "./names/dns-redirects.ts"
import type { OptionWarnings } from "./options/option-warnings.ts"
import type { UnreachableNamespaces } from "./unreachable-namespaces.ts"
import { hasGateway, type NetworkRecord } from "../../model/networks/network.ts"

/** The parts of the node that runtime calls depend on. */
export interface ContainerHost {
  node: Pick<LocalNode, "id" | "clusterState" | "cluster" | "waitForRevision" | "catchUp" | "hostRanges">
  events: Events
  endpoints: Pick<EndpointManager, "attach" | "detach" | "disconnect" | "resolveNetworks">
  dataplane: Pick<DataPlane, "interfaces" | "presence" | "reconciler">
  kernel: Pick<Kernel, "diagnostics">
  secureContainers: Pick<SecureContainers, "admit">
  optionWarnings: Pick<OptionWarnings, "record" | "replace">
  containerAliases: Pick<ContainerAliases, "fit">
  dnsRedirects: Pick<DnsRedirects, "toGateway">
  unreachable: Pick<UnreachableNamespaces, "reportIfHidden" | "clear">
  former: Pick<FormerAddresses, "all" | "unused" | "remember" | "setWithheld">
  /** Null on a lab's host, which does not ask Podman. */
  podmanNames: {
    namesToWithhold: (request: ContainerNetwork, network: NetworkRecord) => string[]
    attached: (containerId: string, withheld: readonly string[]) => void
  } | null
  log: Log
}

export interface ContainerNetwork {
  owner: EndpointOwner
  /** The network's name or id. */
  network: string
  netns: string
  /** Candidate names for the workload, best first. The first name that is free in the cluster is used. */
  names: string[]
  /**
   * The name under which the container's former addresses are kept. It is set if other containers of the runtime may
   * share the first of `names`.
   */
  uniqueName?: string
  /** Names that other containers may have too. */
  aliases: string[]
  ip?: string
  ip6?: string
  mac?: string
  ports: PortMapping[]
  /** Whether the runtime listens on the host ports itself, to reserve them. */
  portsAreBound?: boolean
  bandwidth?: Bandwidth
  /** Set to false if another network of the container has the default route, or is about to add it. */
  egress?: false
  /**
   * Whether to redirect the container's DNS queries, because the runtime does not put ovl's name server in resolv.conf.
   */
  redirectsDns?: boolean
}

/** The length of a shortened container id, as runtimes show it. */
export const SHORT_ID_CHARS = 12
const RANDOM_ID = /[0-9a-f]{64}$/

/** True for a container that Podman has attached, by netavark or by CNI. */
export function isOfPodman({ owner, netns }: Pick<EndpointRecord, "owner" | "netns">): boolean {
  return owner !== undefined && (owner.program === "podman" || PODMAN_NAMESPACE.test(netns ?? ""))
}

/** This node's endpoints of a container, on all networks. */
export function endpointsOfContainer(host: ContainerHost, { program, id }: Pick<EndpointOwner, "program" | "id">) {
  const { node } = host
  return node.clusterState.endpointsOfNode(node.id).filter(({ owner }) => owner?.program === program && owner.id === id)
}

/** Returns the container's endpoint on this network with the owner's interface name. */
export function findAttachment(
  host: ContainerHost,
  owner: EndpointOwner,
  networkId: string,
): EndpointRecord | undefined {
  return endpointsOfContainer(host, owner).find(
    (each) => each.networkId === networkId && each.owner!.ifname === owner.ifname,
  )
}

/**
 * Attaches a container. If `signal` is aborted meanwhile, the endpoint is removed again. Errors: attach_cancelled,
 * network_not_secure, and the errors of `EndpointManager.attach`.
 */
export async function attachContainer(
  host: ContainerHost,
  request: ContainerNetwork,
  signal: AbortSignal,
): Promise<EndpointRecord> {
  const { endpoints } = host
  const network = endpoints.resolveNetworks([request.network])[0]!
  host.secureContainers.admit(network, request.network, request.owner, namesFor(request, host.node.id))
  // A container of the same id may start again before its old namespace was noticed to be gone.
  const former = findAttachment(host, request.owner, network.id)
  if (former && !host.dataplane.interfaces.isInSync(former)) await detachEndpoint(host, former)
  const others = endpointsOfContainer(host, request.owner)
  const ports = network.internal ? [] : request.ports.filter((port) => !isPublished(port, others))
  if (network.internal && request.ports.length > 0)
    host.log.warn("ports are not published on an internal network", {
      network: network.name,
      container: request.owner.id,
    })
  const podmanNames = isOfPodman(request) ? host.podmanNames : null
  const withheld = podmanNames?.namesToWithhold(request, network) ?? []
  const endpoint = await attachWithFreeName(host, { ...request, ports }, others[0]?.workload, withheld)
  try {
    if (signal.aborted) throw attachCancelled(request.owner)
    setLoopbackUp(request.netns)
    // DNS is redirected only for the container's first network with a gateway, because that gateway answers for all
    // networks of the workload.
    const isFirstGateway =
      hasGateway(network) && !others.some((each) => hasGateway(host.node.clusterState.get("networks", each.networkId)))
    if (request.redirectsDns && isFirstGateway) host.dnsRedirects.toGateway(endpoint)
    const entry = rememberAddresses(host, request, endpoint)
    if (entry) host.former.setWithheld(entry, withheld)
    podmanNames?.attached(request.owner.id, withheld)
    return endpoint
  } catch (error) {
    await detachEndpoint(host, endpoint)
    throw error
  }
}

/** Returns the unused addresses that this container had before, or else that a container with its name had. */
function formerAddresses(
  { former, endpoints }: ContainerHost,
  { network, owner, names, uniqueName }: ContainerNetwork,
) {
  const unused = former
    .unused(endpoints.resolveNetworks([network])[0]!.id)
    .filter(({ manager }) => manager !== "docker")
  const isNamesake = ({ name, fixed }: FormerAddress) => name === (uniqueName ?? names[0]) && !fixed
  return unused.findLast(({ containerId }) => containerId === owner.id) ?? unused.findLast(isNamesake)
}

function rememberAddresses(
  { former }: ContainerHost,
  request: Pick<ContainerNetwork, "owner" | "names" | "uniqueName" | "netns" | "ip" | "ip6">,
  endpoint: EndpointRecord,
): FormerAddress | undefined {
  if (endpoint.ip === null) return undefined
  const { owner, names, uniqueName, netns, ip, ip6 } = request
  const fixed = (ip ?? ip6) !== undefined
  // A fixed address is remembered under the first of `names`, because a takeover of the address asks for that name.
  const name = (fixed ? undefined : uniqueName) ?? names[0] ?? owner.id
  return former.remember({
    networkId: endpoint.networkId,
    containerId: owner.id,
    name,
    manager: isOfPodman({ owner, netns }) ? "podman" : null,
    addresses: bareAddressesOf(endpoint),
    fixed,
    restarts: false,
  })
}

function attachCancelled({ id }: EndpointOwner): OvlError {
  return new OvlError("attach_cancelled", `container ${id}: the runtime did not wait for its interface`, {
    hint: "start the container again",
  })
}

/** Whether another endpoint of the container publishes the port. Runtimes pass all ports with each of its networks. */
function isPublished(port: PortMapping, others: readonly EndpointRecord[]): boolean {
  return others.some(({ ports }) => ports?.some((each) => mappingsOverlap(each, port)))
}

async function attachWithFreeName(
  host: ContainerHost,
  request: ContainerNetwork,
  known: string | undefined,
  withheld: readonly string[],
): Promise<EndpointRecord> {
  const { owner, network, netns, ip, ip6, mac, ports, portsAreBound, bandwidth } = request
  const isGiven = (name: string) => !withheld.includes(name)
  const names = known === undefined ? namesFor(request, host.node.id).filter(isGiven) : [known]
  for (const [at, name] of names.entries()) {
    // Preferred names that are taken, or too long for a workload, become aliases.
    const better = request.names.includes(name) ? request.names.slice(0, request.names.indexOf(name)) : request.names
    const aliases = host.containerAliases.fit(
      [...better.filter(isDomainName), ...request.aliases].filter((each) => each !== name && isGiven(each)),
    )
    const spec = { owner, network, netns, ip, ip6, mac, ports, portsAreBound, bandwidth, ifname: owner.ifname, name }
    try {
      const endpoint = await host.endpoints.attach({
        ...spec,
        ...aliases.fields,
        ...(withheld.length > 0 && { starting: true as const }),
        egress: request.egress,
        former: formerAddresses(host, request),
        // A container's later networks can take an address over too: a runtime may attach the network with the
        // requested address last.
        takeOver: known || withheld.length > 0 ? request.names[0] : undefined,
      })
      aliases.recorded(endpoint.id)
      host.unreachable.clear(owner.program)
      return endpoint
    } catch (error) {
      const { code } = asOvlError(error)
      if (code === "netns_invalid" || code === "netns_not_found") host.unreachable.reportIfHidden(owner.program, netns)
      if (code !== "name_taken" || at === names.length - 1) throw error
    }
  }
  throw new OvlError("internal", `container ${owner.id}: no name`)
}

/**
 * Returns the candidate names of a container. The last has a short id, and is unique in the cluster. An id that the
 * user chose is not unique, so it is hashed with the node's id.
 */
export function namesFor({ names, owner }: Pick<ContainerNetwork, "names" | "owner">, nodeId: string): string[] {
  const digits = RANDOM_ID.exec(owner.id)?.[0] ?? Bun.SHA256.hash(`${nodeId}/${owner.id}`, "hex")
  const id = digits.slice(0, SHORT_ID_CHARS)
  const valid = names.filter(isName)
  const base = (valid[0] ?? owner.program).slice(0, NAME_MAX_CHARS - SHORT_ID_CHARS - 1)
  return [...new Set([...valid, `${base}-${id}`])]
}

function isName(text: string): boolean {
  return NAME_PATTERN.test(text)
}

/** Detaches a container that may keep running: its other networks take over the default route and ports. */
export async function disconnectEndpoint(host: ContainerHost, endpoint: EndpointRecord): Promise<void> {
  const { owner, workload, netns, networkId } = endpoint
  // A container that version 0.2 started has no remembered addresses yet, so remember them now.
  if (owner && !host.former.all.some((each) => each.containerId === owner.id && each.networkId === networkId))
    rememberAddresses(host, { owner, names: [workload], netns: netns ?? "" }, endpoint)
  if (!host.dataplane.presence.hasNamespace(endpoint)) return detachEndpoint(host, endpoint)
  await host.endpoints.disconnect(endpoint).catch((error) => {
    if (host.node.clusterState.endpoints.has(endpoint.id)) throw error
    host.log.warn("cannot move a container's default route", {
      endpoint: endpoint.name,
      why: asOvlError(error).message,
    })
  })
}

/** Removes the endpoint. It is no error if the endpoint is already gone. */
export async function detachEndpoint({ endpoints }: ContainerHost, { id }: EndpointRecord): Promise<void> {
  await endpoints.detach(id).catch(nullIfNotFound)
}
