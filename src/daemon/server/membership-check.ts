/**
 * Checks whether a restarted server still belongs to its cluster. One that was removed meanwhile, or left behind by a
 * recovery, would serve outdated data and wait for the others for ever.
 */
import { type Clock, sleep } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import type { Replication } from "../../store/replication.ts"
import type { RaftPeerState } from "../../transport/raft/raft-transport.ts"
import { refusalOf } from "./local-server.ts"

/**
 * Timeout and interval of the check, and the number of consecutive refusals after which the server is considered removed:
 * a single one may come from a server whose own state is outdated. On a busy host the first answers of the other servers
 * arrive late: the check then takes longer, up to the second timeout.
 */
const SERVER_ADMISSION_MS = 2_000
const SERVER_ADMISSION_MAX_MS = 15_000
const SERVER_ADMISSION_CHECK_MS = 25
const SERVER_REFUSED_CHECKS = 40

export interface MembershipCheckOptions {
  replication: Pick<Replication, "status">
  /** The other servers, as the transport reaches them. */
  peers(): readonly RaftPeerState[]
  /** During a recovery started by this server, refusals of the other servers are expected. */
  isRecovering(): boolean
  clock: Clock
}

/**
 * Resolves as soon as a leader is known, or when no other server has refused this one after
 * SERVER_ADMISSION_MS: without a majority the question cannot be decided.
 * Rejects with `not_member` or `wrong_recovery_epoch` (forbidden) when servers repeatedly refuse this one and none accepts
 * it.
 */
export async function checkMembership({
  replication,
  peers,
  isRecovering,
  clock,
}: MembershipCheckOptions): Promise<void> {
  const start = clock.monotonic()
  const refusal = () => (isRecovering() ? null : refusalOfAll(peers()))
  const timeoutMs = () => (refusal() || peers().some(isUnanswered) ? SERVER_ADMISSION_MAX_MS : SERVER_ADMISSION_MS)
  let refused = 0
  while (replication.status().leader === null && clock.monotonic() - start < timeoutMs()) {
    const error = refusal()
    refused = error ? refused + 1 : 0
    if (error && refused >= SERVER_REFUSED_CHECKS) throw membershipEnded(error)
    await sleep(clock, SERVER_ADMISSION_CHECK_MS)
  }
}

/** No connection attempt to this server has ended yet. */
function isUnanswered({ connected, lastError }: RaftPeerState): boolean {
  return !connected && lastError === null
}

/** The refusal of a server, if no other server has accepted a connection. */
function refusalOfAll(peers: readonly RaftPeerState[]): OvlError | null {
  return peers.some(({ connected }) => connected) ? null : refusalOf(peers)
}

function membershipEnded(refusal: OvlError): OvlError {
  const why = refusal.code === "not_member" ? "it was removed" : "the cluster was recovered without it"
  return new OvlError(refusal.code, `cannot start this server: ${why} (${refusal.message})`, {
    kind: "forbidden",
    hint: "`ovl down --all` clears it, then `ovl join --server` with a new token",
    cause: refusal,
  })
}
