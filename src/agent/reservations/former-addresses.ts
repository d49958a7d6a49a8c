/**
 * The last addresses of each container on each network, in a file of the data directory. A container that starts again,
 * or is created again with its name, gets them back.
 */
import * as z from "zod"
import { bareIp } from "../../model/addresses/ip.ts"
import { addressesOf } from "../../model/endpoint.ts"
import type { AgentContext } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"

/** Beyond these, the oldest entries without an endpoint go: of all containers, and of those that may no longer exist. */
const ENTRIES_MAX = 4_096
const UNMANAGED_MAX = 256
const SAVE_DELAY_MS = 200

const entrySchema = z.object({
  networkId: z.string(),
  containerId: z.string(),
  name: z.string(),
  /** The program that can be asked whether the container exists. Null if there is none, or the container was removed. */
  manager: z.enum(["docker", "podman"]).nullable(),
  /** Canonical text, IPv4 first. Empty for a container that has never run. */
  addresses: z.array(z.string()),
  /** The user chose the address. */
  fixed: z.boolean(),
  /** The container has a restart policy, so Docker may start it at boot. */
  restarts: z.boolean(),
  /** When its endpoint was removed, in milliseconds since the epoch. Left out while it runs, also after a power cut. */
  stoppedAt: z.number().optional(),
  /** `isHeld`: a server has confirmed the addresses. `isAddressless`: they were refused or reclaimed. */
  reservation: z.object({ id: z.string(), isHeld: z.boolean(), isAddressless: z.boolean() }).nullable(),
})
export type FormerAddress = z.infer<typeof entrySchema>
export type ContainerAddress = Omit<FormerAddress, "reservation">

const fileSchema = z.object({ clusterId: z.string(), entries: z.array(entrySchema) })

export interface FormerAddressesOptions extends Pick<AgentContext, "nodeId" | "clusterId" | "catalog" | "clock"> {
  stateFiles: StateFiles
}

export class FormerAddresses {
  readonly #o: FormerAddressesOptions
  readonly #file: StateFile<z.infer<typeof fileSchema>>
  /** Oldest first. */
  #entries: FormerAddress[]
  /** Called after each change by a runtime. */
  onChange = () => {}

  constructor(options: FormerAddressesOptions) {
    this.#o = options
    const content = () => (this.#entries.length > 0 ? { clusterId: options.clusterId, entries: this.#entries } : null)
    this.#file = options.stateFiles.open(STATE_FILES.addresses, fileSchema, { content })
    const file = this.#file.load()
    this.#entries = file?.clusterId === options.clusterId ? file.entries : []
  }

  get all(): readonly FormerAddress[] {
    return this.#entries
  }

  /** Containers may have addresses that `all` lacks. */
  get isDamaged(): boolean {
    return this.#file.isDamaged
  }

  get isFull(): boolean {
    return this.#entries.length >= ENTRIES_MAX
  }

  /** The entries of a network with addresses that no endpoint of this node has. */
  unused(networkId: string): FormerAddress[] {
    const isInUse = this.usage()
    return this.#entries.filter((each) => each.networkId === networkId && each.addresses.length > 0 && !isInUse(each))
  }

  /** A test whether an endpoint of this node has an address of an entry, as of now. */
  usage(): (entry: Pick<FormerAddress, "networkId" | "addresses">) => boolean {
    const { catalog, nodeId } = this.#o
    const used = new Set(
      catalog
        .endpointsOfNode(nodeId)
        .flatMap((each) => addressesOf(each).map((ip) => `${each.networkId} ${bareIp(ip)}`)),
    )
    return ({ networkId, addresses }) => addresses.some((address) => used.has(`${networkId} ${address}`))
  }

  /**
   * The entry takes over the reservation of its addresses. A container that had them gets the former ones of this one
   * instead, if there are any: an engine that does not name its containers may swap them.
   */
  remember(given: ContainerAddress): void {
    const onNetwork = this.#entries.filter(({ networkId }) => networkId === given.networkId)
    const own = onNetwork.find(({ containerId }) => containerId === given.containerId)
    const displaced = onNetwork.filter(
      (each) => each !== own && each.addresses.some((ip) => given.addresses.includes(ip)),
    )
    const same = [own, ...displaced].find((each) => each?.addresses.join() === given.addresses.join())
    const reservation = same?.reservation?.isAddressless ? null : (same?.reservation ?? null)
    for (const other of displaced) {
      const isSwap = own && other === same && other.manager !== null && !other.fixed && !own.fixed
      Object.assign(other, { addresses: isSwap ? own.addresses : [], reservation: isSwap ? own.reservation : null })
    }
    const isKept = (each: FormerAddress) => each !== own && (each.manager !== null || each.addresses.length > 0)
    this.#entries = [...this.#entries.filter(isKept), { ...given, reservation }]
    this.#changed()
  }

  /** Call when the endpoint with these addresses is removed. */
  stopped({ networkId, addresses }: Pick<FormerAddress, "networkId" | "addresses">): void {
    const entry = this.#entries.find((each) => each.networkId === networkId && each.addresses[0] === addresses[0])
    if (entry) this.update(entry, { stoppedAt: this.#o.clock.now() })
  }

  update(entry: FormerAddress, fields: Partial<FormerAddress>): void {
    if (Bun.deepMatch(fields, entry) && fields.addresses === undefined) return
    Object.assign(entry, fields)
    this.#changed()
  }

  /** Call for containers that were removed. Their addresses are remembered by name, but not reserved. */
  orphan(isMeant: (entry: FormerAddress) => boolean): void {
    const meant = this.#entries.filter((each) => each.manager !== null && isMeant(each))
    for (const entry of meant) entry.manager = null
    if (meant.length > 0) this.#changed()
  }

  /** Call for containers that have left a network, and for networks that were removed. */
  forget(isMeant: (entry: FormerAddress) => boolean): void {
    if (!this.#entries.some(isMeant)) return
    this.#entries = this.#entries.filter((each) => !isMeant(each))
    this.#changed()
  }

  saveSoon(): void {
    this.#file.saveSoon(SAVE_DELAY_MS)
  }

  /** Throws the system's error. */
  save(): void {
    this.#file.save()
  }

  /** Writes changes that are waiting. A failure is logged. */
  flush(): void {
    this.#file.flush()
  }

  close(): void {
    this.#file.close()
  }

  #changed(): void {
    const isInUse = this.usage()
    const unused = this.#entries.filter((each) => !isInUse(each))
    const unmanaged = unused.filter(({ manager }) => manager === null)
    const excess = Math.max(this.#entries.length - ENTRIES_MAX, unmanaged.length - UNMANAGED_MAX, 0)
    const dropped = new Set([...unmanaged, ...unused.filter(({ manager }) => manager !== null)].slice(0, excess))
    this.#entries = this.#entries.filter((each) => !dropped.has(each))
    this.saveSoon()
    this.onChange()
  }
}
