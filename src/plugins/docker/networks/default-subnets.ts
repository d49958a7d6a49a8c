/**
 * Finds out whether Docker or the user chose a network's subnet, which Docker does not report. Docker gives out its
 * default subnets in ascending order, so a subnet counts as Docker's choice if no free subnet lies between it and the
 * next default. A probe, which is a network creation that ovl refuses, reveals the next default.
 */
import { tryOr } from "../../../base/errors.ts"
import {
  familyOf,
  formatSubnet,
  parseSubnet,
  type Subnet,
  subnetSize,
  subnetsOverlap,
} from "../../../model/addresses/ip.ts"
import { DEFAULT_PREFIX } from "../../../model/addresses/subnet-choice.ts"
import type { NetworkCreation } from "../docker-api.ts"
import type { PluginContext } from "../host.ts"
import type { ChosenSubnet } from "../saved-state.ts"

/**
 * The driver option that marks a probe for Docker's next default subnet. Its value is the id of the network in
 * question.
 */
const PROBE_OPTION = "ovl.probe"
/** Docker's next free default subnet is taken to be at most this many subnets after the last that Docker chose. */
const POOL_DISTANCE_MAX = 16n

interface Inquiry {
  /** The subnets that Docker chose for the last probe, a network creation that ovl refuses on purpose. */
  next: readonly string[]
  /** Subnets of the networks and probes that Docker creates at the same time, and does not list. */
  concurrent: string[]
}

export class DefaultSubnets {
  readonly #c: Pick<PluginContext, "api" | "kernel">
  /** The running inquiries into whether Docker or the user chose a network's subnets, by the id of Docker's network. */
  readonly #inquiries = new Map<string, Inquiry>()

  constructor(context: Pick<PluginContext, "api" | "kernel">) {
    this.#c = context
  }

  /**
   * Notes the subnets of a network creation. Call for every creation. Returns true for a probe, which the driver must
   * refuse.
   */
  observe(options: Record<string, string>, subnets: readonly string[]): boolean {
    for (const { concurrent } of this.#inquiries.values()) concurrent.push(...subnets)
    const inquiry = this.#inquiries.get(options[PROBE_OPTION] ?? "")
    if (inquiry) inquiry.next = subnets
    return PROBE_OPTION in options
  }

  /**
   * Returns the subnets that Docker has chosen. Call while Docker creates a network with its own IPAM, before
   * `answered`. Docker 29 can also choose a subnet of a given size. A subnet of another size than the default is more
   * often typed by the user, so it counts as Docker's choice only if it `clashes`. Throws the errors of Docker's API.
   */
  async inquire(id: string, subnets: readonly string[], clashes: (subnet: string) => boolean): Promise<ChosenSubnet[]> {
    const concurrent = new Set([...subnets, ...this.#inquiries.values().flatMap((each) => each.concurrent)])
    this.#inquiries.set(id, { next: [], concurrent: [...concurrent] })
    const chosen: ChosenSubnet[] = []
    for (const subnet of subnets) {
      const { family, prefix } = parseSubnet(subnet)
      const plain = { EnableIPv6: family === 6 }
      const sized = { ...plain, IPAM: { Config: [{ Subnet: formatSubnet({ family, prefix, address: 0n }) }] } }
      if (await this.#precedesNext(id, subnet, plain))
        chosen.push({ subnet, prefix: family === 4 ? DEFAULT_PREFIX[4] : prefix })
      else if (clashes(subnet) && (await this.#precedesNext(id, subnet, sized))) chosen.push({ subnet, prefix })
    }
    return chosen
  }

  /**
   * Ends the inquiry into who chose a network's subnets. Call when its creation is answered: until then Docker holds
   * the subnets without listing them.
   */
  answered(dockerId: string): void {
    this.#inquiries.delete(dockerId)
  }

  async #precedesNext(id: string, subnet: string, probe: NetworkCreation): Promise<boolean> {
    const inquiry = this.#inquiries.get(id)!
    inquiry.next = []
    const creation = { ...probe, Name: `ovl-probe-${id}`, Options: { [PROBE_OPTION]: id } }
    await this.#c.api.createNetwork(creation).catch(() => {})
    const next = inquiry.next.find((each) => familyOf(each) === familyOf(subnet))
    // Docker has freed the probe's subnets again, so they no longer count as taken.
    inquiry.concurrent = inquiry.concurrent.filter((each) => !inquiry.next.includes(each))
    const skipped = next === undefined ? null : subnetsBetween(subnet, next)
    return skipped !== null && (await this.#areTaken(skipped, inquiry))
  }

  /** Whether Docker would skip all these subnets, because they overlap its networks or the host's routes. */
  async #areTaken(subnets: readonly Subnet[], { concurrent }: Inquiry): Promise<boolean> {
    if (subnets.length === 0) return true
    const { api, kernel } = this.#c
    const routes = kernel.hostFacts().routes.flatMap(({ dst }) => (dst.includes("/") ? dst : []))
    const taken = [...(await api.subnets()), ...routes, ...concurrent].flatMap(parseOrSkip)
    return subnets.every((subnet) => taken.some((each) => subnetsOverlap(each, subnet)))
  }
}

/** Returns the subnets between `before` and `after`, or null unless `after` follows closely in the same pool. */
function subnetsBetween(before: string, after: string): Subnet[] | null {
  const first = parseSubnet(before)
  const last = parseSubnet(after)
  const size = subnetSize(first)
  const distance = (last.address - first.address) / size
  if (first.prefix !== last.prefix || distance <= 0n || distance > POOL_DISTANCE_MAX) return null
  const length = Number(distance) - 1
  return Array.from({ length }, (_, index) => ({ ...first, address: first.address + BigInt(index + 1) * size }))
}

/** Parses a subnet, or returns an empty list. Docker lists subnets as they were typed, even with host bits. */
function parseOrSkip(text: string): Subnet[] {
  return tryOr([], () => [parseSubnet(text)])
}
