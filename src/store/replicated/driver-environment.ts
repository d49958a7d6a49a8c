/**
 * What `RaftDriver` needs from outside. The driver is synchronous and has no clock and no randomness of its own, so the
 * daemon runs it over LMDB and network connections, and the simulation over a simulated disk and network.
 */
import type { OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Message } from "../../raft/messages.ts"
import type { NodeId } from "../../raft/types.ts"
import type { AppliedCommand } from "../state/applied-command.ts"
import type { StateMachineOptions } from "../state/state-machine.ts"
import type { RaftDisk } from "./raft-disk.ts"

/** A state that this server should fetch from the server `from`. */
export interface SnapshotOffer {
  readonly from: NodeId
  readonly index: number
  readonly term: number
}

export interface RaftRole {
  readonly isLeader: boolean
  /** Raft id of the leader; 0 if none is known. */
  readonly leaderId: NodeId
  readonly term: number
}

export interface DriverEnvironment {
  readonly disk: RaftDisk
  /** Sends to other servers. Messages may get lost. */
  send(messages: readonly Message[]): void
  /** Starts to fetch a state. Must end with exactly one call of `driver.snapshotFetched`. Only one runs at a time. */
  fetch(offer: SnapshotOffer): void
  /** Results of committed commands, in log order. Reads show them already. */
  onApplied(batch: AppliedCommand[]): void
  /** The whole state was replaced by a snapshot. */
  onInstalled(): void
  /** The role, the leader or the term has changed. */
  onRole(role: RaftRole): void
  /** The members of the cluster have changed. */
  onMembers(): void
  /** This server has stopped because a write failed or its data is damaged. Called once. */
  onFatal(error: OvlError): void
  /** A random integer from 0, below `below`. */
  random(below: number): number
  /** Milliseconds on a monotonic clock; only for `lastContact`. */
  monotonic(): number
  readonly log: Log
}

export interface DriverOptions {
  /** Node id of this server: 64 hexadecimal digits. */
  readonly self: string
  readonly machine?: StateMachineOptions
}

export type ProposalResult =
  | { readonly applied: AppliedCommand }
  /** `not_leader`, `leader_changed`, `store_busy`, `store_full`: nothing was written. `outcome_unknown`: it may have been. */
  | { readonly error: OvlError }

export interface StoreCounters {
  /** Disk commits and their total duration in milliseconds. */
  commits: number
  commitMs: number
  /** Commands that this server appended as leader. */
  proposals: number
  /** Elections won, and changes of the leader that this server saw. */
  electionsWon: number
  leaderChanges: number
  /** Snapshots offered to servers that lagged too far, and snapshots installed here. */
  snapshotsSent: number
  snapshotsInstalled: number
  /** Approximate size of the data in the log. */
  logBytes: number
  /** The room for users' keys on this server's disk. Left out with etcd. */
  keyRoomBytes?: number
}

/** The counters that the driver keeps. */
export type DriverCounters = Omit<StoreCounters, "commits" | "commitMs" | "logBytes" | "keyRoomBytes">

/** Counters of a server since its start, for `/metrics`. */
export function newDriverCounters(): DriverCounters {
  return { proposals: 0, electionsWon: 0, leaderChanges: 0, snapshotsSent: 0, snapshotsInstalled: 0 }
}
