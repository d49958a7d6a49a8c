/** The changes that turn a device's peers into the desired ones. Unchanged peers keep their sessions. */
import type { ObservedPeer, PeerChange, PeerConfig } from "../../model/tunnel/wireguard.ts"

export interface PlanOptions {
  /** Keys of peers to create again, which permits a new handshake at once. */
  restart: ReadonlySet<string>
  /** Also rewrites unchanged endpoints, which makes WireGuard select its source address again. */
  rewriteEndpoints: boolean
}

/** Removals come last, so that an allowed IP moves from a node's old key to its new one without a gap. */
export function planPeers(
  desired: readonly PeerConfig[],
  observed: readonly ObservedPeer[],
  { restart, rewriteEndpoints }: PlanOptions,
): PeerChange[] {
  const byKey = new Map(observed.map((peer) => [peer.publicKey, peer]))
  const byAddress = new Map(observed.flatMap((peer) => peer.allowedIps.map((prefix) => [prefix, peer])))
  const changes = desired.flatMap(({ publicKey, allowedIps, keepaliveSeconds, endpoint }): PeerChange[] => {
    const present = byKey.get(publicKey)
    // The endpoint of a peer behind NAT is learned from its packets. Its new key has the endpoint of the old one.
    const known = endpoint ?? (present ?? byAddress.get(allowedIps[0]!))?.endpoint ?? null
    const wanted = { publicKey, allowedIps, endpoint: known, keepaliveSeconds: known === null ? 0 : keepaliveSeconds }
    if (!present) return [wanted]
    if (restart.has(publicKey)) return [{ publicKey, remove: true }, wanted]
    return difference(wanted, present, rewriteEndpoints)
  })
  for (const { publicKey } of desired) byKey.delete(publicKey)
  return [...changes, ...[...byKey.keys()].map((publicKey): PeerChange => ({ publicKey, remove: true }))]
}

function difference(wanted: PeerConfig, present: PeerConfig, rewriteEndpoint: boolean): PeerChange[] {
  const { publicKey, endpoint, keepaliveSeconds, allowedIps } = wanted
  const change = {
    ...(endpoint !== null && (rewriteEndpoint || endpoint !== present.endpoint) && { endpoint }),
    ...(keepaliveSeconds !== present.keepaliveSeconds && { keepaliveSeconds }),
    ...(allowedIps.toSorted().join() !== present.allowedIps.toSorted().join() && { allowedIps }),
  }
  return Object.keys(change).length === 0 ? [] : [{ publicKey, ...change }]
}
