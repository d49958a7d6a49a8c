/** The server-side implementation of `Cluster`, on top of the store. */
import type { Clock } from "../base/clock.ts"
import type { OvlError } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { Random } from "../base/random.ts"
import type { Catalog, ChangeBatch } from "../model/catalog.ts"
import type { LogPosition } from "../model/log-position.ts"
import type { RaftView, RecoveryPreview } from "../model/raft.ts"
import type { Replication } from "../store/replication.ts"
import type { Store } from "../store/store.ts"
import { applyFile } from "./apply/apply.ts"
import { recordedKey, reportKey } from "./authority/node-keys.ts"
import { rotationDriver } from "./authority/rotation-driver.ts"
import { renewCertificate, rotationProgress } from "./authority/rotation.ts"
import type { CatalogSubscription, Cluster, ClusterInfo, Interest } from "./cluster.ts"
import { type ClusterContext, type ClusterRecord, clusterRecord } from "./context.ts"
import { createEndpoints, removeEndpoints, updateEndpoints } from "./endpoints/endpoints.ts"
import { renameEndpoint } from "./endpoints/rename.ts"
import { listReservations, reserveAddresses } from "./endpoints/reservations.ts"
import { acknowledgeTakeovers, freeEndpoints } from "./endpoints/takeover.ts"
import { createNetwork, restoreNetwork } from "./networks/creation.ts"
import { removeNetwork } from "./networks/removal.ts"
import { updateNetwork } from "./networks/update.ts"
import { awaitChange } from "./nodes/await-change.ts"
import { ConvergenceTracker } from "./nodes/convergence.ts"
import { RequestRelay } from "./requests/adapter.ts"
import { LeaseGrace } from "./nodes/lease-grace.ts"
import { type LivenessCalls, livenessCalls } from "./nodes/liveness-calls.ts"
import { featureUnknownTo, join, serverAddresses } from "./nodes/join.ts"
import { setNodeAccess, usesTenants } from "./nodes/node-access.ts"
import { scopeOfNode, type TenantScope } from "./nodes/tenant-scope.ts"
import { withLimitedNodes } from "./requests/limited-requests.ts"
import { isMember, nodeName, updateNode } from "./nodes/nodes.ts"
import { removeNode } from "./nodes/removal.ts"
import { SessionInvalidator } from "./nodes/session-invalidator.ts"
import { TokenUses } from "./nodes/token-uses.ts"
import { checkApiToken, createToken, listTokens, removeToken } from "./nodes/tokens.ts"
import { requestKeyRotation, setSecureByDefault, updateTunnel } from "./nodes/tunnels.ts"
import { readRecord } from "./records.ts"
import { registryCalls } from "./registry/calls.ts"
import { completeRecovery, recoveryPreview } from "./servers/recovery.ts"
import { currentRaftView, localRaftView, removeServer, transferLeader } from "./servers/servers.ts"
import { addRoute, removeRoute } from "./routing/routes.ts"
import { addRule, removeRule } from "./rules/rules.ts"
import { drainMember, drainNode, reportChecks } from "./services/members.ts"
import { createService, removeService, updateService } from "./services/services.ts"
import { ServiceStager } from "./services/stager.ts"
import { ServiceSweeper } from "./services/sweeper.ts"
import { CatalogStream } from "./stream/catalog-stream.ts"
import type { StreamPacer } from "./stream/stream-pacer.ts"
import { removeTenant } from "./tenants/removal.ts"
import { createTenant, tenantUsage, updateTenant } from "./tenants/tenants.ts"
import { OptimisticTransactions } from "./transactions.ts"
import type { FeatureUse } from "../model/features.ts"
import { nodesWithout } from "../model/features.ts"

/** Ids of removed nodes that a server remembers, to refuse their connections without asking the leader. */
const REMOVED_NODES_MAX = 1_024

export interface OpenClusterOptions {
  store: Store
  /** The Raft group that replicates the store. */
  replication: Replication
  clock: Clock
  random: Random
  log: Log
  /** This server's node id. */
  self: string
  /** How this server reaches another one. */
  reachOf?: ClusterContext["reachOf"]
  etcd?: ClusterContext["etcd"]
  /** For tests. Default: BIG_CLUSTER_ABOVE_CLIENTS. */
  bigAboveClients?: number | undefined
}

/** A server's `Cluster`, plus the methods that its peer handler and listener need. */
export interface LocalCluster extends Cluster, Pick<LivenessCalls, "announceNodes"> {
  readonly record: ClusterRecord
  /** Shared by the streams to all other nodes. */
  readonly pacer: Pick<StreamPacer, "flush">
  readonly clock: Clock
  /** Whether this is a big cluster, as far as this server's store says. */
  isBig(): boolean
  /** Whether a node is a member, as far as this server's store says. */
  isMember(nodeId: string): boolean
  /**
   * Whether the listener accepts a node's connection. A follower also accepts a node that it does not know, as that may
   * have joined through another server a moment ago; each call of it is then checked against the newest state.
   */
  mayConnect(nodeId: string): boolean
  /** The hash of a member's public key, as far as this server's store says. */
  keyOfNode(nodeId: string): string | null
  /** As far as this server's store says. */
  isSecureByDefault(): boolean
  /** What keeps a node of this version from following the catalog, as far as this server's store says. */
  featureUnknownTo(version: string): FeatureUse | undefined
  /** Null for an administrator, as far as this server's store says. */
  scopeOf(nodeId: string): TenantScope | null
  /** Whether this server's store has a tenant or a limited member. */
  usesTenants(): boolean
  /** The node of an endpoint; undefined where this server's store has no such endpoint. */
  nodeOfEndpoint(endpointId: string): string | undefined
  /**
   * As `follow` of `Cluster`. `nodeId` is the subscriber, which always receives its own endpoints, and only the
   * records of its tenants; default: this server.
   */
  follow(
    fromRevision: number,
    onBatch: (batch: ChangeBatch) => void,
    onEnd: (error: OvlError) => void,
    interest?: Interest,
    position?: LogPosition,
    nodeId?: string,
  ): CatalogSubscription
  /** As `LocalServer.storedCatalog`. */
  storedCatalog(): Catalog
  /** As `raft`, but answered by this server whether or not there is a leader. */
  localRaftView(): RaftView
  /** What would be lost if this server continued alone. */
  recoveryPreview(): RecoveryPreview
  /** After `Replication.recoverAlone`: raises the cluster's recovery epoch and ends the other servers' memberships. */
  completeRecovery(epoch: number): Promise<void>
  /** The last revision that each node reported as programmed, directly or through another server. */
  programmedRevisions(): [nodeId: string, revision: number][]
  /** Whether this server is the leader, as far as it knows. */
  isLeader(): boolean
  /**
   * Resolves when reads here include everything that was acknowledged before the call. Errors: `no_leader`
   * (unavailable).
   */
  barrier(): Promise<void>
  /** The same cluster, but calls are never forwarded to another server: for calls that were forwarded already. */
  readonly withoutForwarding: LocalCluster
  close(): void
}

/** Errors: `no_cluster` (unavailable) when the store holds none: see createClusterIfNew. */
export function openCluster(options: OpenClusterOptions): LocalCluster {
  const { store, replication, clock, log, self } = options
  const record = clusterRecord(store)
  const stream = new CatalogStream({ ...options, history: replication.history })
  const catalog = () => stream.currentCatalog()
  const context: ClusterContext = { ...options, catalog, transactions: new OptimisticTransactions(store, clock) }
  const convergence = new ConvergenceTracker(clock)
  const requests = new RequestRelay(clock)
  const knowsShares = () => nodesWithout(catalog().nodes.values(), "tenant_shares").length === 0
  const unlisten = replication.onChange(() => {
    if (replication.status().role !== "leader") requests.endLongPolls()
  })
  const removed = new Set<string>()
  const sessions = new SessionInvalidator({ store, replication, clock, log })
  const sweeper = new ServiceSweeper(context, catalog)
  const stager = new ServiceStager(context, convergence)
  const rotation = rotationDriver(context)
  const tokenUses = new TokenUses(context)
  const grace = new LeaseGrace(context, stream.size)
  const subscription = stream.subscribe(
    0,
    (batch) => {
      convergence.apply(batch)
      rememberRemoved(removed, batch)
      sessions.apply(batch)
      grace.apply(batch)
      sweeper.apply(batch)
      stager.apply(batch)
      rotation.storeChanged()
    },
    (error) => log.error("the stream of changes to the cluster state ended", { why: error.message }),
  )
  const scopeOf = (nodeId: string) => scopeOfNode(context, nodeId)
  const cluster: LocalCluster = {
    record,
    isSecureByDefault: () => clusterRecord(store).secureByDefault ?? false,
    featureUnknownTo: (version) => featureUnknownTo(store, version),
    clock,
    pacer: stream.pacer,
    isBig: () => stream.size.isBig,
    ...storedCalls(context),
    ...registryCalls(context),
    listTokens: async () => listTokens(context, tokenUses),
    checkToken: async (params) => checkApiToken(context, tokenUses, params),
    removeService: (params) => removeService(context, params).finally(() => sweeper.sweepAfterLast()),
    applyFile: (params) => applyFile(context, params).finally(() => params.dryRun || sweeper.sweepAfterLast()),
    awaitChange: (params) => awaitChange(context, { catalog, convergence }, params),
    info: async () => clusterInfo(context, record, stream),
    awaitProgrammed: async ({ networkIds, revision, timeoutMs, asker: requester = self }) => {
      const lagging = await convergence.wait(networkIds, revision, timeoutMs, (id) => id === requester)
      return { lagging: lagging.map((nodeId) => nodeName(store, nodeId)) }
    },
    reportProgrammed: ({ nodeId, revision }) => convergence.report(nodeId, revision),
    ...livenessCalls(context, requests, grace),
    ...withLimitedNodes(requests.calls, { scopeOf, nameOf: (nodeId) => nodeName(store, nodeId), knowsShares }),
    follow: (fromRevision, onBatch, onEnd, interest, position, nodeId) =>
      stream.subscribe(
        fromRevision,
        onBatch,
        onEnd,
        (nodeId ?? interest) ? { interest, nodeId: nodeId ?? self, isRemote: nodeId !== undefined } : null,
        position,
      ),
    scopeOf,
    usesTenants: () => usesTenants(store),
    storedCatalog: catalog,
    isMember: (nodeId) => isMember(store, nodeId),
    mayConnect: (nodeId) => {
      const node = readRecord(store, "nodes", nodeId)
      return node ? node.state === "member" : !cluster.isLeader() && !removed.has(nodeId)
    },
    keyOfNode: (nodeId) => {
      const node = readRecord(store, "nodes", nodeId)
      return node ? recordedKey(store, node) : null
    },
    nodeOfEndpoint: (endpointId) => readRecord(store, "endpoints", endpointId)?.nodeId,
    programmedRevisions: () => convergence.programmedRevisions(),
    isLeader: () => replication.status().role === "leader",
    barrier: () => store.barrier(),
    get withoutForwarding() {
      return cluster
    },
    close: () => {
      subscription.close()
      sessions.close()
      grace.close()
      sweeper.close()
      stager.close()
      rotation.close()
      tokenUses.close()
      unlisten()
      requests.close()
    },
  }
  return cluster
}

/** The calls that only need the store and Raft. */
function storedCalls(context: ClusterContext) {
  return {
    createNetwork: (spec) => createNetwork(context, spec),
    restoreNetwork: (params) => restoreNetwork(context, params),
    updateNetwork: (params) => updateNetwork(context, params),
    removeNetwork: (params) => removeNetwork(context, params),
    createEndpoints: (specs) => createEndpoints(context, specs),
    updateEndpoints: (updates) => updateEndpoints(context, updates),
    removeEndpoints: (ids) => removeEndpoints(context, ids),
    renameEndpoint: (names) => renameEndpoint(context, names),
    freeEndpoints: (params) => freeEndpoints(context, params),
    acknowledgeTakeovers: (params) => acknowledgeTakeovers(context, params),
    reserveAddresses: (params) => reserveAddresses(context, params),
    listReservations: (params) => listReservations(context, params),
    createService: (params) => createService(context, params),
    updateService: (params) => updateService(context, params),
    reportChecks: (reports) => reportChecks(context, reports),
    drainMember: (params) => drainMember(context, params),
    drainNode: (params) => drainNode(context, params),
    addRule: (params) => addRule(context, params),
    removeRule: (params) => removeRule(context, params),
    addRoute: (params) => addRoute(context, params),
    removeRoute: (params) => removeRoute(context, params),
    updateNode: (params) => updateNode(context, params),
    setNodeAccess: (params) => setNodeAccess(context, params),
    updateTunnel: (params) => updateTunnel(context, params),
    requestKeyRotation: (params) => requestKeyRotation(context, params),
    setSecureByDefault: (params) => setSecureByDefault(context, params),
    sourceAddress: async () => ({ address: null }),
    removeNode: (params) => removeNode(context, params),
    raft: () => currentRaftView(context),
    transferLeader: (params) => transferLeader(context, params),
    removeServer: (params) => removeServer(context, params),
    localRaftView: () => localRaftView(context),
    recoveryPreview: () => recoveryPreview(context),
    completeRecovery: (epoch) => completeRecovery(context, epoch),
    rotationProgress: () => rotationProgress(context),
    reportKey: (params) => reportKey(context, params),
    renewCertificate: (params) => renewCertificate(context, params),
    createToken: (spec) => createToken(context, spec),
    removeToken: ({ id }) => removeToken(context, id),
    createTenant: (spec) => createTenant(context, spec),
    updateTenant: (spec) => updateTenant(context, spec),
    removeTenant: (params) => removeTenant(context, params),
    tenantUsage: (params) => tenantUsage(context, params),
    join: (request) => join(context, request),
  } satisfies Partial<LocalCluster>
}

/** Keeps the ids of the nodes that were removed last. Ids are never reused. */
function rememberRemoved(removed: Set<string>, { changes }: ChangeBatch): void {
  for (const change of changes) if (change.type === "node" && change.value === null) removed.add(change.id)
  for (const id of removed) {
    if (removed.size <= REMOVED_NODES_MAX) return
    removed.delete(id)
  }
}

function clusterInfo(
  { store, replication, etcd }: ClusterContext,
  record: ClusterRecord,
  stream: CatalogStream,
): ClusterInfo {
  const { leader, term } = replication.status()
  const servers = serverAddresses(store)
  const { id, kvPrefix } = record
  return {
    id,
    kvPrefix,
    leader,
    term,
    index: store.status().index,
    servers,
    endpoints: stream.currentCatalog().endpoints.size,
    ...(stream.size.isBig && { big: true }),
    ...(etcd && { etcd: { url: etcd.url, problems: etcd.problems() } }),
  }
}
