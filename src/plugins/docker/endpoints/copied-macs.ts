/**
 * Handles containers that request a MAC which ovl gave out, because they were created from the output of `inspect`.
 *
 * Docker names the MAC only after the address is chosen, and accepts no other MAC from a driver. Such a container
 * normally has the address from which its MAC is derived. If it has another, as after a swap, its interface gets the
 * MAC of that address: neighbours have that pair in their caches, and the copied MAC may be another container's by now.
 */
import type { FormerAddress } from "../../../agent/reservations/former-addresses.ts"
import { keepOnly } from "../../../base/collections.ts"
import { refusedMacOf } from "../../../base/matched-texts.ts"
import { macTaken } from "../../../cluster/endpoints/errors.ts"
import { bareIp } from "../../../model/addresses/ip.ts"
import { addressOfMac, linkLocalOf, macOfAddress } from "../../../model/addresses/mac.ts"
import type { EndpointRecord } from "../../../model/endpoints/endpoint.ts"
import { isOfDockerDriver } from "../../../model/endpoints/endpoint-kind.ts"
import { mark } from "../../../model/kernel/dataplane.ts"
import type { Operation } from "../../../model/kernel/operation.ts"
import type { DockerContainer, ListedContainer } from "../docker-api.ts"
import type { PluginContext } from "../host.ts"
import type { Binding } from "../saved-state.ts"

export class CopiedMacs {
  readonly #c: Pick<PluginContext, "node" | "former" | "kernel">
  /** The MACs for which the starts of containers were refused, by container id. */
  readonly #refused = new Map<string, string>()

  constructor(context: Pick<PluginContext, "node" | "former" | "kernel">) {
    this.#c = context
  }

  /** Returns the MACs that a stopped container is known to request at its start. */
  requestedBy({ Id, State, NetworkSettings }: ListedContainer): string[] {
    const shown = Object.values(NetworkSettings.Networks)
      // After a crash, a container may still show the endpoint and the MAC of its last run.
      .filter(({ EndpointID }) => State === "created" || EndpointID === "")
      .map(({ MacAddress }) => MacAddress?.toLowerCase())
    const refused = this.#refused.get(Id)
    // A container that has lost the address of its MAC gets another one, and does not claim the former back.
    const hasLost = refused && this.#c.former.all.some(({ containerId, mac }) => containerId === Id && mac === refused)
    return [...shown, !hasLost && refused].flatMap((mac) => mac || [])
  }

  /**
   * Learns a stopped container's MAC from the error of its last start, which is the only place where Docker shows it.
   * Returns true if the MAC is new, so that another start may succeed.
   */
  learnFromError({ Id, State }: DockerContainer): boolean {
    const { former, node } = this.#c
    const mac = refusedMacOf(State.Error)
    if (mac === undefined || this.#refused.get(Id) === mac) return false
    this.#refused.set(Id, mac)
    for (const entry of former.all.filter((each) => each.containerId === Id && each.addresses.length > 0))
      if (addressOfMac(mac, node.clusterState.networks.get(entry.networkId)?.subnets ?? []))
        former.update(entry, { mac })
    return true
  }

  /** Forgets the refused MACs of all containers but these. */
  keepRefusals(containerIds: ReadonlySet<string>): void {
    keepOnly(this.#refused, containerIds)
  }

  /**
   * Whether a requested MAC is a copy, which the endpoint need not have. `reserved` are the endpoints that hold the
   * container's addresses. Errors: mac_taken, unless a stopped container has lost the MAC by a swap, now or earlier.
   */
  isCopy(networkId: string, mac: string, reserved: readonly EndpointRecord[]): boolean {
    const { former, node } = this.#c
    const entries = former.all.filter((each) => each.networkId === networkId && each.mac === mac)
    const endpoints = [...node.clusterState.endpointsOf(networkId)]
    const holder = endpoints.find((each) => each.mac === mac)
    if (!holder || reserved.some(({ id }) => id === holder.id)) return entries.length > 0
    const isNeighbour = holder.nodeId === node.id && isOfDockerDriver(holder)
    const hasSwapped = ({ containerId, addresses: [address] }: FormerAddress) =>
      address !== undefined &&
      (isNeighbour || macOfAddress(address) !== mac) &&
      !endpoints.some(({ owner }) => owner?.id === containerId)
    // The entry of a removed container counts only for a successor that has its address.
    const mayBeRequester = ({ manager, addresses }: FormerAddress) =>
      manager !== null || reserved.some((each) => bareIp(each.ip!) === addresses[0])
    if (!entries.filter(mayBeRequester).some(hasSwapped))
      throw macTaken(mac, node.clusterState.get("networks", networkId), holder.name)
    return true
  }

  /**
   * Gives the interface its endpoint's MAC, if Docker has moved it into the container with a copied one. Until then,
   * anti-spoofing drops its frames. Throws the kernel's errors.
   */
  replace({ id, sandbox: ns, copiedMac }: Binding): void {
    const { kernel, node } = this.#c
    const mac = node.clusterState.endpoints.get(id)?.mac
    const found = ns && mac && copiedMac && kernel.observeMarked(ns, mark(id), copiedMac)
    if (!found) return
    const { name } = found
    const operations: Operation[] = [{ op: "link-set", ns, name, mac }]
    if (found.addresses.includes(linkLocalOf(copiedMac)))
      operations.push(
        { op: "addr-add", ns, name, address: linkLocalOf(mac) },
        { op: "addr-del", ns, name, address: linkLocalOf(copiedMac) },
      )
    kernel.apply(operations, "all-or-nothing")
  }
}
