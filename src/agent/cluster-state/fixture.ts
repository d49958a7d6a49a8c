/** For tests: the options of a server's replica that has no other part of the agent around it. */
import type { ClusterStateReplicaOptions } from "./replica.ts"

export const REPLICA_ALONE = {
  clientId: null,
  lostRecords: null,
  lossReporter: null,
  kept: null,
  pendingWork: () => null,
  isWithdrawn: () => false,
  epoch: () => 0,
  alsoNeeded: () => [],
} satisfies Partial<ClusterStateReplicaOptions>
