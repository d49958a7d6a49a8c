/**
 * The state that the Docker plugin keeps on disk. It is needed because Docker repeats no call after a restart of ovl,
 * and its API does not answer while it starts containers at boot.
 */
import * as z from "zod"
import { STATE_FILES } from "../../agent/host/data-files.ts"
import type { StateFile, StateFiles } from "../../agent/host/state-file.ts"
import { dropOldest } from "../../base/drop-oldest.ts"

const REMOVED_NETWORKS_MAX = 256
const SAVE_DELAY_MS = 200

const bindingSchema = z.object({
  /** The id of ovl's endpoint. */
  id: z.string(),
  dockerNetwork: z.string(),
  /** Path of the container's network namespace, from Join to Leave. */
  sandbox: z.string().nullable(),
  /**
   * The name of the interface outside the container. It is missing in a binding that version 0.2 made or that was
   * restored.
   */
  ifname: z.string().optional(),
  /** The MAC that Docker gives the interface, if the endpoint has another one: see `CopiedMacs`. */
  copiedMac: z.string().optional(),
  /** Whether Docker has restarted since Join. */
  isOfEarlierEngine: z.boolean().optional(),
})
export type Binding = z.infer<typeof bindingSchema>

const leaseSchema = z.object({
  networkId: z.string(),
  endpointId: z.string(),
  containerId: z.string(),
  containerName: z.string(),
  /** Whether the container has a restart policy, so that Docker may start it at boot. */
  restarts: z.boolean(),
  ip: z.string(),
  ip6: z.string().optional(),
})
type Lease = z.infer<typeof leaseSchema>

const reconnectionSchema = z.object({
  container: z.string(),
  network: z.string(),
  /** The id of ovl's network. Versions before 0.3 do not write it. */
  networkId: z.string().optional(),
  settings: z.looseObject({}),
})

const chosenSubnetSchema = z.object({
  subnet: z.string(),
  /** The prefix length of the subnet that may replace this subnet. */
  prefix: z.int(),
})
export type ChosenSubnet = z.infer<typeof chosenSubnetSchema>

const fileSchema = z.object({
  socket: z.string().nullable(),
  dataRoot: z.string().nullish(),
  addressPools: z.array(z.string()).nullish(),
  networks: z.record(z.string(), z.string()),
  removed: z.record(z.string(), z.string()),
  deferredRemovals: z.array(z.string()).optional(),
  reconnection: reconnectionSchema.nullable(),
  pools: z.record(z.string(), z.string()),
  chosen: z.record(z.string(), z.array(chosenSubnetSchema)).optional(),
  bindings: z.record(z.string(), bindingSchema),
  changedMacs: z.array(z.string()).optional(),
  movedContainers: z.array(z.string()).optional(),
  leases: z.array(leaseSchema),
})

export class SavedState {
  readonly #file: StateFile<z.infer<typeof fileSchema>>
  /** The API socket of the engine that has these networks. */
  socket: string | null
  /** The engine's data directory. */
  dataRoot: string | null
  /** The engine's configured address pools; null if it has never answered. */
  addressPools: string[] | null
  /** The id of ovl's network for each Docker network id. */
  readonly networks: Map<string, string>
  /**
   * The id of ovl's network for each recently removed Docker network. It is empty if the network was not the cluster's.
   */
  readonly removed: Map<string, string>
  /** The ids of ovl's networks whose removal waits for a leader: see `DeferredRemovals`. */
  readonly deferredRemovals: Set<string>
  /** A stopped container between its disconnection from a removed network and its connection to the new one. */
  reconnection: z.infer<typeof reconnectionSchema> | null
  /** Ids of Docker networks with ovl's IPAM but without its option, by subnet: their pools name no network. */
  readonly pools: Map<string, string>
  /** The subnets of Docker's networks that the user did not type, by the network's id. */
  readonly chosen: Map<string, ChosenSubnet[]>
  /** The binding of each Docker endpoint to ovl's endpoint, by the id of Docker's endpoint. */
  readonly bindings: Map<string, Binding>
  /** The addresses whose last endpoint had a MAC of its own, as `<network id>/<address>`, the oldest first. */
  readonly changedMacs: Set<string>
  /** The ids of the containers that ovl has seen running while their first network was missing. */
  movedContainers: ReadonlySet<string>
  #leases: Lease[]

  /** Loads the state file. If it is damaged, networks and running containers are later read from Docker again. */
  constructor(stateFiles: StateFiles) {
    this.#file = stateFiles.open(STATE_FILES.docker, fileSchema, { content: () => this.#content() })
    const data = this.#file.load()
    this.socket = data?.socket ?? null
    this.dataRoot = data?.dataRoot ?? null
    this.addressPools = data?.addressPools ?? null
    this.networks = new Map(Object.entries(data?.networks ?? {}))
    this.removed = new Map(Object.entries(data?.removed ?? {}))
    this.deferredRemovals = new Set(data?.deferredRemovals)
    this.reconnection = data?.reconnection ?? null
    this.pools = new Map(Object.entries(data?.pools ?? {}))
    this.chosen = new Map(Object.entries(data?.chosen ?? {}))
    this.bindings = new Map(Object.entries(data?.bindings ?? {}))
    this.changedMacs = new Set(data?.changedMacs)
    this.movedContainers = new Set(data?.movedContainers)
    this.#leases = data?.leases ?? []
  }

  /** Whether Docker may have networks of ovl. After damage to the file it may, even if `networks` is empty. */
  get mayHaveNetworks(): boolean {
    return this.networks.size > 0 || this.#file.isDamaged
  }

  /**
   * Returns the last addresses of containers that version 0.2 has saved, oldest first, and removes them from this file.
   */
  takeLeases(): Lease[] {
    if (this.#leases.length > 0) this.changed()
    return this.#leases.splice(0)
  }

  /**
   * Records ovl's network for a Docker network. It ignores a removed network, which a stale answer of Docker may show.
   */
  setNetwork(dockerId: string, networkId: string): void {
    if (this.networks.get(dockerId) === networkId || this.removed.has(dockerId)) return
    this.networks.set(dockerId, networkId)
    this.changed()
  }

  setMovedContainers(ids: ReadonlySet<string>): void {
    if (ids.symmetricDifference(this.movedContainers).size === 0) return
    this.movedContainers = ids
    this.changed()
  }

  forgetNetwork(dockerId: string): void {
    this.removed.set(dockerId, this.networks.get(dockerId) ?? "")
    dropOldest(this.removed, REMOVED_NETWORKS_MAX)
    this.networks.delete(dockerId)
    this.chosen.delete(dockerId)
    for (const [subnet, owner] of this.pools) if (owner === dockerId) this.pools.delete(subnet)
    this.changed()
  }

  /** Marks the state as changed. With a delay of 0, the plugin answers Docker only after the write. */
  changed(delayMs = SAVE_DELAY_MS): void {
    this.#file.changed(delayMs)
  }

  /** Writes unsaved changes. Later changes are not written. */
  close(): void {
    this.#file.close()
  }

  /** Deletes the state file. Throws the system's error. */
  remove(): void {
    this.#file.remove()
  }

  #content(): z.infer<typeof fileSchema> {
    return {
      socket: this.socket,
      dataRoot: this.dataRoot,
      addressPools: this.addressPools,
      networks: Object.fromEntries(this.networks),
      removed: Object.fromEntries(this.removed),
      deferredRemovals: [...this.deferredRemovals],
      reconnection: this.reconnection,
      pools: Object.fromEntries(this.pools),
      chosen: Object.fromEntries(this.chosen),
      bindings: Object.fromEntries(this.bindings),
      changedMacs: [...this.changedMacs],
      movedContainers: [...this.movedContainers],
      leases: this.#leases,
    }
  }
}
