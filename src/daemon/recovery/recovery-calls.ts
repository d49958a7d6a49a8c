/**
 * The periodic calls that follow a disaster recovery. A server of the recovered cluster calls the former servers, which
 * learn of the recovery from its greeting even if they cannot reach it. A server that a recovery has stopped asks the
 * other servers of its own cluster whether their leader has removed the recovered server.
 */
import type { ServerDialer } from "../../agent/servers/server-dialer.ts"
import { type Clock, Timer } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { callServer } from "../../cluster/rpc/remote-cluster.ts"
import type { FormerServer, Recovery, RecoveryHistory } from "../../model/store/recovery.ts"
import type { PeerConnection, PeerIdentity } from "../../transport/peer.ts"
import { besideRestoreProblem, otherAuthorityProblem } from "./recovery-problems.ts"
import type { RecoveryWatch } from "./recovery-watch.ts"

/**
 * The interval at which a server calls other servers after a disaster recovery. It equals that of heartbeats, so that
 * an idle daemon wakes no more often.
 */
const RECOVERY_CALLS_MS = 3_000
/** A former server is called for this long after the recovery. */
const FORMER_SERVERS_CALLED_MS = 30 * 86_400_000
/** The errors which show that another node now has a former server's address. */
const ADDRESS_REUSED = new Set(["peer_wrong_node", "peer_wrong_cluster", "peer_not_server"])
/** An address that another node now has is called only this often, so that the node does not report the calls. */
const REUSED_ADDRESS_PAUSE_MS = 600_000

export interface RecoveryCallsOptions {
  watch: RecoveryWatch
  dialer: Pick<ServerDialer, "at" | "cluster">
  formerServers(): readonly FormerServer[]
  /** Whether the host in this `HOST:PORT` is the address of a node of this cluster. */
  hasNodeAt(address: string): boolean
  /** Reads the unverified identity of another server at an address. Never rejects. */
  claimedAt?(address: string): Promise<PeerIdentity | null>
  /** Greets a former server under the replaced authority. Resolves with that server's history, or null. Never rejects. */
  greetWithRetiredKey?(address: string, nodeId: string): Promise<RecoveryHistory | null>
  /** The open connections to the other servers. */
  connections(): readonly PeerConnection[]
  clock: Clock
}

export class RecoveryCalls {
  readonly #options: RecoveryCallsOptions
  readonly #timer: Timer
  /** For each server id and address, the monotonic time before which the server is not called there again. */
  readonly #pausedUntil = new Map<string, number>()

  constructor(options: RecoveryCallsOptions) {
    this.#options = options
    this.#timer = new Timer(options.clock, () => this.#callAll())
    this.#timer.repeat(RECOVERY_CALLS_MS)
  }

  close(): void {
    this.#timer.close()
  }

  #callAll(): void {
    const { watch, formerServers, hasNodeAt, connections, clock } = this.#options
    const { supersededBy } = watch
    if (supersededBy) {
      for (const connection of connections()) void this.#askFellow(connection, supersededBy)
      return
    }
    for (const server of formerServers()) {
      if (clock.now() - server.removedAt > FORMER_SERVERS_CALLED_MS) continue
      for (const address of server.addresses) if (!hasNodeAt(address)) void this.#callFormer(server, address)
    }
  }

  async #callFormer({ id: nodeId, name, isOnlyWatched }: FormerServer, address: string): Promise<void> {
    const { watch, dialer, claimedAt, greetWithRetiredKey, clock } = this.#options
    const key = `${nodeId} ${address}`
    if (clock.monotonic() < (this.#pausedUntil.get(key) ?? 0)) return
    this.#pausedUntil.set(key, clock.monotonic() + REUSED_ADDRESS_PAUSE_MS)
    if (isOnlyWatched) {
      const claimed = await claimedAt?.(address)
      if (claimed?.nodeId === nodeId) watch.reportUnverified(name, besideRestoreProblem(name, address))
      if (!claimed || claimed.nodeId === nodeId) this.#pausedUntil.delete(key)
      return
    }
    const code = await dialer.at(address, { nodeId }).then(
      (connection) => void connection.close(),
      (error) => asOvlError(error).code,
    )
    const hasOtherAuthority = code === "peer_wrong_cluster" && (await claimedAt?.(address))?.nodeId === nodeId
    const history = hasOtherAuthority && (await greetWithRetiredKey?.(address, nodeId))
    if (history) watch.report({ ...history, identity: { nodeId, name, role: "server" }, address })
    else if (hasOtherAuthority) watch.reportUnverified(name, otherAuthorityProblem(name, address))
    if (hasOtherAuthority || !ADDRESS_REUSED.has(code ?? "")) this.#pausedUntil.delete(key)
  }

  /**
   * Asks another server whether the leader has removed the recovered server, and if so resumes serving. Only the
   * leader's view counts, recognised by its replication progress: another server's copy may be as old as this server's.
   */
  async #askFellow(connection: PeerConnection, { nodeId }: Recovery): Promise<void> {
    const view = await callServer(connection, "raft", null).catch(() => null)
    const isOfLeader = view?.servers.some(({ match }) => match !== null)
    if (isOfLeader && !view?.servers.some(({ id }) => id === nodeId)) this.#options.watch.resume()
  }
}
