/** The daemon's side of the CNI plugin: its commands and their results. */
import * as z from "zod"
import { API_BODY_MAX_BYTES } from "../../api/body.ts"
import { type ApiRoute, route } from "../../api/route.ts"
import { OvlError, tryOr } from "../../base/errors.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import { isNamespace } from "../../linux/namespaces.ts"
import { bareIp, canonicalIp, familyOf } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { addressesOf, type EndpointOwner, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { networkMtu } from "../../model/views.ts"
import {
  attachContainer,
  type ContainerHost,
  detachEndpoint,
  disconnectEndpoint,
  endpointsOfContainer,
} from "../containers/container-attachments.ts"
import { checkOptions, ignoredOptions } from "../containers/options/option-checks.ts"
import {
  callSchema,
  type CniConfig,
  type CniResult,
  namesOf,
  NERDCTL_HOSTNAME,
  networkNamedIn,
  parseArgs,
  parseConfig,
  publishedPorts,
  requestedAddresses,
  requestedAliases,
  requestedBandwidth,
} from "./config.ts"
import { networkCalled } from "./default-network.ts"
import { givenOptions } from "./given-options.ts"
import { adoptMac, watchLaterPlugins } from "./later-plugins.ts"
import { CNI_CONFIG_MAX_BYTES, CNI_PATH, type CniCall } from "./program.ts"
import { CHOOSE_DEFAULT_HINT, type CniEnvironment, type CniVersion } from "./protocol.ts"
import { gatewaysOf, type NetworkRecord } from "../../model/networks/network.ts"

export function cniRoute(host: ContainerHost): ApiRoute {
  // Calls for one container run in turn, so that a DEL, or the next ADD, waits for an ADD whose caller was killed.
  const containers = new KeyedQueue()
  return route({
    method: "POST",
    path: CNI_PATH,
    summary: "Run a command of the CNI plugin",
    requirement: "full",
    body: callSchema,
    bodyMaxBytes: CNI_CONFIG_MAX_BYTES + API_BODY_MAX_BYTES,
    answer: { status: 200, schema: z.unknown() },
    change: "cni",
    object: ({ body: { command, containerId } }) =>
      command === "ADD" || command === "DEL" || command === "GC" ? `${command} ${containerId}`.trim() : null,
    handle: ({ body, signal }) => containers.run(body.containerId, () => runCniCommand(host, body, signal)),
  })
}

const PROGRAM = "cni"
/** How long CHECK waits for a repair in progress, and its polling interval. */
const CHECK_WAIT_MS = 3_000
const CHECK_PAUSE_MS = 100

/**
 * Runs a CNI command, and resolves to the result of ADD or to null. Errors: cni_config_invalid, cni_check_failed, and
 * the errors of `attachContainer`.
 */
async function runCniCommand(host: ContainerHost, call: CniCall, signal: AbortSignal): Promise<CniResult | null> {
  if (call.command === "DEL") return remove(host, call)
  const config = parseConfig(call.config)
  if (call.command === "ADD") return add(host, call, config, signal)
  if (call.command === "CHECK") await check(host, call, config, signal)
  if (call.command === "STATUS") checkStatus(host, config)
  if (call.command === "GC") await collectGarbage(host, config)
  return null
}

function ownerOf({ containerId: id, ifname }: Pick<CniEnvironment, "containerId" | "ifname">): EndpointOwner {
  return { program: PROGRAM, id, ifname }
}

function networkOf({ network, name }: CniConfig): string {
  return network ?? name
}

/** Returns the network that the configuration names. Errors: network_not_found, cni_default_missing. */
function resolveNetwork({ node, endpoints }: ContainerHost, config: CniConfig): NetworkRecord {
  const reference = networkOf(config)
  if (!config.default) return endpoints.resolveNetworks([reference])[0]!
  const network = networkCalled(node.clusterState.networks.values(), reference)
  if (network) return network
  throw new OvlError("cni_default_missing", `the default network ${reference} does not exist`, {
    hint: CHOOSE_DEFAULT_HINT,
  })
}

async function add(host: ContainerHost, call: CniCall, config: CniConfig, signal: AbortSignal): Promise<CniResult> {
  const args = parseArgs(call.args)
  const { names, uniqueName, aliases } = namesOf(args, call.containerId)
  const network = resolveNetwork(host, config)
  const options = givenOptions(call.config)
  const settings = { ...network, mtu: networkMtu(host.node.clusterState, network) }
  checkOptions("cni", options, settings)
  const endpoint = await attachContainer(
    host,
    {
      owner: ownerOf(call),
      network: networkOf(config),
      netns: call.netns,
      names,
      uniqueName,
      aliases: [...aliases, ...requestedAliases(config)],
      ...requestedAddresses(config, args),
      ...(isFurtherPodNetwork(call, args) ? { ports: [], egress: false } : { ports: publishedPorts(config) }),
      portsAreBound: bindsHostPorts(args),
      bandwidth: requestedBandwidth(config),
      // By default, DNS is redirected for ctr and nerdctl, which pass a path below /proc and have already written the
      // container's resolv.conf. Runtimes that apply the result's DNS settings pass a pinned namespace.
      redirectsDns: config.redirectDns ?? (call.netns.startsWith("/proc/") && !args.has("K8S_POD_NAME")),
    },
    signal,
  )
  host.optionWarnings.record(endpoint.id, ignoredOptions("cni", options, settings))
  watchLaterPlugins(host, endpoint, config.name)
  return resultOf(host.node.clusterState, endpoint, { ...call, config })
}

/**
 * Whether the call adds a pod to a network other than its first. containerd adds a pod to its networks at the same
 * time, as eth0, eth1 and so on, and passes the host ports to each. The ports and the default route belong to the first
 * network. Multus names further interfaces net1 and so on.
 */
function isFurtherPodNetwork({ ifname }: CniCall, args: ReadonlyMap<string, string>): boolean {
  return args.has("K8S_POD_NAMESPACE") && /^eth[1-9]/.test(ifname)
}

/**
 * Whether the runtime is nerdctl or Podman, which reserve published ports by listening on them. Podman is recognised by
 * passing a pod's name without a namespace.
 */
function bindsHostPorts(args: ReadonlyMap<string, string>): boolean {
  return args.has(NERDCTL_HOSTNAME) || (args.has("K8S_POD_NAME") && !args.has("K8S_POD_NAMESPACE"))
}

/** Handles DEL. It works with any configuration, without the namespace, and after the network was removed. */
async function remove(host: ContainerHost, call: CniCall): Promise<null> {
  for (const endpoint of attachmentsOf(host, call)) await disconnectEndpoint(host, endpoint)
  return null
}

/**
 * Returns the container's endpoints with the call's interface name, on the configuration's network. If the
 * configuration names no known network, it returns such endpoints on any network.
 */
function attachmentsOf(host: ContainerHost, call: CniCall): EndpointRecord[] {
  const owner = ownerOf(call)
  const reference = networkNamedIn(call.config)
  const network = reference ? tryOr(undefined, () => host.node.clusterState.findNetwork(reference)) : undefined
  return endpointsOfContainer(host, owner).filter(
    (each) => each.owner?.ifname === owner.ifname && (!network || each.networkId === network.id),
  )
}

async function check(host: ContainerHost, call: CniCall, config: CniConfig, signal: AbortSignal): Promise<void> {
  if (!config.prevResult)
    throw new OvlError("cni_config_invalid", "network configuration: CHECK requires prevResult", {
      hint: "pass the result of ADD",
    })
  const [endpoint] = attachmentsOf(host, call)
  if (!endpoint) throw checkFailed(call, `has no interface ${call.ifname} on network ${networkOf(config)}`)
  if (!isNamespace(call.netns)) throw checkFailed(call, `${call.netns} is not a network namespace`)
  const before = new Set((config.prevResult.ips ?? []).map(({ address }) => canonicalIp(bareIp(address))))
  const changed = addressesOf(endpoint).find((address) => !before.has(bareIp(address)))
  if (changed !== undefined) throw checkFailed(call, `has the address ${changed}, which is not in prevResult`)
  const end = performance.now() + CHECK_WAIT_MS
  while (!host.dataplane.interfaces.isInSync(host.node.clusterState.endpoints.get(endpoint.id) ?? endpoint)) {
    if (performance.now() > end || signal.aborted)
      throw checkFailed(call, `interface ${call.ifname} is missing or was changed`)
    await Bun.sleep(CHECK_PAUSE_MS)
  }
  await checkInterface(host, call, endpoint, config.prevResult)
}

/** Fails CHECK for changes inside the container that ovl does not repair and that cut the container off its network. */
async function checkInterface(host: ContainerHost, call: CniCall, endpoint: EndpointRecord, result: CniResult) {
  const found = host.dataplane.interfaces.observe(endpoint)
  if (!found?.up) throw checkFailed(call, `interface ${call.ifname} is down`)
  const lost = addressesOf(endpoint).find(
    (each) => !found.addresses.includes(each) && (familyOf(each) === 4 || found.ipv6),
  )
  if (lost !== undefined) throw checkFailed(call, `interface ${call.ifname} does not have the address ${lost}`)
  if (found.mac === endpoint.mac) return
  const isOfChain = result.interfaces?.some(({ mac }) => typeof mac === "string" && mac.toLowerCase() === found.mac)
  if (!isOfChain) throw checkFailed(call, `has the MAC ${found.mac}, which is not in prevResult`)
  await adoptMac(host, endpoint, found.mac)
}

function checkFailed({ containerId }: CniCall, why: string): OvlError {
  return new OvlError("cni_check_failed", `container ${containerId}: ${why}`, {
    hint: "start the container again; `ovl network inspect NETWORK --kernel` shows what differs",
  })
}

/**
 * Handles STATUS, which fails only for a fault of this configuration. If it failed without a leader, or without the
 * default network, all nodes would become not ready at once, and Kubernetes would evict pods that work. Errors:
 * network_not_found.
 */
function checkStatus(host: ContainerHost, config: CniConfig): void {
  if (!config.default && host.node.clusterState.revision > 0) resolveNetwork(host, config)
}

/**
 * Handles GC. The list of valid attachments is from one runtime only, so an endpoint that is missing there may be
 * another runtime's. Such an endpoint is removed only if its namespace is gone too.
 */
async function collectGarbage(host: ContainerHost, config: CniConfig): Promise<void> {
  const { node, dataplane } = host
  const network = node.clusterState.findNetwork(networkOf(config))
  if (!network) return
  const valid = new Set(
    (config["cni.dev/valid-attachments"] ?? []).map(({ containerID, ifname }) => `${containerID} ${ifname}`),
  )
  const unused = node.clusterState
    .endpointsOfNode(node.id)
    .filter(({ networkId, owner }) => networkId === network.id && owner?.program === PROGRAM)
    .filter((each) => !valid.has(`${each.owner!.id} ${each.owner!.ifname}`) && !dataplane.presence.hasNamespace(each))
  const results = await Promise.allSettled(unused.map((endpoint) => detachEndpoint(host, endpoint)))
  const failed = results.find((result) => result.status === "rejected")
  if (failed) throw failed.reason
}

/**
 * The result of ADD, in the form of the configuration's version. Lists the interface that the runtime asked for. The
 * egress interface is left out: runtimes would take its address for one of the container's.
 */
function resultOf(
  clusterState: ClusterState,
  endpoint: EndpointRecord,
  { version, netns, config }: { version: CniVersion; netns: string; config: CniConfig },
): CniResult {
  const network = clusterState.networks.get(endpoint.networkId)
  const before: CniResult = config.prevResult ?? {}
  const interfaces = before.interfaces ?? []
  const gateways = network ? gatewaysOf(network) : []
  const isOld = version === "0.3.1" || version === "0.4.0"
  const mtu = network ? networkMtu(clusterState, network) : undefined
  return {
    ...before,
    cniVersion: version,
    interfaces: [
      ...interfaces,
      {
        name: endpoint.ifname,
        mac: endpoint.mac,
        sandbox: netns,
        ...(version === "1.1.0" ? { mtu } : {}),
      },
    ],
    ips: [
      ...(before.ips ?? []),
      ...addressesOf(endpoint).map((address) => {
        const gateway = subnetOfAddress(network?.subnets ?? [], address)?.gateway
        return {
          ...(isOld ? { version: String(familyOf(address)) } : {}),
          address,
          ...(gateway ? { gateway } : {}),
          interface: interfaces.length,
        }
      }),
    ],
    routes: [...(before.routes ?? []), ...defaultRoutes(endpoint)],
    dns: dnsOf(gateways, config),
  }
}

function defaultRoutes({ egress, routes = [] }: EndpointRecord): { dst: string; gw: string }[] {
  if (!egress) return routes.map(({ via }) => ({ dst: familyOf(via) === 4 ? "0.0.0.0/0" : "::/0", gw: via }))
  const ipv6 = egress.gateway6 ? [{ dst: "::/0", gw: bareIp(egress.gateway6) }] : []
  return [{ dst: "0.0.0.0/0", gw: bareIp(egress.gateway) }, ...ipv6]
}

/**
 * Returns the result's DNS settings. The network's gateway comes first: it resolves container names and forwards the
 * rest.
 */
function dnsOf(gateways: readonly string[], { dns, runtimeConfig }: CniConfig) {
  const wanted = runtimeConfig?.dns ?? dns ?? {}
  const servers = wanted.servers ?? wanted.nameservers ?? []
  const search = wanted.searches ?? wanted.search ?? []
  return {
    nameservers: [...new Set([...gateways.slice(0, 1), ...servers])],
    ...(wanted.domain ? { domain: wanted.domain } : {}),
    ...(search.length > 0 ? { search } : {}),
    ...(wanted.options?.length ? { options: wanted.options } : {}),
  }
}
