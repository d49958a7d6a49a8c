/** Membership and majorities of a configuration. */

import type { Configuration, NodeId } from "./types.ts"

export function isVoter(configuration: Configuration, id: NodeId): boolean {
  return configuration.voters.includes(id)
}

export function isOnlyVoter(configuration: Configuration, id: NodeId): boolean {
  return configuration.voters.length === 1 && isVoter(configuration, id)
}

export function isMember(configuration: Configuration, id: NodeId): boolean {
  return isVoter(configuration, id) || configuration.learners.includes(id)
}

/** Whether `holds` is true for a majority of the voters. */
export function hasMajority({ voters }: Configuration, holds: (voter: NodeId) => boolean): boolean {
  return voters.filter(holds).length > voters.length / 2
}

/** The highest value that a majority of the voters has reached. */
export function majorityValue({ voters }: Configuration, value: (voter: NodeId) => number): number {
  const descending = voters.map(value).sort((a, b) => b - a)
  return descending[Math.floor(voters.length / 2)] ?? 0
}

/** The number of servers that gain or lose a vote. */
export function countVoterChanges(current: Configuration, next: Configuration): number {
  return new Set(current.voters).symmetricDifference(new Set(next.voters)).size
}
