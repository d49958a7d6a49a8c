/** What the cluster records of `ovl raft recover`, and what servers tell each other about it. */
import * as z from "zod"

/** The most recoveries listed in the cluster's record and in the greeting between nodes. Older ones are dropped. */
export const RECOVERIES_MAX = 16

export const recoverySchema = z.object({
  /** The recovery epoch that began with this recovery. */
  epoch: z.int(),
  /** The id, the name and the `HOST:PORT` of the server that continued alone. */
  nodeId: z.string().max(64),
  name: z.string().max(300),
  address: z.string().max(300),
})
export type Recovery = z.infer<typeof recoverySchema>

export const recoveryHistorySchema = z.object({
  recoveryEpoch: z.int(),
  /** The known recoveries. One with an epoch above `recoveryEpoch` has made this server stop serving. */
  recoveries: z.array(recoverySchema).max(RECOVERIES_MAX),
  /** Whether the server has a leader, so that its side accepts changes. */
  hasLeader: z.boolean().optional(),
})
export type RecoveryHistory = z.infer<typeof recoveryHistorySchema>

/** A server that a recovery or a restore has left behind. It may return with its old data. */
export interface FormerServer {
  id: string
  name: string
  /** Each `HOST:PORT` at which the server may be. */
  addresses: string[]
  /** The time of the recovery, in milliseconds since 1970. */
  removedAt: number
  /**
   * Set by a restore, which may be a trial beside the running cluster. The server is then only reported, because a
   * greeting would stop it.
   */
  isOnlyWatched?: true
}

/** Whether the server has learned of a recovery in which it took no part, and has stopped serving. */
export function isSuperseded({ recoveryEpoch, recoveries }: RecoveryHistory): boolean {
  return recoveries.some(({ epoch }) => epoch > recoveryEpoch)
}

/** Whether two servers have the same recovery epoch, but from runs of `ovl raft recover` on different servers. */
export function areRivals(first: RecoveryHistory, second: RecoveryHistory): boolean {
  const [one, other] = [first, second].map(({ recoveryEpoch, recoveries }) =>
    recoveries.find(({ epoch }) => epoch === recoveryEpoch),
  )
  return one !== undefined && other !== undefined && one.epoch === other.epoch && one.nodeId !== other.nodeId
}
