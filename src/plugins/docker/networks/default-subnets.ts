/**
 * Docker does not report whether the user typed a network's subnet. It gives out its default subnets in ascending order,
 * so a subnet counts as Docker's choice if no free one lies between it and the next default, which a probe asks for.
 */
import { tryOr } from "../../../base/errors.ts"
import { familyOf, parseSubnet, type Subnet, subnetSize, subnetsOverlap } from "../../../model/addresses/ip.ts"
import type { PluginContext } from "../host.ts"

/** Driver option of a creation that only asks for Docker's next default subnet; its value is a network's id. */
const PROBE_OPTION = "ovl.probe"
const RECENT_NETWORKS_MAX = 256
/** The next free default subnet is at most this many after the last one that Docker chose. */
const POOL_DISTANCE_MAX = 16n

interface Inquiry {
  next: string | undefined
  /** Subnets of the networks and probes that Docker creates at the same time, and does not list. */
  concurrent: string[]
}

export class DefaultSubnets {
  readonly #c: Pick<PluginContext, "api" | "kernel">
  /** Both by the id of Docker's network. */
  readonly #inquiries = new Map<string, Inquiry>()
  readonly #chosen = new Map<string, string>()

  constructor(context: Pick<PluginContext, "api" | "kernel">) {
    this.#c = context
  }

  /** Call for every creation. True for a probe, which the driver must refuse. */
  observe(options: Record<string, string>, subnet: string | undefined): boolean {
    if (subnet) for (const { concurrent } of this.#inquiries.values()) concurrent.push(subnet)
    const inquiry = this.#inquiries.get(options[PROBE_OPTION] ?? "")
    if (inquiry) inquiry.next = subnet
    return PROBE_OPTION in options
  }

  /** Call while Docker creates a network with its own IPAM, before `answered`. Errors: those of Docker's API. */
  async inquire(dockerId: string, subnet: string): Promise<void> {
    const concurrent = new Set([subnet, ...this.#inquiries.values().flatMap((each) => each.concurrent)])
    const inquiry: Inquiry = { next: undefined, concurrent: [...concurrent] }
    this.#inquiries.set(dockerId, inquiry)
    const probe = { Name: `ovl-probe-${dockerId}`, Options: { [PROBE_OPTION]: dockerId } }
    await this.#c.api.createNetwork(probe).catch(() => {})
    const skipped = inquiry.next === undefined ? null : subnetsBetween(subnet, inquiry.next)
    if (skipped === null || !(await this.#areTaken(skipped, inquiry))) return
    if (this.#chosen.size >= RECENT_NETWORKS_MAX) this.#chosen.delete(this.#chosen.keys().next().value!)
    this.#chosen.set(dockerId, subnet)
  }

  /** Call when a creation is answered. Until then Docker holds its subnet without listing it. */
  answered(dockerId: string): void {
    this.#inquiries.delete(dockerId)
  }

  /** The subnet that Docker has chosen for a recently created network, or null. */
  chosenFor(dockerId: string): string | null {
    return this.#chosen.get(dockerId) ?? null
  }

  /** Docker skips the subnets of its networks and of the host's routes. */
  async #areTaken(subnets: readonly Subnet[], { concurrent }: Inquiry): Promise<boolean> {
    if (subnets.length === 0) return true
    const { api, kernel } = this.#c
    const routes = kernel.hostFacts().routes.flatMap(({ dst }) => (dst.includes("/") ? dst : []))
    const taken = [...(await api.subnets()), ...routes, ...concurrent].flatMap(parseOrSkip)
    return subnets.every((subnet) => taken.some((each) => subnetsOverlap(each, subnet)))
  }
}

/** Null unless `after` follows `before` closely in one pool. */
function subnetsBetween(before: string, after: string): Subnet[] | null {
  if (familyOf(before) !== 4) return null
  const [first, last] = [parseSubnet(before), parseSubnet(after)]
  const size = subnetSize(first)
  const distance = (last.address - first.address) / size
  if (first.prefix !== last.prefix || distance <= 0n || distance > POOL_DISTANCE_MAX) return null
  const length = Number(distance) - 1
  return Array.from({ length }, (_, index) => ({ ...first, address: first.address + BigInt(index + 1) * size }))
}

/** Docker lists subnets as they were typed, also with host bits. */
function parseOrSkip(text: string): Subnet[] {
  return tryOr([], () => [parseSubnet(text)])
}
