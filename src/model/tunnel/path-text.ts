import type { TunnelPeerView } from "./schemas.ts"

/** `direct to 192.168.1.52:4794`, `relay through swarm-01`, `down`. */
export function pathText({ path, relay, endpoint }: Partial<TunnelPeerView>): string {
  if (path === "relay" && relay) return `relay through ${relay}`
  return path === "direct" && endpoint ? `direct to ${endpoint}` : (path ?? "")
}
