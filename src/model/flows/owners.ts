/** Which workload or service had an address of one network, and when. The kernel records flows by address. */
import * as z from "zod"
import { flowRowSchema, type FlowEnd } from "./flow.ts"

/** The link of a removed endpoint may still carry packets for this time. */
const LATE_PACKETS_MS = 5_000

export const ownerSchema = z.object({
  /** Of the endpoint or service. */
  id: z.string(),
  party: flowRowSchema.shape.from,
  addresses: z.array(z.string()),
  from: z.number(),
  until: z.number().optional(),
  /** Only of a Docker container: when its aliases and labels were stored, so that rules select it. Null: not yet. */
  identified: z.number().nullable().optional(),
})
export type Owner = z.infer<typeof ownerSchema>

export class AddressOwners {
  /** By id. */
  readonly present = new Map<string, Owner>()
  /** Oldest first. */
  #all: Owner[] = []
  readonly #byAddress = new Map<string, Owner[]>()

  constructor(saved: readonly Owner[]) {
    for (const owner of saved) this.#add(owner)
  }

  get all(): readonly Owner[] {
    return this.#all
  }

  /** An owner that keeps its addresses only gets the name, and is identified now if it was not. */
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

  /** Call when all packets up to `time` have been attributed. */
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
