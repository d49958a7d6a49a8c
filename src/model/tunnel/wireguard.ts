/** The state of a WireGuard device and changes to it. Keys are in base64 and endpoints `ADDR:PORT`, as in wg(8). */
import { OvlError } from "../../base/errors.ts"

export interface PeerConfig {
  publicKey: string
  /** Prefixes. In a change they replace the present ones. */
  allowedIps: readonly string[]
  /** Null: unknown. In a change: keep the present one. */
  endpoint: string | null
  /** 0: off. Switching it on starts a handshake. */
  keepaliveSeconds: number
}

export interface ObservedPeer extends PeerConfig {
  /** Milliseconds since the epoch; 0: never. */
  lastHandshake: number
  receivedBytes: number
  sentBytes: number
}

export interface ObservedDevice {
  privateKey: string | null
  port: number
  peers: ObservedPeer[]
}

/** Omitted fields are unchanged. An unknown peer is created. */
export interface PeerChange extends Partial<PeerConfig> {
  publicKey: string
  remove?: true
  /** The allowed IPs are added to the present ones. While they are replaced, packets are dropped. */
  keepIps?: true
}

export interface DeviceChange {
  privateKey?: string
  port?: number
  /** Applied in order. */
  peers: readonly PeerChange[]
}

export function newObservedPeer(publicKey: string): ObservedPeer {
  const counters = { lastHandshake: 0, receivedBytes: 0, sentBytes: 0 }
  return { publicKey, allowedIps: [], endpoint: null, keepaliveSeconds: 0, ...counters }
}

export function formatEndpoint(address: string, port: number): string {
  return address.includes(":") ? `[${address}]:${port}` : `${address}:${port}`
}

export function splitEndpoint(endpoint: string): { address: string; port: number } {
  const colon = endpoint.lastIndexOf(":")
  return { address: endpoint.slice(0, colon).replace(/^\[|\]$/g, ""), port: Number(endpoint.slice(colon + 1)) }
}

/** The part of a device that `ip` shows. */
export interface LinkSettings {
  mtu: number
  /** The node relays. */
  forwarding: boolean
  /** With prefix length. */
  addresses: readonly string[]
  routes: readonly { dst: string; source: string; metric: number; mtu?: number }[]
  /** Peers send from their underlay addresses, of which one may be this host's too. */
  acceptsLocal?: boolean
  /** The host may have no IPv4 route to those addresses, which `rp_filter` requires. */
  needsReturnRoute?: boolean
}

export function wireguardMissing(what: string): OvlError {
  const why = "this host has no WireGuard, neither in its kernel nor as wireguard-go"
  return new OvlError("wireguard_missing", `${what}: ${why}`, {
    hint: "install the package wireguard-go (apt install wireguard-go), or use a kernel with the module wireguard",
  })
}
