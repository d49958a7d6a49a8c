/**
 * `attach --host`: endpoints whose interface is in the host's own namespace, and their overlaps with the host's routes.
 */
import { OvlError } from "../../base/errors.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import { bareIp, parseSubnet, subnetOfInterface, subnetsOverlap } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { type AttachSpec, type EndpointRecord, isOfWorkload } from "../../model/endpoints/endpoint.ts"
import { hostDeviceName, parseExposedPorts } from "../../model/endpoints/host-device.ts"
import { endpointName } from "../../model/names.ts"
import { hasNoSubnet, type NetworkRecord } from "../../model/networks/network.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import { subnetsOf } from "../../overlay/desired-network.ts"
import { hostEndpoints } from "../../overlay/desired-rules.ts"
import { CATCH_ALL_PREFIX_MAX } from "../../overlay/egress-ipv4.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import { type EndpointCreator, requestedFields } from "./endpoint-creator.ts"
import { unencryptedHostWarnings } from "../../model/endpoints/unencrypted-host.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const NOT_FOR_HOSTS = [
  "netns",
  "pid",
  "container",
  "tap",
  "user",
  "publish",
  "publishFrom",
  "ifname",
  "egress",
] as const

export interface HostAttachmentsOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "kernel"> {
  endpoints: Pick<EndpointCreator, "allocator" | "labelsOfAttach">
  dataplane: Pick<DataPlane, "settled">
}

export class HostAttachments {
  /** One attach at a time, so that each sees the subnets of those before it. */
  readonly #queue = new KeyedQueue()

  constructor(private readonly deps: HostAttachmentsOptions) {}

  /**
   * Attaches the host itself to a network. Errors: options_conflict, expose_invalid (usage), already_connected,
   * host_subnet_overlap, ifname_taken (conflict), host_guard_refused, and those of the cluster.
   */
  async attach(spec: AttachSpec): Promise<EndpointRecord> {
    const { clusterState, nodeId, endpoints, dataplane } = this.deps
    checkOptions(spec)
    const host = { expose: parseExposedPorts(spec.expose ?? []) }
    return this.#queue.run("", async () => {
      // The interface of a former endpoint may still have its name and routes.
      await dataplane.settled()
      const network = clusterState.get("networks", spec.network)
      this.#requireJoinable(network)
      const workload = spec.name ?? clusterState.nameOf("nodes", nodeId)
      const own = hostEndpoints(clusterState, nodeId).filter((each) => tenantOf(each) === network.tenant)
      const isFirst = !own.some(({ name }) => isOfWorkload({ workload: name }, workload))
      const names = { workload, name: endpointName(workload, network.name, isFirst), ifname: hostDeviceName(network) }
      const place = { nodeId, netns: HOST_NAMESPACE, netnsId: null, origin: "attach", egress: null, host } as const
      const chosen = {
        ...requestedFields(network, workload, spec),
        ...endpoints.labelsOfAttach(workload, network, spec),
      }
      return (await endpoints.allocator.create([{ ...names, ...place, ...chosen }], null))[0]!
    })
  }

  attachProblems({ host, networkId }: EndpointRecord): Problem[] {
    if (!host) return []
    const { clusterState, kernel } = this.deps
    const subnets = kernel.subnetsContainedByGuard().filter((each) => subnetsOf(clusterState, networkId).includes(each))
    return unencryptedHostWarnings(subnets, "after a detach, and at a boot without the service of `ovl install`")
  }

  problems(): Problem[] {
    const { clusterState, nodeId } = this.deps
    return hostEndpoints(clusterState, nodeId).flatMap(({ workload, networkId, ifname }) => {
      const network = clusterState.networks.get(networkId)
      const overlap = network && this.#overlapOf(network, ifname)
      if (!overlap) return []
      const message = `${overlap}: the host reaches only one of the two`
      const hint = `remove that, or \`ovl network disconnect ${network.name} ${workload}\``
      const symptom = `network ${network.name} overlaps another network of this host`
      return newProblem("host_subnet_overlap", { message, symptom, hint, tenant: network.tenant })
    })
  }

  #requireJoinable(network: NetworkRecord): void {
    const { clusterState, nodeId, kernel } = this.deps
    const refusal = (why: string) => `cannot attach the host: ${why}`
    if (hasNoSubnet(network))
      throw conflictingOptions(`network ${network.name} has no subnet`, "choose another network")
    const own = hostEndpoints(clusterState, nodeId).find(({ networkId }) => networkId === network.id)
    if (own)
      throw new OvlError("already_connected", refusal(`it is on network ${network.name} already, as ${own.name}`), {
        hint: `to change it, run \`ovl network disconnect ${network.name} ${own.workload}\` first`,
      })
    const overlap = this.#overlapOf(network, null)
    if (overlap)
      throw new OvlError("host_subnet_overlap", refusal(overlap), {
        hint: "use a network with another --subnet; `ip route show table all` lists the host's routes",
      })
    const device = hostDeviceName(network)
    if (kernel.observeInterface(HOST_NAMESPACE, device))
      throw new OvlError("ifname_taken", refusal(`it already has an interface ${device}`), {
        hint: `rename or remove it: ip link del ${device}`,
      })
  }

  /**
   * Describes an overlap of the network with the host's addresses or routes, or returns null. The kernel accepts an
   * overlap, and one route wins. `ifname` is the host's interface on the network, if it has one.
   */
  #overlapOf(network: NetworkRecord, ifname: string | null): string | null {
    const used = this.#usedPrefixes(network, ifname)
    for (const { subnet } of network.subnets) {
      const own = parseSubnet(subnet)
      const found = used.find(({ prefix }) => subnetsOverlap(own, prefix))
      if (found) return `network ${network.name} (${subnet}) overlaps ${found.what}`
    }
    return null
  }

  #usedPrefixes({ id: networkId, tenant }: NetworkRecord, ifname: string | null) {
    const { clusterState, nodeId, kernel } = this.deps
    const used = (text: string, what: string) => ({ prefix: prefixOf(text), what })
    const others = hostEndpoints(clusterState, nodeId).filter((each) => each.networkId !== networkId)
    // The observation of any interface has the addresses and routes of all others.
    const seen = kernel.observeInterface(HOST_NAMESPACE, ifname ?? "lo")
    const addresses = [...(seen?.otherAddresses ?? []), ...((ifname === null && seen?.addresses) || [])]
    // The network of a route with a device is meant to be a part of that LAN, and its narrower route wins.
    const lans = [...clusterState.routesOf(networkId)].flatMap(({ device, to }) => (device === undefined ? [] : to))
    const routes = (seen?.destinations ?? []).filter(
      ({ dst, isOwn }) => dst !== "default" && !(ifname && isOwn) && !lans.includes(dst),
    )
    const nodes = [...clusterState.nodes.values()].filter(({ state, nat }) => state === "member" && !nat)
    return [
      ...others.flatMap((other) => {
        const name =
          tenantOf(other) === tenant
            ? `network ${clusterState.nameOf("networks", other.networkId)}`
            : "another tenant's network"
        return subnetsOf(clusterState, other.networkId).map((each) => used(each, `${name}, which the host is on`))
      }),
      ...addresses.map((address) => used(bareIp(address), `the host's address ${address}`)),
      ...routes.map(({ dst }) => used(dst, `the host's route to ${dst}`)),
      // The host may reach the other nodes by its default route.
      ...nodes.map(({ name, address }) => used(address, `the address ${address} of node ${name}`)),
    ].filter(({ prefix }) => prefix.prefix > CATCH_ALL_PREFIX_MAX)
  }
}

function prefixOf(text: string) {
  return subnetOfInterface(text.includes("/") ? text : `${text}/${text.includes(":") ? 128 : 32}`)
}

function checkOptions(spec: AttachSpec): void {
  if (!spec.host) throw conflictingOptions("expose needs host", "add --host, or leave out --expose")
  const other = NOT_FOR_HOSTS.find((field) => spec[field] !== undefined && spec[field] !== false)
  if (other) throw conflictingOptions(`${other} cannot be used with host`, `leave out --${other}`)
}

function conflictingOptions(why: string, hint: string): OvlError {
  return new OvlError("options_conflict", `cannot attach: ${why}`, { hint })
}
