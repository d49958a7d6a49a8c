/** Which workload or service had an address of one network, and when. The kernel records flows by address. */
import * as z from "zod"
import { flowRowSchema, type FlowEnd } from "./flow.ts"

/** The link of a removed endpoint may still carry packets for this time. */
const LATE_PACKETS_MS = 5_000

export const ownerSchema = z.object({
  /** The id of the endpoint or service. */
  id: z.string(),
  party: flowRowSchema.shape.from,
  addresses: z.array(z.string()),
  from: z.number(),
  until: z.number().optional(),
  /**
   * When a Docker container's aliases and labels were stored, so that rules select it; null until then. Other owners
   * lack this field.
   */
  identified: z.number().nullable().optional(),
})
export type Owner = z.infer<typeof ownerSchema>

export class AddressOwners {
  /** The current owners, by id. */
  readonly present = new Map<string, Owner>()
  /** The current and former owners, oldest first. */
  #all: Owner[] = []
  readonly #byAddress = new Map<string, Owner[]>()

  constructor(saved: readonly Owner[]) {
    for (const owner of saved) this.#add(owner)
  }

  get all(): readonly Owner[] {
    return this.#all
  }

  /**
   * Records the workload or service that has some addresses. If a known owner keeps its addresses, only its name is
   * updated, and `identified` is set if its container's aliases and labels have been stored since.
   */
  set(owner: Owner, now: number): void {
    const known = this.present.get(owner.id)
    if (known?.addresses.join() === owner.addresses.join()) {
      known.party = owner.party
      if (known.identified === null && owner.identified !== null) known.identified = now
    } else {
      this.end(owner.id, now)
      this.#add(known ? { ...owner, from: now } : owner)
    }
  }

  end(id: string, time: number): void {
    const owner = this.present.get(id)
    if (owner) owner.until = time
    this.present.delete(id)
  }

  ownerAt(address: string, time: number): Owner | undefined {
    const owner = this.#byAddress.get(address)?.findLast(({ from }) => from <= time)
    return owner && time <= (owner.until ?? time) + LATE_PACKETS_MS ? owner : undefined
  }

  endAt(address: string, time: number): FlowEnd {
    return this.ownerAt(address, time)?.party ?? `address ${address}`
  }

  /**
   * Forgets the owners that ended more than `LATE_PACKETS_MS` before `time`. Call this method when all packets up to
   * `time` have been attributed.
   */
  forgetBefore(time: number): void {
    const kept = this.#all.filter(({ until = time }) => until + LATE_PACKETS_MS >= time)
    if (kept.length === this.#all.length) return
    this.#all = []
    this.#byAddress.clear()
    for (const owner of kept) this.#add(owner)
  }

  #add(owner: Owner): void {
    this.#all.push(owner)
    if (owner.until === undefined) this.present.set(owner.id, owner)
    for (const address of owner.addresses) this.#byAddress.getOrInsert(address, []).push(owner)
  }
}
