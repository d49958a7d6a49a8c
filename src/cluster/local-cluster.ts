/** The server-side implementation of `Cluster`, on top of the store. */
import type { Clock } from "../base/clock.ts"
import { dropOldest } from "../base/drop-oldest.ts"
import type { OvlError } from "../base/errors.ts"
import { SharedTasks } from "../base/keyed-queue.ts"
import type { Log } from "../base/log.ts"
import type { Random } from "../base/random.ts"
import type { ClusterState, ChangeBatch } from "../model/cluster-state.ts"
import type { LogPosition } from "../model/store/log-position.ts"
import { LOST_CHANGES_KEY } from "../model/store/keys.ts"
import type { LostChanges } from "../model/store/lost-changes.ts"
import type { RaftView, RecoveryPreview } from "../model/store/raft.ts"
import type { Replication } from "../store/replication.ts"
import type { Store } from "../store/store.ts"
import { recordedKey, reportKey } from "./authority/node-keys.ts"
import { recordBackup } from "./backups/last-backup.ts"
import { rotationDriver } from "./authority/rotation-driver.ts"
import { renewCertificate, rotationProgress } from "./authority/rotation.ts"
import type { ClusterStateSubscription, Cluster, ClusterInfo, Interest } from "./cluster.ts"
import { type ClusterContext, type ClusterRecord, clusterRecord } from "./context.ts"
import { checkReplacement, createEndpoints, removeEndpoints, updateEndpoints } from "./endpoints/endpoints.ts"
import { renameEndpoint } from "./endpoints/rename.ts"
import { listReservations, reserveAddresses } from "./endpoints/reservations.ts"
import { acknowledgeTakeovers, freeEndpoints } from "./endpoints/takeover.ts"
import { historyCalls } from "./history/calls.ts"
import { GapDetector } from "./history/gaps.ts"
import { HistoryRecorder } from "./history/recorder.ts"
import { awaitChange } from "./nodes/await-change.ts"
import { ConvergenceTracker } from "./nodes/convergence.ts"
import { RequestBroker } from "./requests/adapter.ts"
import { chooseSubnet } from "../model/addresses/subnet-choice.ts"
import { DEFAULT_TENANT } from "../model/name-rule.ts"
import { usedRanges } from "./networks/default-subnets.ts"
import { forgetSettings, keptSettings } from "./networks/former-settings.ts"
import { reportRanges } from "./nodes/host-ranges.ts"
import { LeaseGrace } from "./nodes/lease-grace.ts"
import { type LivenessCalls, livenessCalls } from "./nodes/liveness-calls.ts"
import { join, serverAddresses } from "./nodes/join.ts"
import { setNodeAccess } from "./nodes/node-access.ts"
import { scopeOfNode, type TenantScope } from "./nodes/tenant-scope.ts"
import { withLimitedNodes } from "./requests/limited-requests.ts"
import { isInCluster, nodeName, updateNode } from "./nodes/nodes.ts"
import { certifyDemoted, demoteNode } from "./nodes/demotion.ts"
import { promoteNode } from "./nodes/promotion.ts"
import { removeNode } from "./nodes/removal.ts"
import { SessionInvalidator } from "./nodes/session-invalidator.ts"
import { TokenAges } from "./nodes/token-ages.ts"
import { type OpenUsesFile, TokenUses } from "./nodes/token-uses.ts"
import { checkApiToken, createToken, listTokens, proveToken, removeToken } from "./nodes/tokens.ts"
import { requestKeyRotation, setSecureByDefault, updateTunnel } from "./nodes/tunnels.ts"
import { acceptLoss, reportLoss } from "./losses/lost-changes.ts"
import { read, readRecord } from "./records.ts"
import { registryCalls } from "./registry/calls.ts"
import { completeRecovery, recoveryPreview } from "./servers/recovery.ts"
import { currentRaftView, localRaftView, removeServer, transferLeader } from "./servers/servers.ts"
import { WriteProbe } from "./servers/write-probe.ts"
import { drainMember, drainNode, reportChecks } from "./services/members.ts"
import { ServiceStager } from "./services/stager.ts"
import { ServiceSweeper } from "./services/sweeper.ts"
import { ClusterStateStream } from "./stream/cluster-state-stream.ts"
import { RevisionNonces } from "./stream/revision-nonces.ts"
import type { StreamPacer } from "./stream/stream-pacer.ts"
import { createTenant, tenantUsage, updateTenant } from "./tenants/tenants.ts"
import { OptimisticTransactions } from "./transactions.ts"
import { addLabelRules } from "./rules/rules.ts"
import { revokeClient } from "./wireguard/revocation.ts"
import { loadServerConfig, saveServerConfig } from "./wireguard/server-configs.ts"
import { claimShare, overStocks } from "./endpoints/stocks.ts"

/** How many ids of removed nodes a server remembers, to refuse their connections without asking the leader. */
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
  /** Returns how this server reaches another server. */
  reachOf?: ClusterContext["reachOf"]
  reachesClient?: ClusterContext["reachesClient"]
  etcd?: ClusterContext["etcd"]
  openUsesFile?: OpenUsesFile
  /**
   * The number of clients above which the cluster counts as big. Only tests set it. Default: BIG_CLUSTER_ABOVE_CLIENTS.
   */
  bigAboveClients?: number | undefined
}

/** A server's `Cluster`, plus the methods that its peer handler and listener need. */
export interface LocalCluster extends Cluster, Pick<LivenessCalls, "announceNodes"> {
  readonly record: ClusterRecord
  /** Holds back and merges the changes of the cluster state that other nodes do not need at once. */
  readonly pacer: Pick<StreamPacer, "flush">
  readonly clock: Clock
  /** Whether the cluster is big (see `stream/cluster-size.ts`), according to this server's store. */
  isBig(): boolean
  /** Whether a node has joined and has neither left nor been removed, according to this server's store. */
  isInCluster(nodeId: string): boolean
  /**
   * Whether the listener accepts a node's connection. A follower also accepts an unknown node, because the node may
   * have joined through another server a moment ago; each of the node's calls is then checked against the newest state.
   */
  mayConnect(nodeId: string): boolean
  /** Returns the hash of a node's recorded public key, according to this server's store. */
  keyOfNode(nodeId: string): string | null
  /** Whether new networks are secure by default, according to this server's store. */
  isSecureByDefault(): boolean
  /**
   * Returns the tenants and records that a limited node may access, according to this server's store. Returns null for
   * a node that is not limited.
   */
  scopeOf(nodeId: string): TenantScope | null
  /** Returns the id of an endpoint's node, or undefined if this server's store has no such endpoint. */
  nodeOfEndpoint(endpointId: string): string | undefined
  /**
   * Subscribes to changes like `Cluster.follow`. `nodeId` is the subscribing node and defaults to this server. That
   * node always receives its own endpoints, and if it is limited only the records of its tenants.
   */
  follow(
    fromRevision: number,
    onBatch: (batch: ChangeBatch) => void,
    onEnd: (error: OvlError) => void,
    interest?: Interest,
    position?: LogPosition,
    nodeId?: string,
  ): ClusterStateSubscription
  /** Returns all replicated records, exactly as this server's store has them. */
  storedClusterState(): ClusterState
  /** Returns this server's advertised `ADDR:PORT`, by whose route a joining node chooses its own address. */
  addressForJoins(): string | undefined
  /** Returns the servers like `raft`, but from this server's own state, whether or not there is a leader. */
  localRaftView(): RaftView
  /** What would be lost if this server continued alone. */
  recoveryPreview(): RecoveryPreview
  /**
   * Raises the cluster's recovery epoch and removes the other servers' nodes. Call after `Replication.recoverAlone`.
   */
  completeRecovery(epoch: number): Promise<void>
  /** The last revision that each node reported as programmed, directly or through another server. */
  programmedRevisions(): [nodeId: string, revision: number][]
  /** Whether this server is the leader, according to its own state. */
  isLeader(): boolean
  /** See `Replication.isStalled`. */
  isStalled(): boolean
  /**
   * Resolves when reads here include everything that was acknowledged before the call. Errors: `no_leader`
   * (unavailable).
   */
  barrier(): Promise<void>
  /** The same cluster, but without forwarding of calls to the leader. It serves calls that were forwarded already. */
  readonly withoutForwarding: LocalCluster
  close(): void
}

/**
 * Opens the cluster that the store holds. Errors: `no_cluster` (unavailable) if there is none; see createClusterIfNew.
 */
export function openCluster(options: OpenClusterOptions): LocalCluster {
  const { store, replication, clock, log, self } = options
  const record = clusterRecord(store)
  const nonces = replication.history ? undefined : new RevisionNonces(options)
  const stream = new ClusterStateStream({ ...options, history: replication.history ?? nonces })
  const clusterState = () => stream.currentClusterState()
  const gaps = new GapDetector(options)
  const recorder = new HistoryRecorder({ ...options, clusterState }, gaps, nonces)
  const transactions = new OptimisticTransactions(store, clock, (transaction) => recorder.commit(transaction))
  const context: ClusterContext = { ...options, clusterState, transactions }
  const recorded = historyCalls(context, recorder, gaps)
  const convergence = new ConvergenceTracker(clock)
  const requests = new RequestBroker(clock)
  const unlisten = replication.onChange(() => {
    if (replication.status().role !== "leader") requests.endLongPolls()
  })
  const removed = new Set<string>()
  const sessions = new SessionInvalidator({ store, replication, clock, log })
  const sweeper = new ServiceSweeper(context)
  const stager = new ServiceStager(context, convergence)
  const rotation = rotationDriver(context)
  const tokenUses = new TokenUses(context, options.openUsesFile)
  const tokenAges = new TokenAges(clock)
  const grace = new LeaseGrace(context, stream.size)
  const subscription = stream.subscribe(
    0,
    (batch) => {
      convergence.apply(batch)
      gaps.apply(batch)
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
  const overHolders = <T>(request: () => Promise<T>, dryRun?: () => Promise<unknown>) =>
    overStocks(context, requests.calls, self, () => sweeper.overWaiting(request, dryRun))
  const cluster: LocalCluster = {
    record,
    isSecureByDefault: () => clusterRecord(store).secureByDefault ?? false,
    clock,
    pacer: stream.pacer,
    isBig: () => stream.size.isBig,
    ...storedCalls(context),
    ...registryCalls(context),
    ...recorded,
    createToken: (spec) => createToken(context, tokenAges, spec),
    listTokens: async () => listTokens(context, tokenUses),
    checkToken: async (params) => checkApiToken(context, tokenUses, params),
    createEndpoints: (specs) => overHolders(() => createEndpoints(context, specs)),
    checkReplacement: (specs) => overHolders(() => checkReplacement(context, specs)),
    createService: (params) => overHolders(() => recorded.createService(params)),
    updateService: (params) => overHolders(() => recorded.updateService(params)),
    updateNetwork: (params) => recorded.updateNetwork(params).then((answer) => sweeper.withRulesSwept(answer)),
    applyFile: (params) => {
      const dryRun = () => recorded.applyFile({ ...params, dryRun: true })
      if (params.dryRun) return overStocks(context, requests.calls, self, dryRun)
      const applied = overHolders(() => recorded.applyFile(params), dryRun)
      return applied.then((answer) => sweeper.withRulesSwept(answer))
    },
    awaitChange: (params) => awaitChange(context, convergence, params),
    info: async () => clusterInfo(context, record, stream),
    awaitProgrammed: async ({ networkIds, revision, timeoutMs, asker: requester = self }) => {
      const lagging = await convergence.wait(networkIds, revision, timeoutMs, (id) => id === requester)
      return { lagging: lagging.map((nodeId) => nodeName(store, nodeId)) }
    },
    reportProgrammed: ({ nodeId, revision }) => convergence.report(nodeId, revision),
    ...livenessCalls(context, requests, grace),
    ...withLimitedNodes(requests.calls, { scopeOf, nameOf: (nodeId) => nodeName(store, nodeId) }),
    follow: (fromRevision, onBatch, onEnd, interest, position, nodeId) =>
      stream.subscribe(
        fromRevision,
        onBatch,
        onEnd,
        (nodeId ?? interest) ? { interest, nodeId: nodeId ?? self, isRemote: nodeId !== undefined } : null,
        position,
      ),
    scopeOf,
    storedClusterState: clusterState,
    addressForJoins: () => readRecord(store, "nodes", options.self)?.peerAddress ?? undefined,
    isInCluster: (nodeId) => isInCluster(store, nodeId),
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
    isStalled: () => replication.isStalled?.() ?? false,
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

/** Returns the implementations of the `Cluster` calls that need only the store and Raft. */
function storedCalls(context: ClusterContext) {
  const writeProbe = new WriteProbe(context)
  // The command and the election that it causes both complete a recovery, and would remove the same nodes at once.
  const recoveries = new SharedTasks<void>()
  return {
    ...withContext(context, {
      updateEndpoints,
      removeEndpoints,
      renameEndpoint,
      freeEndpoints,
      acknowledgeTakeovers,
      saveServerConfig,
      loadServerConfig,
      revokeClient,
      reserveAddresses,
      claimShare,
      listReservations,
      addLabelRules,
      reportChecks,
      drainMember,
      drainNode,
      updateNode,
      reportRanges,
      keptSettings,
      forgetSettings,
      setNodeAccess,
      promoteNode,
      demoteNode,
      certifyDemoted,
      updateTunnel,
      requestKeyRotation,
      setSecureByDefault,
      removeNode,
      transferLeader,
      removeServer,
      localRaftView,
      recoveryPreview,
      reportLoss,
      acceptLoss,
      rotationProgress,
      reportKey,
      renewCertificate,
      createTenant,
      updateTenant,
      tenantUsage,
      join,
    }),
    chooseSubnet: async (query) =>
      chooseSubnet(query, usedRanges(context.store, context.clusterState(), DEFAULT_TENANT)),
    sourceAddress: async () => ({ address: null }),
    raft: () => currentRaftView(context),
    probeStore: ({ maxAgeMs }) => writeProbe.confirm(maxAgeMs),
    completeRecovery: (epoch) => recoveries.run(String(epoch), () => completeRecovery(context, epoch)),
    recordBackup: (backup) => recordBackup(context.store, backup),
    leaderTime: async () => ({ now: context.clock.now() }),
    proveToken: async (credentials) => proveToken(context, credentials),
    removeToken: ({ id }) => removeToken(context, id),
  } satisfies Partial<LocalCluster>
}

type WithContext<Calls> = {
  [Name in keyof Calls]: Calls[Name] extends (context: ClusterContext, ...params: infer Params) => infer Answer
    ? (...params: Params) => Answer
    : never
}

/** Binds the first parameter of each call to the context. */
function withContext<Calls extends Record<string, (context: ClusterContext, params: never) => unknown>>(
  context: ClusterContext,
  calls: Calls,
): WithContext<Calls> {
  const bound = Object.entries(calls).map(([name, call]) => [name, (params: never) => call(context, params)])
  return Object.fromEntries(bound)
}

/** Keeps the ids of the nodes that were removed last. Ids are never reused. */
function rememberRemoved(removed: Set<string>, { changes }: ChangeBatch): void {
  for (const { type, id, value } of changes)
    if (type === "node" && value === null) dropOldest(removed.add(id), REMOVED_NODES_MAX)
}

function clusterInfo(
  { store, replication, etcd }: ClusterContext,
  record: ClusterRecord,
  stream: ClusterStateStream,
): ClusterInfo {
  const { leader, term } = replication.status()
  const servers = serverAddresses(store)
  const { id, kvPrefix } = record
  const lost = read<LostChanges>(store, LOST_CHANGES_KEY)
  return {
    id,
    kvPrefix,
    leader,
    term,
    index: store.status().index,
    servers,
    endpoints: stream.currentClusterState().endpoints.size,
    ...(stream.size.isBig && { big: true }),
    ...(lost && { lost }),
    ...(etcd && { etcd: { url: etcd.url, problems: etcd.problems() } }),
  }
}
