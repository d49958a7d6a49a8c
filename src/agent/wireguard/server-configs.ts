/**
 * This node's key, port and public address for the WireGuard clients of each network. They are kept in a file, so that
 * the node boots without a server. The store has a copy for backups, which the node reads only if the file lacks one.
 */
import * as z from "zod"
import { asOvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { sortedBy } from "../../base/sort.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { configOfFile, type ServerConfig, serverConfigSchema } from "../../model/wireguard/server-config.ts"
import { newKeyPair } from "../../transport/wireguard-keys.ts"
import { type AgentContext, type Component, touches } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"

const COPY_RETRY_MS = 2_000

/** An entry of version 0.4 has only the network and the key. */
const entrySchema = serverConfigSchema
  .partial({ port: true, publicPort: true })
  .extend({ isSuspended: z.boolean().optional() })
type Entry = z.infer<typeof entrySchema>

export interface ServerConfigsOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "log"> {
  cluster: Pick<Cluster, "saveServerConfig" | "loadServerConfig">
  stateFiles: StateFiles
  /** Resolves with the private key of the network's running WireGuard device, or with null. Never rejects. */
  keyOfDevice(networkId: string): Promise<string | null>
}

export class ServerConfigs implements Component {
  readonly #file: StateFile<Entry[]>
  /** The entries of the file, by network id. */
  #entries: ReadonlyMap<string, Entry>
  /** The ids of the networks whose config the store may lack. */
  readonly #uncopied = new Set<string>()
  readonly #copying: Job
  #isSuspended: boolean
  #isSynced = false

  constructor(private readonly deps: ServerConfigsOptions) {
    const content = () => this.#content(this.#entries)
    this.#file = deps.stateFiles.open(STATE_FILES.serverKeys, z.array(entrySchema), { content })
    this.#entries = new Map(this.#file.load()?.map((entry) => [entry.networkId, entry]))
    this.#isSuspended = this.#entries.values().some(({ isSuspended }) => isSuspended)
    this.#copying = new Job(() => this.#copyAll(), { retry: { clock: deps.clock, ms: COPY_RETRY_MS } })
  }

  /** Whether this node serves no clients, because the cluster has removed it. The state outlasts a reboot. */
  get isSuspended(): boolean {
    return this.#isSuspended
  }

  setSuspended(isSuspended: boolean): void {
    this.#isSuspended = isSuspended
    this.#file.changed()
  }

  find(networkId: string): ServerConfig | undefined {
    return serverConfigSchema.safeParse(this.#entries.get(networkId)).data
  }

  /** Returns the UDP ports of all networks, also of networks without a client at present. */
  ports(): number[] {
    return [...this.#entries.values()].flatMap(({ port }) => port ?? [])
  }

  /**
   * Returns the network's config, or undefined before its first client. A config that the file lacks comes from the
   * store, or else from the newest client's record. A key is generated only if the store is known to have none. Errors:
   * those of the cluster and the disk.
   */
  async recover(networkId: string): Promise<ServerConfig | undefined> {
    const known = this.find(networkId)
    if (known) return known
    const keyInFile = this.#entries.get(networkId)?.privateKey
    const keyInUse = keyInFile ?? (await this.deps.keyOfDevice(networkId))
    const stored = keyInFile ? null : await this.#load(networkId, keyInUse !== null)
    const privateKey = keyInUse ?? stored?.privateKey ?? newKeyPair().privateKey
    const config = stored ? { ...stored, privateKey } : this.#ofNewestClient(networkId, privateKey)
    // An attach may have set the config during the awaits.
    if (config && !this.find(networkId)) this.set(config)
    return this.find(networkId)
  }

  /** Writes a config to the disk, and copies it to the store in the background. Throws the system's error. */
  set(config: ServerConfig): void {
    if (Bun.deepEquals(config, this.find(config.networkId))) return
    const entries = new Map(this.#entries).set(config.networkId, config)
    this.#file.save(this.#content(entries))
    this.#entries = entries
    this.#uncopied.add(config.networkId)
    this.#copying.request()
  }

  /** Resolves after an attempt to copy all changes to the store. Never rejects. */
  async copied(): Promise<void> {
    await this.#copying.run()
  }

  clusterStateSynced(): void {
    this.#isSynced = true
    this.#dropRemovedNetworks()
  }

  applyBatch({ opening, snapshot, changes }: ChangeBatch): void {
    if (this.#entries.size === 0) return
    if (this.#isSynced && (snapshot || touches(changes, "network"))) this.#dropRemovedNetworks()
    if (!opening && !snapshot) return
    // A new change stream may come from a store that was restored.
    for (const networkId of this.#entries.keys()) this.#uncopied.add(networkId)
    this.#copying.request()
  }

  /** Erases the keys for the networks of tenants that this node no longer serves. Throws the system's error. */
  eraseForeignRecords(): void {
    this.#dropRemovedNetworks()
    this.#file.save()
  }

  close(): void {
    this.#copying.close()
  }

  #dropRemovedNetworks(): void {
    const kept = [...this.#entries].filter(([networkId]) => this.deps.clusterState.networks.has(networkId))
    if (kept.length === this.#entries.size) return
    this.#entries = new Map(kept)
    this.#file.changed()
  }

  #content(entries: ReadonlyMap<string, Entry>): Entry[] | null {
    if (entries.size === 0) return null
    return Array.from(entries.values(), (entry) => ({ ...entry, isSuspended: this.#isSuspended || undefined }))
  }

  #ofNewestClient(networkId: string, privateKey: string): ServerConfig | undefined {
    const { clusterState, nodeId } = this.deps
    const clients = [...clusterState.indexOfNode(nodeId).wireguardClients.get(networkId)]
    const file = sortedBy(clients, ({ created }) => created).at(-1)?.owner?.server
    const node = clusterState.nodes.get(nodeId)
    return file && node && configOfFile({ networkId, privateKey }, file, node)
  }

  async #load(networkId: string, isOptional: boolean): Promise<ServerConfig | null> {
    const { cluster, nodeId } = this.deps
    try {
      return (await cluster.loadServerConfig({ nodeId, networkId })).config
    } catch (error) {
      if (isOptional) return null
      throw error
    }
  }

  async #copyAll(): Promise<JobResult> {
    const { cluster, nodeId, log } = this.deps
    for (const networkId of [...this.#uncopied]) {
      this.#uncopied.delete(networkId)
      const config = this.find(networkId)
      const error = config && (await cluster.saveServerConfig({ nodeId, config }).then(() => null, asOvlError))
      if (!error) continue
      log.debug("cannot store the key for WireGuard clients, will retry", { why: error.message })
      this.#uncopied.add(networkId)
      if (error.kind === "unavailable") break
    }
    return this.#uncopied.size > 0 ? "again" : "done"
  }
}
