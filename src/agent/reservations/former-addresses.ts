/**
 * The last addresses of each container on each network, in a file of the data directory. A container that starts again,
 * or is created again with its name, gets them back.
 */
import * as z from "zod"
import { bareIp } from "../../model/addresses/ip.ts"
import { addressesOf } from "../../model/endpoints/endpoint.ts"
import { type NameClaim, nameClaimSchema } from "../../model/endpoints/reservation.ts"
import type { AgentContext } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"

/**
 * The most entries, each with the last addresses of one container on one network. `UNMANAGED_MAX` limits the entries of
 * containers that may no longer exist. Beyond either limit, the oldest entries without an endpoint are dropped.
 */
const ENTRIES_MAX = 4_096
const UNMANAGED_MAX = 256
const SAVE_DELAY_MS = 200

const entrySchema = z.object({
  networkId: z.string(),
  containerId: z.string(),
  name: z.string(),
  /** The name that a Docker container had before a rename. It is dropped at the container's next start. */
  formerName: z.string().optional(),
  /** The container's workload name `NAME.NODE`, if its own name was taken in the cluster. */
  workload: z.string().optional(),
  /** The service from labels that the container is a member of, or that waits for it. See `AwaitedMembers`. */
  service: z.string().optional(),
  /** The names that the container keeps while it is stopped. */
  claim: nameClaimSchema.optional(),
  /** The names that the endpoint of a Podman container lacks, because they may belong to another host. */
  withheld: z.array(z.string()).optional(),
  /** Set if Docker is going to start the container again by its restart policy, or Compose has created its successor. */
  awaits: z.enum(["restart", "successor"]).optional(),
  /** The program that can be asked whether the container exists. Null if there is none, or the container was removed. */
  manager: z.enum(["docker", "podman"]).nullable(),
  /** The container's addresses in canonical notation, IPv4 first. Empty for a container that has never run. */
  addresses: z.array(z.string()),
  /** The MAC that Docker shows for the container, if ovl has derived it from an address. */
  mac: z.string().optional(),
  /** Whether the user chose the address. */
  fixed: z.boolean(),
  /** Whether the container has a restart policy, so that Docker may start it at boot. */
  restarts: z.boolean(),
  /**
   * When the container's endpoint was removed, in milliseconds since the epoch. It is absent while the container runs,
   * and stays absent after a power cut.
   */
  stoppedAt: z.number().optional(),
  /**
   * The addresses' reservation in the cluster. `isHeld` is true once a server has confirmed the addresses.
   * `isAddressless` is true if they were refused or reclaimed.
   */
  reservation: z.object({ id: z.string(), isHeld: z.boolean(), isAddressless: z.boolean() }).nullable(),
})
export type FormerAddress = z.infer<typeof entrySchema>
export type ContainerAddress = Omit<FormerAddress, "reservation">

const fileSchema = z.object({ clusterId: z.string(), entries: z.array(entrySchema) })

export interface FormerAddressesOptions extends Pick<AgentContext, "nodeId" | "clusterId" | "clusterState" | "clock"> {
  stateFiles: StateFiles
}

export class FormerAddresses {
  readonly #file: StateFile<z.infer<typeof fileSchema>>
  /** The last addresses of each container on each network, oldest first. */
  #entries: FormerAddress[]
  /** Called after each change of the entries. */
  onChange = () => {}

  constructor(private readonly deps: FormerAddressesOptions) {
    const content = () => (this.#entries.length > 0 ? { clusterId: deps.clusterId, entries: this.#entries } : null)
    this.#file = deps.stateFiles.open(STATE_FILES.addresses, fileSchema, { content })
    const file = this.#file.load()
    this.#entries = file?.clusterId === deps.clusterId ? file.entries : []
  }

  get all(): readonly FormerAddress[] {
    return this.#entries
  }

  /** Whether the file was damaged, so that containers may have addresses that `all` lacks. */
  get isDamaged(): boolean {
    return this.#file.isDamaged
  }

  get isFull(): boolean {
    return this.#entries.length >= ENTRIES_MAX
  }

  /** Returns the remembered addresses of containers on a network that no endpoint of this node uses now. */
  unused(networkId: string): FormerAddress[] {
    const isInUse = this.usage()
    return this.#entries.filter((each) => each.networkId === networkId && each.addresses.length > 0 && !isInUse(each))
  }

  /**
   * Returns a function that tests whether an endpoint of this node has one of an entry's addresses, as of this call.
   */
  usage(): (entry: Pick<FormerAddress, "networkId" | "addresses">) => boolean {
    const { clusterState, nodeId } = this.deps
    const used = new Set(
      clusterState
        .endpointsOfNode(nodeId)
        .flatMap((each) => addressesOf(each).map((ip) => `${each.networkId} ${bareIp(ip)}`)),
    )
    return ({ networkId, addresses }) => addresses.some((address) => used.has(`${networkId} ${address}`))
  }

  /**
   * Records a container's addresses. The new entry takes over the reservation of these addresses. Another container
   * that had them gets this container's former addresses instead, if there are any, because an engine that does not
   * name its containers may swap their addresses.
   */
  remember(given: ContainerAddress): FormerAddress {
    const onNetwork = this.#entries.filter(({ networkId }) => networkId === given.networkId)
    const own = onNetwork.find(({ containerId }) => containerId === given.containerId)
    const displaced = onNetwork.filter(
      (each) => each !== own && each.addresses.some((ip) => given.addresses.includes(ip)),
    )
    const same = [own, ...displaced].find((each) => each?.addresses.join() === given.addresses.join())
    const reservation = same?.reservation?.isAddressless ? null : (same?.reservation ?? null)
    for (const other of displaced) {
      // An address that was derived from a MAC has no IPv6 address beside it.
      const hasLostAll = other.addresses.every((ip) => given.addresses.includes(ip))
      const isSwap = own && hasLostAll && other.manager !== null && !other.fixed && !own.fixed
      Object.assign(other, { addresses: isSwap ? own.addresses : [], reservation: isSwap ? own.reservation : null })
    }
    const isOfUse = ({ manager, addresses, mac }: FormerAddress) =>
      manager !== null || addresses.length > 0 || (mac !== undefined && mac !== given.mac)
    const entry = { service: own?.service, workload: own?.workload, claim: own?.claim, ...given, reservation }
    this.#entries = [...this.#entries.filter((each) => each !== own && isOfUse(each)), entry]
    this.#entriesChanged()
    return entry
  }

  /** Records when a container stopped, and returns its entry. Call when the endpoint with these addresses is removed. */
  stopped({ networkId, addresses }: Pick<FormerAddress, "networkId" | "addresses">): FormerAddress | undefined {
    const entry = this.#entries.find((each) => each.networkId === networkId && each.addresses[0] === addresses[0])
    if (entry) this.update(entry, { stoppedAt: this.deps.clock.now() })
    return entry
  }

  update(entry: FormerAddress, fields: Partial<FormerAddress>): void {
    if (Bun.deepMatch(fields, entry) && fields.addresses === undefined) return
    Object.assign(entry, fields)
    this.#entriesChanged()
  }

  setClaim(entry: FormerAddress, claim: NameClaim): void {
    if (Bun.deepEquals(entry.claim, claim)) return
    entry.claim = claim
    this.#entriesChanged()
  }

  /** Only the entry has the withheld names, so `dataDisk.commit` waits for their write. */
  setWithheld(entry: FormerAddress, names: readonly string[]): void {
    if (Bun.deepEquals(entry.withheld ?? [], names)) return
    entry.withheld = names.length > 0 ? [...names] : undefined
    this.#file.changed(0)
  }

  /**
   * Ends the address reservations of removed containers, which `isMeant` selects. Their addresses are still remembered
   * by name.
   */
  orphan(isMeant: (entry: FormerAddress) => boolean): void {
    const meant = this.#entries.filter((each) => each.manager !== null && isMeant(each))
    for (const entry of meant) entry.manager = null
    if (meant.length > 0) this.#entriesChanged()
  }

  /**
   * Forgets the remembered addresses that `isMeant` selects. Call for containers that have left a network, and for
   * networks that were removed.
   */
  forget(isMeant: (entry: FormerAddress) => boolean): void {
    if (!this.#entries.some(isMeant)) return
    this.#entries = this.#entries.filter((each) => !isMeant(each))
    this.#entriesChanged()
  }

  /** Call after a change of an entry's fields. */
  changed(): void {
    this.#file.changed(SAVE_DELAY_MS)
  }

  /** Writes the file now. Throws the system's error. */
  save(): void {
    this.#file.save()
  }

  /** Makes `dataDisk.commit` wait for the changes that are not written yet. */
  addToCommit(): void {
    this.#file.addToCommit()
  }

  close(): void {
    this.#file.close()
  }

  #entriesChanged(): void {
    const isInUse = this.usage()
    const unused = this.#entries.filter((each) => !isInUse(each))
    const unmanaged = unused.filter(({ manager }) => manager === null)
    const excess = Math.max(this.#entries.length - ENTRIES_MAX, unmanaged.length - UNMANAGED_MAX, 0)
    const dropped = new Set([...unmanaged, ...unused.filter(({ manager }) => manager !== null)].slice(0, excess))
    this.#entries = this.#entries.filter((each) => !dropped.has(each))
    this.changed()
    this.onChange()
  }
}
