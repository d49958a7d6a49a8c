/** Applies each batch of catalog changes to the components of the agent, in a fixed order: kernel, DNS, reports. */
import type { CatalogCache } from "../agent/catalog/catalog-cache.ts"
import type { BatchSource } from "../agent/catalog/catalog-replica.ts"
import type { DataPlane } from "../agent/dataplane/dataplane.ts"
import type { NameServers } from "../agent/dns/name-servers.ts"
import type { EndpointManager } from "../agent/endpoints/endpoint-manager.ts"
import type { PendingRemovals } from "../agent/endpoints/pending-removals.ts"
import type { SecureContainers } from "../agent/endpoints/secure-containers.ts"
import { emitCatalogEvents } from "../agent/events/catalog-events.ts"
import type { EventBus } from "../agent/events/event-bus.ts"
import type { GuestManager } from "../agent/guests/guest-manager.ts"
import { type Identity, saveIdentity } from "../agent/host/identity.ts"
import { newServerAddresses } from "../agent/servers/server-addresses.ts"
import type { WorkloadManager } from "../agent/workload/workload-manager.ts"
import { messageOf } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { Cluster } from "../cluster/cluster.ts"
import type { Catalog, ChangeBatch } from "../model/catalog.ts"
import type { TunnelManager } from "../agent/tunnel/tunnel-manager.ts"

export interface CatalogUpdatesOptions {
  identity: Identity
  dataDir: string
  cluster: Pick<Cluster, "reportProgrammed">
  catalog: Catalog
  dataplane: DataPlane
  tunnel: TunnelManager | undefined
  names: NameServers
  endpoints: EndpointManager
  guests: GuestManager
  secureContainers: SecureContainers
  workloads: WorkloadManager
  withdrawals: PendingRemovals
  /** Null on a server. */
  cache: CatalogCache | null
  events: EventBus
  log: Log
}

export class CatalogUpdates {
  readonly #o: CatalogUpdatesOptions

  constructor(options: CatalogUpdatesOptions) {
    this.#o = options
  }

  apply(batch: ChangeBatch, source: BatchSource): void {
    const { dataplane, names, cache } = this.#o
    this.#o.tunnel?.applyBatch(batch)
    if (source === "disk") dataplane.restoreFromCache()
    else dataplane.applyBatch(batch)
    names.applyBatch(batch)
    this.#o.guests.applyBatch(batch)
    this.#o.secureContainers.applyBatch(batch)
    this.#o.endpoints.applyBatch(batch)
    this.#o.workloads.applyBatch(batch)
    if (batch.snapshot || batch.changes.some(({ type, value }) => type === "network" && !value)) this.#refreshEtcFiles()
    if (batch.snapshot || batch.changes.length > 0) cache?.changed()
    if (source === "cluster") this.#report(batch)
  }

  #report(batch: ChangeBatch): void {
    const { identity, cluster, catalog, dataplane, withdrawals, events } = this.#o
    // Without this report the leader names the node to callers that wait for the change.
    if (dataplane.health().inSync) cluster.reportProgrammed({ nodeId: identity.nodeId, revision: batch.revision })
    emitCatalogEvents(batch, catalog, events)
    withdrawals.catalogReached(catalog.revision)
    if (batch.opening && withdrawals.size > 0) void withdrawals.send()
    if (batch.snapshot || batch.changes.some((change) => change.type === "node")) this.#saveServerAddresses()
  }

  /** The next start connects to these addresses. */
  #saveServerAddresses(): void {
    const { identity, dataDir, catalog, log } = this.#o
    const servers = newServerAddresses(catalog, identity.servers, catalog.nodes.get(identity.nodeId)?.nat === true)
    if (servers === null) return
    identity.servers = servers
    try {
      saveIdentity(dataDir, identity)
    } catch (error) {
      log.warn("cannot save the addresses of the servers", { why: messageOf(error) })
    }
  }

  #refreshEtcFiles(): void {
    try {
      this.#o.workloads.refreshEtcFiles()
    } catch (error) {
      this.#o.log.warn("cannot update /etc files of workloads", { why: messageOf(error) })
    }
  }
}
