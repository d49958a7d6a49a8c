/**
 * The ports of containers on Docker's bridges. A closed container's port keeps the addresses that it had first, because
 * the container may change its own end later.
 */
import type { ContainerPortsDriver } from "../../../kernel/kernel.ts"
import { bareIp, familyOf } from "../../../model/addresses/ip.ts"
import { linkLocalOf } from "../../../model/addresses/mac.ts"
import type { ForeignInterface } from "../../../model/kernel/container-ports.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../../model/kernel/edge.ts"
import type { NamespacePath } from "../../../model/kernel/dataplane.ts"
import type { AntiSpoofPort } from "../../../model/kernel/firewall.ts"

export interface KnownPort extends AntiSpoofPort {
  bridge: string
  /** The container's namespace, or null for a port of an earlier daemon that has not been found in any. */
  netns: NamespacePath | null
  isClosed: boolean
  /** True once the filter of egress has the port's addresses. */
  isFiltered: boolean
}

interface Owner {
  netns: NamespacePath
  isClosed: boolean
  isRecorded: boolean
}

export class KnownPorts {
  /** The ports of closed containers that have lost their endpoints, which must not open their egress. */
  orphans: KnownPort[] = []
  #byDevice = new Map<string, KnownPort>()
  #byNamespace = new Map<NamespacePath | null, KnownPort[]>()
  /** The last reading of each container's interfaces. */
  #interfaces = new Map<NamespacePath, ForeignInterface[]>()

  constructor(private readonly kernel: Pick<ContainerPortsDriver, "interfacesOf" | "bridgeOf">) {}

  of(netns: NamespacePath): KnownPort[] {
    return this.#byNamespace.get(netns) ?? []
  }

  isOn(netns: NamespacePath, bridge: string): boolean {
    return this.of(netns).some((port) => port.bridge === bridge)
  }

  /** Takes over the ports that an earlier daemon has bound. */
  inherit(bound: readonly AntiSpoofPort[]): void {
    for (const port of bound) {
      const bridge = this.kernel.bridgeOf(port.device)
      if (bridge) this.#byDevice.set(port.device, { ...port, bridge, netns: null, isClosed: true, isFiltered: true })
    }
  }

  /** Makes the next `update` read the container's interfaces. */
  outdate(netns: NamespacePath): void {
    this.#interfaces.delete(netns)
  }

  forget(netns: NamespacePath): void {
    for (const port of this.#byDevice.values()) if (port.netns === netns) this.#byDevice.delete(port.device)
  }

  /**
   * Finds the containers' ports. `mayLackOwners` means that a container of this node may be missing from the list.
   * `lost` has the containers that have lost an endpoint without Docker, or is null until the driver has started.
   */
  update(owners: readonly Owner[], mayLackOwners: boolean, lost: readonly NamespacePath[] | null): void {
    const former = this.#byDevice
    const namespaces = new Set(former.values().map(({ netns }) => netns))
    // An open container is read only if it may have a known port, which it then frees.
    const due = owners.filter(({ netns, isRecorded }) => isRecorded || namespaces.has(netns) || namespaces.has(null))
    const read = (netns: NamespacePath) => this.#interfaces.get(netns) ?? this.kernel.interfacesOf(netns)
    this.#interfaces = new Map(due.map(({ netns }) => [netns, read(netns)]))
    const unclaimed = new Map(former)
    const found: KnownPort[] = []
    for (const { netns, isClosed, isRecorded } of due)
      for (const { port, ...inner } of this.#interfaces.get(netns)!) {
        if (!port) continue
        unclaimed.delete(port.device)
        const known = former.get(port.device)
        const isPinned = known?.isClosed && known.addresses.length > 0
        const current = isPinned ? known : { ...port, mac: inner.mac, addresses: sourcesOf(inner), isFiltered: false }
        if (isRecorded) found.push({ ...current, netns, isClosed })
      }
    const lostDevices = lost?.flatMap(read).map(({ port }) => port?.device)
    // An earlier daemon has bound the port of a lost container to no address.
    const isLost = ({ device, addresses }: KnownPort) => lostDevices?.includes(device) ?? addresses.length === 0
    // A port on another bridge may be that of a container which has left ovl's networks while the daemon was down.
    const staysClosed = (port: KnownPort) => port.bridge === DOCKER_GATEWAY_BRIDGE || mayLackOwners || isLost(port)
    this.orphans = [...unclaimed.values()]
      .filter((port) => port.isClosed && staysClosed(port) && this.kernel.bridgeOf(port.device) !== null)
      .map((port) => ({ ...port, isFiltered: false }))
    this.#byNamespace = Map.groupBy(found, ({ netns }) => netns)
    this.#byDevice = new Map([...found, ...this.orphans].map((port) => [port.device, port]))
  }
}

/** Docker sets an interface up after it has given it its MAC and all its addresses. */
function sourcesOf({ isUp, addresses, mac }: Omit<ForeignInterface, "port">): string[] {
  if (!isUp) return []
  return addresses.some((address) => familyOf(address) === 6) ? [...addresses, bareIp(linkLocalOf(mac))] : addresses
}
