/**
 * Finds peers behind NAT whose new device stays silent. WireGuard drops an initiation unless its timestamp is later than the
 * peer's last one (the WireGuard paper, 5.1), and a host may boot with an earlier clock. This node cannot initiate in its
 * place, so it creates the peer again, which forgets the timestamp.
 */
import type { ObservedPeer } from "../../model/tunnel/wireguard.ts"
import type { DesiredPeer } from "../../overlay/tunnel/desired.ts"

/** Added to the interval of the peer's keepalives. Recreating a peer that has a session would interrupt it. */
export const SILENCE_MARGIN_MS = 3_000

interface Device {
  instance: string
  /** Null once the device has sent something, or its peer was created again. */
  silent: { since: number; receivedBytes: number } | null
}

export class SilentPeers {
  #devices = new Map<string, Device>()

  /** The keys of the peers to create again, each once for an instance of its device. `now` is monotonic. */
  take(desired: readonly DesiredPeer[], observed: ReadonlyMap<string, ObservedPeer>, now: number): string[] {
    const before = this.#devices
    this.#devices = new Map()
    return desired.flatMap(({ publicKey, instance, keepalivesFromPeerSeconds }) => {
      const present = observed.get(publicKey)
      if (keepalivesFromPeerSeconds === undefined || !present) return []
      const { receivedBytes } = present
      const known = before.get(publicKey)
      // After a start of this daemon, any device may be new.
      const device = known?.instance === instance ? known : { instance, silent: { since: now, receivedBytes } }
      this.#devices.set(publicKey, device)
      // A peer that never sent anything has no timestamp.
      if (receivedBytes === 0 || device.silent?.receivedBytes !== receivedBytes) device.silent = null
      if (!device.silent || now - device.silent.since < keepalivesFromPeerSeconds * 1_000 + SILENCE_MARGIN_MS) return []
      device.silent = null
      return [publicKey]
    })
  }
}
