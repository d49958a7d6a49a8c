/** The desired state of one network's services, kept up to date at the cost of each change. */
import type { BalancerState, MemberAddress, VirtualAddress } from "../../../model/services/tables.ts"
import type { ServiceChange, TrackedService } from "../../../model/services/tracker.ts"
import { memberAddresses, virtualAddresses } from "../../../overlay/desired-services.ts"

export class NetworkServices {
  /** By VIP. */
  readonly addresses = new Map<string, VirtualAddress>()
  /** With the number of services that have the member. */
  readonly #members = new Map<string, { member: MemberAddress; uses: number }>()
  readonly #nodeId: string

  constructor(nodeId: string) {
    this.#nodeId = nodeId
  }

  get state(): BalancerState {
    return {
      addresses: [...this.addresses.values()],
      members: Array.from(this.#members.values(), (each) => each.member),
    }
  }

  /** Returns the concerned part of the state, before and after. */
  apply(changes: readonly ServiceChange[]): { before: BalancerState; after: BalancerState } {
    const [former, present] = [
      changes.flatMap(({ before }) => before ?? []),
      changes.flatMap(({ after }) => after ?? []),
    ]
    // Counted up first, so that a member that stays is in neither list.
    const wanted = present.flatMap((each) => virtualAddresses(each, this.#nodeId))
    const after = { members: this.#count(present, 1), addresses: wanted }
    const addresses = former.flatMap(({ service }) => service.vips.flatMap((vip) => this.addresses.get(vip) ?? []))
    const before = { members: this.#count(former, -1), addresses }
    for (const { vip } of before.addresses) this.addresses.delete(vip)
    for (const address of after.addresses) this.addresses.set(address.vip, address)
    return { before, after }
  }

  /** Returns the members that are new, or gone. */
  #count(services: readonly TrackedService[], step: 1 | -1): MemberAddress[] {
    const members = services.flatMap((each) => memberAddresses(each, this.#nodeId))
    return members.filter((member) => {
      const key = `${member.ip} ${member.mac} ${member.isLocal}`
      const entry = this.#members.getOrInsert(key, { member, uses: 0 })
      entry.uses += step
      if (entry.uses === 0) this.#members.delete(key)
      return entry.uses === (step === 1 ? 1 : 0)
    })
  }
}

/** False if no tracked connection can be stale after the change, which saves listing them. */
export function mayStrandConnections(before: BalancerState, after: BalancerState): boolean {
  const [former, present] = [before, after].map(({ addresses }) => new Map(addresses.map((each) => [each.vip, each])))
  // Datagrams to the address from before would keep their entry alive, and never be translated.
  const isNewUdp = ({ vip, ports }: VirtualAddress) =>
    !former!.has(vip) && ports.some((each) => each.protocol === "udp")
  return after.addresses.some(isNewUdp) || before.addresses.some((each) => hasLost(each, present!.get(each.vip)))
}

function hasLost(before: VirtualAddress, after: VirtualAddress | undefined): boolean {
  if (!after || !Bun.deepEquals(before.ports, after.ports)) return true
  const now = new Map(after.members.map(({ ip, health }) => [ip, health]))
  return before.members.some(({ ip, health }) => !now.has(ip) || (now.get(ip) === "critical" && health !== "critical"))
}
