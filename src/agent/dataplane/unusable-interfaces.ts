/**
 * Reports endpoints whose interfaces are down or lack an address, which ovl leaves as it is inside a workload. The
 * same warning names an endpoint whose namespace has lost its path. The findings come from the interfaces that
 * reconciles read anyway, and every change in a workload starts a reconcile.
 */
import { tryOr } from "../../base/errors.ts"
import { shellWord } from "../../base/shell-word.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isBehindNamespace, isHost, kindOf, lifecycleOf } from "../../model/endpoints/endpoint-kind.ts"
import { egressDevice, type InterfaceState, type PortState } from "../../model/kernel/dataplane.ts"
import { commandIn } from "../../model/kernel/namespace-command.ts"
import type { ObservedInterface } from "../../model/kernel/observed.ts"
import { problemOfTenant, qualifiedName } from "../../model/tenants/tenant.ts"
import { IPV6_MTU_MIN_BYTES } from "../../model/views.ts"
import { isIpv6Text } from "../../overlay/operations.ts"
import type { EgressBridge } from "./egress-bridge.ts"
import type { Part, PartContext, Pass } from "./part.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** An interface is reported after this time, so that a program may reconfigure it without a warning. */
export const UNUSABLE_AFTER_MS = 10_000

export interface UnusableInterfacesOptions extends PartContext {
  egress: Pick<EgressBridge, "hasPort">
}

interface Defect {
  text: string
  /** The commands that end the defect, to be run on this node. */
  commands: string[]
}

interface Suspect {
  port: PortState
  /** The time since which the interface has had a defect, on the monotonic clock. */
  since: number
  defects: Defect[]
  /** True once the interface has been read again since the last reconcile. */
  isConfirmed: boolean
}

export class UnusableInterfaces implements Part {
  /** The interfaces with a defect, by endpoint id and bridge port. */
  readonly #suspects = new Map<string, Suspect>()
  /** The other IPv4 addresses that each Docker container had when it last had a default route, by endpoint id. */
  readonly #dockerAddresses = new Map<string, string[]>()
  /** The time since which each endpoint's namespace has been missing at its path, by endpoint id. */
  #lostSince = new Map<string, number>()

  constructor(private readonly deps: UnusableInterfacesOptions) {}

  /** Records what has just been read of the interface behind a port. `observed` is null for a missing interface. */
  note(port: PortState, observed: ObservedInterface | null, isConfirmed = false): void {
    const { clusterState, clock } = this.deps
    const endpoint = clusterState.endpoints.get(port.endpointId)
    const defects = endpoint && observed ? this.#defectsOf(endpoint, port.workload, observed) : []
    if (defects.length === 0 && this.#suspects.size === 0) return
    const key = `${port.endpointId} ${port.device}`
    const since = this.#suspects.get(key)?.since ?? clock.monotonic()
    if (defects.length === 0) this.#suspects.delete(key)
    else this.#suspects.set(key, { port, since, defects, isConfirmed })
  }

  endPass({ kind }: Pass): void {
    if (kind !== "full") return
    const { clock, timer } = this.deps
    const since = (id: string) => this.#lostSince.get(id) ?? clock.monotonic()
    this.#lostSince = new Map(this.#withoutNamespace().map(({ id }) => [id, since(id)]))
    // No notification may follow when the last process leaves such a namespace.
    if (this.#lostSince.size > 0) timer.requestReconcile()
    for (const id of this.#dockerAddresses.keys())
      if (!this.deps.clusterState.endpoints.has(id)) this.#dockerAddresses.delete(id)
    this.#forgetGone()
  }

  /** Returns one warning for each endpoint with an unusable interface, if `isRunning` is true for the endpoint. */
  warnings(isRunning: (endpoint: EndpointRecord) => boolean): Problem[] {
    const { clusterState, clock } = this.deps
    this.#forgetGone()
    const lasting = () =>
      [...this.#suspects.values()].filter(({ since }) => clock.monotonic() - since >= UNUSABLE_AFTER_MS)
    for (const suspect of lasting()) if (!suspect.isConfirmed) this.#confirm(suspect)
    const isLong = ({ id }: EndpointRecord) =>
      clock.monotonic() - (this.#lostSince.get(id) ?? Number.POSITIVE_INFINITY) >= UNUSABLE_AFTER_MS
    const lost = this.#lostSince.size > 0 ? this.#withoutNamespace().filter(isLong).filter(isRunning) : []
    const ofInterfaces = [...Map.groupBy(lasting(), ({ port }) => port.endpointId)].flatMap(([id, suspects]) => {
      const endpoint = clusterState.endpoints.get(id)
      if (!endpoint || !isRunning(endpoint)) return []
      return this.#warning(
        endpoint,
        suspects.flatMap(({ defects }) => defects),
      )
    })
    return [...lost.map((endpoint) => this.#warning(endpoint, [this.#namespaceDefect(endpoint)])), ...ofInterfaces]
  }

  /** The managers of the other kinds of endpoint create a lost namespace again, or wait for the container. */
  #withoutNamespace(): EndpointRecord[] {
    const { clusterState, nodeId, presence } = this.deps
    return clusterState
      .endpointsOfNode(nodeId)
      .filter((each) => each.netns && lifecycleOf(each).onRestart === "withdraw")
      .filter((each) => !presence.isAttaching(each) && !presence.hasNamespace(each))
  }

  #namespaceDefect(endpoint: EndpointRecord): Defect {
    const { clusterState, presence } = this.deps
    const { name, workload, tenant, networkId, netns } = endpoint
    const pid = presence.holderOf(endpoint)
    const detach = `ovl detach ${qualifiedName({ name, tenant })}`
    if (pid === null) {
      const restart = `ovl restart ${qualifiedName({ name: workload, tenant })}`
      const text = `its namespace ${netns} is gone, so it has no network`
      return { text, commands: [kindOf(endpoint) === "workload" ? restart : detach] }
    }
    const text = `process ${pid} still uses it, but ovl cannot check or repair its interfaces, because ${netns} is gone`
    const network = qualifiedName({ name: clusterState.nameOf("networks", networkId), tenant })
    const path = shellWord(netns!)
    const commands = netns!.startsWith("/proc/")
      ? [detach, `ovl attach --network ${network} --pid ${pid} --name ${workload}`]
      : [`touch ${path}`, `mount --bind /proc/${pid}/ns/net ${path}`]
    return { text, commands }
  }

  /** Reads the interface again, because a reconcile reads it before its own repairs. */
  #confirm(suspect: Suspect): void {
    const { netns, ifname } = suspect.port.workload
    const observed = tryOr(null, () => this.deps.kernel.observeInterface(netns, ifname))
    this.note(suspect.port, observed, true)
  }

  #forgetGone(): void {
    const { clusterState, presence, egress } = this.deps
    for (const [key, { port }] of this.#suspects) {
      const endpoint = clusterState.endpoints.get(port.endpointId)
      const isEgress = port.device === egressDevice(port.endpointId)
      const exists = endpoint && presence.hasNamespace(endpoint) && (!isEgress || egress.hasPort(endpoint))
      if (!exists) this.#suspects.delete(key)
    }
  }

  #defectsOf(endpoint: EndpointRecord, wanted: InterfaceState, observed: ObservedInterface): Defect[] {
    // ovl repairs the host's own interface, and promises no traffic to an interface without addresses.
    if (isHost(endpoint) || wanted.addresses.length === 0) return []
    // The addresses of a guest or a WireGuard client are outside the namespace that ovl can read.
    // A router manages its own addresses.
    if (isBehindNamespace(endpoint) || wanted.isSelfConfigured)
      return interfaceDefects({ ...wanted, addresses: [] }, observed)
    const ofDocker = wanted.ifname === endpoint.ifname ? this.#dockerEgressDefects(endpoint, observed) : []
    return [...interfaceDefects(wanted, observed), ...ofDocker]
  }

  /**
   * Docker gives a container its IPv4 egress by an interface of its own, which no record lists. That egress counts as
   * lost only if an address has gone too, since a container may remove its default route on purpose.
   */
  #dockerEgressDefects({ id, owner, egress, networkId }: EndpointRecord, observed: ObservedInterface): Defect[] {
    const { clusterState } = this.deps
    if (owner?.program !== "docker" || owner.followed || !owner.id || egress !== null) return []
    if (clusterState.networks.get(networkId)?.internal) return []
    const addresses = observed.otherAddresses.filter((each) => !isIpv6Text(each) && !each.startsWith("127."))
    if (observed.destinations.some(({ dst, family }) => dst === "default" && family === 4)) {
      this.#dockerAddresses.set(id, addresses)
      return []
    }
    const lost = this.#dockerAddresses.get(id)?.filter((each) => !addresses.includes(each)) ?? []
    if (lost.length === 0) return []
    const text = `the address ${lost.join(", ")} of another interface is missing, and so is the IPv4 default route`
    return [{ text, commands: [`docker restart ${shellWord(owner.id)}`] }]
  }

  #warning({ name, networkId, tenant }: EndpointRecord, defects: readonly Defect[]): Problem {
    const { clusterState, nodeId } = this.deps
    const network = clusterState.nameOf("networks", networkId)
    const message = `endpoint ${name} of network ${network}: ${defects.map(({ text }) => text).join("; ")}`
    const commands = defects.flatMap((each) => each.commands).join("; ")
    const hint = `if that is not intended, run as root on ${clusterState.nameOf("nodes", nodeId)}: \`${commands}\``
    return problemOfTenant(newProblem("interface_unusable", { message, hint, about: { networkId } }), tenant)
  }
}

/** Returns why the interface carries no traffic for some of its wanted addresses. */
function interfaceDefects(wanted: InterfaceState, observed: ObservedInterface): Defect[] {
  const { netns, ifname, mtu } = wanted
  const device = shellWord(ifname)
  const defect = (text: string, ...commands: string[]): Defect[] => [
    { text: `its interface ${ifname} ${text}`, commands: commands.map((command) => commandIn(netns, command)) },
  ]
  if (!observed.up) return defect("is down", `ip link set dev ${device} up`)
  // An address may have moved to another interface of the workload, such as a bridge.
  const present = [...observed.addresses, ...observed.otherAddresses].map(bareIp)
  const missing = wanted.addresses.filter((each) => !each.startsWith("fe80:") && !present.includes(bareIp(each)))
  const add = (address: string) => `ip address replace ${address} dev ${device}`
  return missing.flatMap((address) => {
    const lacks = `lacks the address ${address}`
    if (observed.ipv6 || !isIpv6Text(address)) return defect(lacks, add(address))
    if (observed.mtu < IPV6_MTU_MIN_BYTES) {
      const raise = `ip link set dev ${device} mtu ${Math.max(mtu, IPV6_MTU_MIN_BYTES)}`
      return defect(
        `${lacks}, because its MTU of ${observed.mtu} is too small for IPv6`,
        raise,
        enableIpv6(ifname),
        add(address),
      )
    }
    return defect(`${lacks}, because disable_ipv6 is set`, enableIpv6(ifname), add(address))
  })
}

/** The key has slashes, because the name of an interface may contain a dot. */
function enableIpv6(ifname: string): string {
  return `sysctl -w ${shellWord(`net/ipv6/conf/${ifname}/disable_ipv6=0`)}`
}
