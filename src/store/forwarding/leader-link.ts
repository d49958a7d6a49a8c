/** Connection to the leader, provided by the cluster layer. */
import type { PeerConnection } from "../../transport/peer.ts"

export interface LeaderLink {
  /**
   * Returns an existing or new connection to the present leader. If it rejects, nothing was sent: with `no_leader` if
   * none is known or this server is the leader, with `leader_unreachable`, both unavailable, or with the error by which
   * the leader refused the connection.
   */
  connection(): Promise<PeerConnection>
  /** Closes the connection permanently. */
  close(): void
}
