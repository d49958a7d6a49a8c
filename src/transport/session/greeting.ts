/**
 * The greeting: protocol versions, cluster id and recovery epoch of both sides, exchanged first, and the checks on them.
 * Servers must have the same recovery epoch. A client may have a lower one, because it takes no part in a recovery: it
 * adopts the server's epoch, and refuses servers with a lower one from then on.
 */
import { OvlError } from "../../base/errors.ts"
import { PROTOCOL_VERSION, PROTOCOL_VERSION_MIN } from "./frames.ts"
import type { ClusterIdentity } from "../peer.ts"
import { VERSION } from "../../base/version.ts"

/** `clusterId` and `recoveryEpoch` are null for a joining node. */
export interface Greeting {
  /** The newest protocol version of the node. */
  protocol: number
  /** The oldest protocol version that it understands. */
  protocolMin: number
  clusterId: string | null
  recoveryEpoch: number | null
  /** Requests keep-alives from the peer at this interval; the peer never uses a longer one than its default. */
  keepAliveMs?: number
  /** The node's release. 0.1.0 and 0.2.0 do not send it. */
  version?: string
  /** The `HOST:PORT` that the connecting side has dialled, from which a server behind NAT learns its public address. */
  dialled?: string
}

/** The greeting of this node. */
export function createGreeting(cluster: ClusterIdentity | null, keepAliveMs?: number): Greeting {
  return {
    protocol: PROTOCOL_VERSION,
    protocolMin: PROTOCOL_VERSION_MIN,
    clusterId: cluster?.clusterId ?? null,
    recoveryEpoch: cluster?.recoveryEpoch ?? null,
    version: VERSION,
    ...(keepAliveMs === undefined ? {} : { keepAliveMs }),
  }
}

/** Parses a frame's body; null when it is not a greeting. */
export function parseGreeting(body: unknown): Greeting | null {
  if (typeof body !== "object" || body === null) return null
  const { protocol, clusterId, recoveryEpoch, ...more } = body as Partial<Record<keyof Greeting, unknown>>
  // The first version had no `protocolMin`: it understands its own protocol only.
  const { protocolMin = protocol, keepAliveMs } = more
  if (typeof protocol !== "number" || typeof protocolMin !== "number") return null
  if (clusterId !== null && typeof clusterId !== "string") return null
  if (recoveryEpoch !== null && !Number.isSafeInteger(recoveryEpoch)) return null
  if (keepAliveMs !== undefined && typeof keepAliveMs !== "number") return null
  const version = typeof more.version === "string" ? more.version : undefined
  const dialled = typeof more.dialled === "string" ? more.dialled : undefined
  const epoch = recoveryEpoch as number | null
  return { protocol, protocolMin, clusterId, recoveryEpoch: epoch, keepAliveMs, version, dialled }
}

/**
 * Why the peer's greeting does not match our cluster, or null. `epochs`: whether the peer's recovery epoch must be equal,
 * or may be `lower` (the peer is a client) or `higher` (this node is a client).
 */
export function checkGreeting(
  greeting: Greeting,
  ours: ClusterIdentity,
  epochs: "equal" | "lower" | "higher",
): OvlError | null {
  const wrongVersion = checkProtocol(greeting)
  if (wrongVersion) return wrongVersion
  if (greeting.clusterId !== ours.clusterId) {
    return new OvlError("wrong_cluster", "connection between nodes: the peer belongs to another cluster", {
      hint: "check the server's address; to change clusters, run `ovl leave` first",
    })
  }
  const ahead = (greeting.recoveryEpoch ?? -1) - ours.recoveryEpoch
  if (ahead === 0 || (ahead < 0 && epochs === "lower") || (ahead > 0 && epochs === "higher")) return null
  const why = `the peer has recovery epoch ${greeting.recoveryEpoch}, this node ${ours.recoveryEpoch}`
  return new OvlError("wrong_recovery_epoch", `connection between nodes: ${why}`, {
    hint: "the cluster was recovered since; on the node left behind run `ovl down --all`, then join it again",
  })
}

export function checkProtocol(greeting: Greeting): OvlError | null {
  if (greeting.protocol >= PROTOCOL_VERSION_MIN && greeting.protocolMin <= PROTOCOL_VERSION) return null
  const peerVersions = rangeText(greeting.protocolMin, greeting.protocol)
  const why = `the peer uses protocol ${peerVersions}, this node ${rangeText(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION)}`
  return new OvlError("wrong_protocol", `connection between nodes: ${why}`, {
    hint: "run compatible versions of ovl on all nodes",
  })
}

function rangeText(oldest: number, newest: number): string {
  return oldest === newest ? String(newest) : `${oldest} to ${newest}`
}
