/** Keeps the desired state of one network's services, at a cost that depends only on each change. */
import type { ServicesState, MemberAddress, VirtualAddress } from "../../../model/services/tables.ts"
import type { ServiceChange, TrackedService } from "../../../model/services/tracker.ts"
import { memberAddresses, virtualAddresses } from "../../../overlay/desired-services.ts"

export class NetworkServices {
  /** The addresses of the network's services, by VIP. */
  readonly addresses = new Map<string, VirtualAddress>()
  /** The addresses of the services' members, each with the number of services that have the member. */
  readonly #members = new Map<string, { member: MemberAddress; uses: number }>()

  constructor(private readonly nodeId: string) {}

  get state(): ServicesState {
    return {
      addresses: [...this.addresses.values()],
      members: Array.from(this.#members.values(), (each) => each.member),
    }
  }

  /** Applies the changes, and returns the part of the state that they concern, as it was before and is after them. */
  apply(changes: readonly ServiceChange[]): { before: ServicesState; after: ServicesState } {
    const former = changes.flatMap(({ before }) => before ?? [])
    const present = changes.flatMap(({ after }) => after ?? [])
    // Count the present members before subtracting the former ones, so that a member that stays is listed neither in
    // `before.members` nor in `after.members`.
    const wanted = present.flatMap((each) => virtualAddresses(each, this.nodeId))
    const after = { members: this.#count(present, 1), addresses: wanted }
    const addresses = former.flatMap(({ service }) => service.vips.flatMap((vip) => this.addresses.get(vip) ?? []))
    const before = { members: this.#count(former, -1), addresses }
    for (const { vip } of before.addresses) this.addresses.delete(vip)
    for (const address of after.addresses) this.addresses.set(address.vip, address)
    return { before, after }
  }

  /** Counts the members of these services up or down, and returns those that have got their first use or lost their last. */
  #count(services: readonly TrackedService[], step: 1 | -1): MemberAddress[] {
    const members = services.flatMap((each) => memberAddresses(each, this.nodeId))
    return members.filter((member) => {
      const key = `${member.ip} ${member.mac} ${member.isLocal}`
      const entry = this.#members.getOrInsert(key, { member, uses: 0 })
      entry.uses += step
      if (entry.uses === 0) this.#members.delete(key)
      return entry.uses === (step === 1 ? 1 : 0)
    })
  }
}

/** Returns false if no tracked connection can be stale after the change, which saves listing them. */
export function mayStrandConnections(before: ServicesState, after: ServicesState): boolean {
  const [former, present] = [before, after].map(({ addresses }) => new Map(addresses.map((each) => [each.vip, each])))
  // A flow of datagrams that is older than its service would keep its entry alive, and never be translated.
  const isNewUdp = ({ vip, ports }: VirtualAddress) =>
    !former!.has(vip) && ports.some((each) => each.protocol === "udp")
  return after.addresses.some(isNewUdp) || before.addresses.some((each) => hasLost(each, present!.get(each.vip)))
}

function hasLost(before: VirtualAddress, after: VirtualAddress | undefined): boolean {
  if (!after || !Bun.deepEquals(before.ports, after.ports)) return true
  const now = new Map(after.members.map(({ ip, health }) => [ip, health]))
  return before.members.some(({ ip, health }) => !now.has(ip) || (now.get(ip) === "critical" && health !== "critical"))
}
