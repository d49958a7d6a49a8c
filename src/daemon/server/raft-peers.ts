/**
 * Connects the replicated store to the Raft transport and keeps the list of the other servers. They come from
 * the node records in the store. A server that has just joined has no records yet: it asks a known server, until the
 * leader has sent it the store.
 */
import { clusterIdentity, type Identity } from "../../agent/host/identity.ts"
import type { ServerDirectory } from "../../agent/servers/server-directory.ts"
import { Timer } from "../../base/clock.ts"
import { asOvlError, messageOf, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { secureNetworkIn } from "../../cluster/nodes/tunnels.ts"
import { TENANTS_IN_USE, usesTenants } from "../../cluster/nodes/node-access.ts"
import { nodeTooOld, versionOf } from "../../cluster/rpc/peer-handler.ts"
import { callServer } from "../../cluster/rpc/remote-cluster.ts"
import { systemClock, systemRandom } from "../../linux/system-clock.ts"
import { knowsFeature } from "../../model/versions/features.ts"
import { CLUSTER_KEY } from "../../model/store/keys.ts"
import { type NodeRecord, raftIdOf } from "../../model/nodes/node.ts"
import { recordsPrefix } from "../../model/resources.ts"
import type { NodeId } from "../../raft/types.ts"
import type { EmbeddedStore } from "../../store/open.ts"
import type { Store } from "../../store/store.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import { RaftTransport } from "../../transport/raft/open-raft-transport.ts"
import { RAFT_PIECE_METHOD, type RaftPeer } from "../../transport/raft/raft-transport.ts"
import { KnownServers } from "./known-servers.ts"
import type { ServerMesh } from "./server-mesh.ts"
import { featureUnknownTo } from "../../cluster/nodes/join.ts"

/** Interval at which a new server requests the list of servers, until it has received the store. */
const RAFT_INTRODUCTION_MS = 500

export interface RaftPeersOptions {
  identity: Identity
  embedded: EmbeddedStore
  directory: ServerDirectory
  mesh: ServerMesh
  /** Whether a later recovery has stopped this server, which then neither sends nor accepts Raft messages. */
  isStopped(): boolean
  log: Log
}

export class RaftPeers {
  readonly transport: RaftTransport
  readonly #options: RaftPeersOptions
  readonly #oldServers: OldServerFilter
  readonly #servers: KnownServers
  #discovered: ReadonlyMap<NodeId, RaftPeer> = new Map()

  constructor(options: RaftPeersOptions) {
    const { identity, embedded, mesh, isStopped, log } = options
    const { replication, transport } = embedded
    this.#options = options
    this.#oldServers = new OldServerFilter(embedded.store, () => replication.status().leader)
    this.transport = new RaftTransport({
      self: { raftId: transport.self, nodeId: identity.nodeId },
      cluster: clusterIdentity(identity),
      connect: async ({ nodeId = "", timeoutMs, limits }) =>
        this.#oldServers.admit(mesh.paced(await mesh.connect(nodeId, { timeoutMs, limits }))),
      onMessage: (message) => (isStopped() ? undefined : transport.receive(message)),
      onUnreachable: (raftId) => transport.unreachable(raftId),
      onLost: (_, nodeId) => {
        if (replication.status().leader === nodeId) transport.leaderReset()
      },
      servePiece: async ({ snapshotIndex, cursor }) => {
        const { bytes, next } = await transport.snapshotChunk(snapshotIndex, cursor ?? "")
        return { rows: bytes, next }
      },
      clock: systemClock,
      random: systemRandom,
      log,
    })
    transport.setSend((messages) => (isStopped() ? undefined : this.transport.send(messages)))
    transport.setOnPace((isSlow) => mesh.setPace(isSlow))
    transport.setFetch(async (from, index, cursor) => {
      const request = { snapshotIndex: index, snapshotTerm: 0, cursor: cursor === "" ? null : cursor }
      const { rows, next } = await this.transport.fetchPiece(from, request)
      return { bytes: rows, next }
    })
    this.#servers = new KnownServers({ ...options, ...embedded, onUpdate: (servers) => this.#setPeers(servers) })
  }

  /** Resolves when the store holds the cluster record, or when `stopped` resolves. */
  async start(stopped: Promise<unknown>): Promise<void> {
    const { store } = this.#options.embedded
    this.#servers.update()
    if (store.get(CLUSTER_KEY)) return
    const stopDiscovery = this.#discoverServers()
    let isStopped = false
    const end = stopped.then(() => {
      isStopped = true
    })
    while (!isStopped && !store.get(CLUSTER_KEY)) await Promise.race([end, this.#changed(CLUSTER_KEY)])
    stopDiscovery()
    this.#servers.update()
  }

  #changed(key: string): Promise<void> {
    return new Promise((wake) => this.#options.embedded.store.waitFor({ key }, wake))
  }

  close(): void {
    this.#servers.close()
    this.#oldServers.close()
    this.transport.close()
  }

  #setPeers(servers: readonly NodeRecord[]): void {
    const peers = new Map(this.#discovered)
    for (const { id, peerAddress: address } of servers) if (address) peers.set(raftIdOf(id), { nodeId: id, address })
    this.transport.setPeers(peers)
  }

  /** Asks the servers that answer for the list of servers, repeatedly. Returns the function that stops it. */
  #discoverServers(): () => void {
    const { identity, directory, mesh, log } = this.#options
    const ask = async (connection: PeerConnection) => {
      try {
        const { servers } = await callServer(connection, "raft", null)
        if (timer.isClosed) return
        const known = servers.filter(({ id, address }) => id !== identity.nodeId && address !== "")
        // A server of an older version does not exchange addresses, so add the listed address if none is known.
        for (const { id, address } of known)
          if (directory.candidates(id).length === 0) directory.tell(id, [address], id)
        const added = known.map(({ id, address }) => [raftIdOf(id), { nodeId: id, address }] as const)
        this.#discovered = new Map([...added, ...this.#discovered])
        this.#servers.update()
      } catch (error) {
        log.debug("list of servers not received yet", { why: messageOf(error) })
      }
    }
    const timer: Timer = new Timer(systemClock, () => void mesh.connections().map(ask))
    timer.repeat(RAFT_INTRODUCTION_MS)
    mesh.onConnected(ask)
    log.info("waiting for the leader to send the store")
    return () => {
      timer.close()
      mesh.onConnected(() => {})
      this.#discovered = new Map()
    }
  }
}

/**
 * The error text with which only version 0.1 rejects an empty request for a snapshot piece. It identifies that version,
 * because the greetings of 0.1 and 0.2 are equal and a starting server answers no other call.
 */
const REJECTION_OF_0_1 = "the question for it makes no sense"

/**
 * Keeps servers of version 0.1 out of Raft while the cluster has a secure network: as the leader, such a server would
 * accept endpoints that send the network's frames unencrypted. Likewise keeps out version 0.2 while the cluster has
 * tenants, which it would send to limited nodes, and any version that does not know a stored record. Each server sends
 * its Raft messages on connections that it opens itself, so closing these leaves the old server without entries and
 * votes. The old server's node record cannot decide this, because it names the version that ran last.
 */
class OldServerFilter {
  readonly #store: Store
  /** Open connections to servers of version 0.1. */
  readonly #admitted = new Set<PeerConnection>()
  #wait: { cancel(): void } | null = null

  constructor(
    store: Store,
    private readonly leader: () => string | null,
  ) {
    this.#store = store
  }

  /**
   * Returns a new Raft connection if the other server's version is allowed; otherwise closes it and throws. Errors:
   * node_cannot_encrypt, nodes_too_old, and the errors of a call.
   */
  async admit(connection: PeerConnection): Promise<PeerConnection> {
    const { remote } = connection
    if (!knowsFeature(versionOf(remote), "tenants") && usesTenants(this.#store))
      throw closing(connection, nodeTooOld(remote.identity, TENANTS_IN_USE))
    // The leader is exempt, because this server may lag and still have a record that was removed for a downgrade.
    const unknown = remote.identity.nodeId !== this.leader() && featureUnknownTo(this.#store, versionOf(remote))
    if (unknown) throw closing(connection, nodeTooOld(remote.identity, unknown))
    const rejection = await connection.call(RAFT_PIECE_METHOD, {}).then(() => null, asOvlError)
    if (rejection?.kind === "unavailable") throw closing(connection, rejection)
    if (!rejection?.message.includes(REJECTION_OF_0_1)) return connection
    if (secureNetworkIn(this.#store)) throw closing(connection, cannotEncrypt(connection.remote.identity.name))
    this.#admitted.add(connection)
    connection.onClose(() => this.#admitted.delete(connection))
    this.#watchNetworks()
    return connection
  }

  close(): void {
    this.#wait?.cancel()
  }

  #watchNetworks(): void {
    this.#wait ??= this.#store.waitFor({ prefix: recordsPrefix("networks") }, () => {
      this.#wait = null
      if (this.#admitted.size === 0) return
      if (!secureNetworkIn(this.#store)) return this.#watchNetworks()
      for (const connection of this.#admitted) connection.close()
    })
  }
}

function closing(connection: PeerConnection, error: OvlError): OvlError {
  connection.close()
  return error
}

function cannotEncrypt(name: string): OvlError {
  const message = `server ${name} has version 0.1, which would send the frames of secure networks unencrypted, and is kept out of Raft`
  return new OvlError("node_cannot_encrypt", message, {
    hint: `upgrade it, or remove it with its endpoints: \`ovl node rm ${name}\``,
  })
}
