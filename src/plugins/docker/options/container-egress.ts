/**
 * The IPv6 way out of containers. docker_gwbridge has IPv4 only, and a gateway in the answer to Join would make Docker
 * leave that bridge out, with `-p` (needDefaultGW in libnetwork/default_gateway.go). So a container gets a port on ovl's
 * egress bridge, for IPv6 only. No server takes part.
 */
import { noIpv6Egress } from "../../../agent/dataplane/egress-problems.ts"
import { waitAtMost } from "../../../base/clock.ts"
import { messageOf, tryOr } from "../../../base/errors.ts"
import { systemClock } from "../../../linux/system-clock.ts"
import { familyOf } from "../../../model/addresses/ip.ts"
import { HOST_NAMESPACE, mark } from "../../../model/kernel/dataplane.ts"
import { addressesOf, type EndpointRecord } from "../../../model/endpoint.ts"
import type { Problem } from "../../../model/node.ts"
import { routerRoutes } from "../../../model/routes.ts"
import { problemOfTenant } from "../../../model/tenant.ts"
import { hasIpv6Subnet } from "../../../overlay/egress-ipv6.ts"
import { GWBRIDGE, type PluginContext } from "../host.ts"

/** Docker configures the interface after Join, some ten milliseconds before the container's command starts. */
export const JOINING_POLL_MS = 5
export const JOINING_MAX_MS = 10_000
/** Below the limit of a call of Docker. */
const START_DELAY_MAX_MS = 8_000

export class ContainerEgress {
  readonly #c: PluginContext
  /** Until when namespaces are polled, on the monotonic clock. */
  readonly #joining = new Map<string, number>()
  /** Why a namespace has no way out. */
  readonly #failures = new Map<string, string>()
  /** By namespace, the ways out that wait for the firewall. */
  readonly #attaching = new Map<string, Promise<void>>()
  /** The rules were asked for, for the namespaces that are polled. */
  #isPrepared = false
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(context: PluginContext) {
    this.#c = context
  }

  /** Call before answering Join. Resolves when the firewall has the rules that can be written in advance. */
  async joined(sandbox: string): Promise<void> {
    this.#joining.set(sandbox, performance.now() + JOINING_MAX_MS)
    this.#poll()
    await this.#c.dataplane.settled()
  }

  /**
   * Call when Docker has connected a container, before its command starts. Since Docker 28 the namespace is configured by
   * then, and this resolves when it has its way out. Never rejects.
   */
  async starting(sandbox: string): Promise<void> {
    if (!this.#joining.has(sandbox)) return
    this.#update(sandbox)
    await waitAtMost(systemClock, START_DELAY_MAX_MS, Promise.allSettled([this.#attaching.get(sandbox)]))
  }

  /** Call after Leave, with the namespace that the endpoint had. */
  left(sandbox: string): void {
    this.#update(sandbox)
  }

  /** Makes up for missed calls and failures. */
  compare(): void {
    const { state, dataplane } = this.#c
    const bound = [...state.bindings.values()].flatMap(({ id, sandbox }) =>
      sandbox && this.#wanting(id) ? sandbox : [],
    )
    const known = [...dataplane.egress.ipv6Only.values(), ...this.#failures.keys()]
    for (const sandbox of new Set([...bound, ...known])) this.#update(sandbox)
  }

  problems(): Problem[] {
    const failures = Array.from(this.#failures, ([sandbox, why]) => ({ ...this.#candidates(sandbox)[0], why }))
    return Array.from(Map.groupBy(failures, ({ tenant, why }) => `${tenant} ${why}`).values(), (same) => {
      const names = same.flatMap(({ workload }) => workload ?? [])
      return problemOfTenant(noIpv6Egress(names, same[0]!.why), same[0]!.tenant)
    })
  }

  close(): void {
    clearTimeout(this.#timer)
  }

  /** A namespace is read until it has its way out, and once more when its container runs: its sysctls are set last. */
  #poll(): void {
    clearTimeout(this.#timer)
    for (const [sandbox, end] of this.#joining) {
      const candidates = this.#candidates(sandbox)
      const isStarting = candidates.some(({ netns }) => netns === HOST_NAMESPACE)
      if (isStarting) tryOr(undefined, () => this.#prepare(candidates[0]!, sandbox))
      if (!isStarting || !candidates.some(({ id }) => this.#c.dataplane.egress.ipv6Only.has(id))) this.#update(sandbox)
      if (!isStarting || this.#failures.has(sandbox) || performance.now() > end) this.#joining.delete(sandbox)
    }
    if (this.#joining.size > 0) this.#timer = setTimeout(() => this.#poll(), JOINING_POLL_MS)
    else if (this.#isPrepared) {
      this.#isPrepared = false
      this.#c.dataplane.expectIpv6Egress(false)
    }
  }

  /** iptables takes longer than Docker does from setting the address to starting the command. */
  #prepare(endpoint: EndpointRecord, sandbox: string): void {
    if (this.#isPrepared || this.#mayCreateGwbridge(endpoint, sandbox)) return
    this.#isPrepared = true
    if (this.#c.kernel.ipv6Facts().missing === null) this.#c.dataplane.expectIpv6Egress(true)
  }

  /** One endpoint of a container carries its way out. Never throws. */
  #update(sandbox: string): void {
    const { dataplane, kernel } = this.#c
    if (this.#attaching.has(sandbox)) return
    try {
      const usable = this.#candidates(sandbox).filter((endpoint) => this.#hasIpv6Address(endpoint, sandbox))
      const [carrier] = dataplane.egress.ipv6Only.entries().find(([, netns]) => netns === sandbox) ?? []
      this.#failures.delete(sandbox)
      if (usable.some(({ id }) => id === carrier)) return
      if (carrier !== undefined) dataplane.detachIpv6Egress(carrier)
      if (!usable[0] || this.#mayCreateGwbridge(usable[0], sandbox)) return
      const { missing } = kernel.ipv6Facts()
      if (missing === null) void this.#attach(usable[0], sandbox)
      else this.#failures.set(sandbox, missing)
    } catch (error) {
      this.#failed(sandbox, error)
    }
  }

  async #attach(endpoint: EndpointRecord, sandbox: string): Promise<void> {
    const { dataplane, endpoints, log } = this.#c
    const attached = dataplane.attachIpv6Egress(endpoint, sandbox)
    const isWaiting = !dataplane.egress.ipv6Only.has(endpoint.id)
    if (isWaiting) this.#attaching.set(sandbox, attached)
    try {
      await attached.finally(() => this.#attaching.delete(sandbox))
      endpoints.allocator.egress
        .reportSubnet({ ip: dataplane.egress.address() })
        .catch((error) => log.debug("egress subnet not reported", { why: messageOf(error) }))
      // The container may have left meanwhile.
      if (isWaiting) this.#update(sandbox)
    } catch (error) {
      this.#failed(sandbox, error)
    }
  }

  #failed(sandbox: string, error: unknown): void {
    this.#failures.set(sandbox, messageOf(error))
    this.#c.log.warn("no IPv6 egress, will retry", { netns: sandbox, why: messageOf(error) })
  }

  #candidates(sandbox: string): EndpointRecord[] {
    const bindings = [...this.#c.state.bindings.values()].filter((each) => each.sandbox === sandbox)
    return bindings.flatMap(({ id }) => this.#wanting(id) ?? [])
  }

  /** The endpoint, if its network has a way out by IPv6. */
  #wanting(id: string): EndpointRecord | undefined {
    const { endpoints, networks } = this.#c.node.catalog
    const endpoint = endpoints.get(id)
    const network = networks.get(endpoint?.networkId ?? "")
    if (!network || network.internal || !hasIpv6Subnet(network)) return undefined
    return routerRoutes({ ...endpoint, network }).length === 0 ? endpoint : undefined
  }

  /**
   * False in a container with IPv6 off, and until Docker has set the address. Before that, Docker 20.10 turns IPv6 off
   * on all interfaces of the namespace (GetSandboxForExternalKey in libnetwork/osl/namespace_linux.go).
   */
  #hasIpv6Address(endpoint: EndpointRecord, sandbox: string): boolean {
    const found = this.#c.kernel.observeMarked(sandbox, mark(endpoint.id), endpoint.mac)
    return addressesOf(endpoint).some((address) => familyOf(address) === 6 && found?.addresses.includes(address))
  }

  /** Docker may be choosing the subnet of its bridge, from the pool of ovl's egress bridge. */
  #mayCreateGwbridge({ netns }: EndpointRecord, sandbox: string): boolean {
    const { kernel } = this.#c
    if (netns !== HOST_NAMESPACE || kernel.observeInterface(HOST_NAMESPACE, GWBRIDGE)?.addresses.length) return false
    return !kernel.observeWorkload(sandbox)?.defaultRoute
  }
}
