/** What a simulated node does without: probes of the underlay, notices of moved servers, and its catalog on disk. */
import type * as real from "../../../src/agent/catalog/catalog-cache.ts"
import type { ProbeSocket } from "../../../src/agent/reachability/probe-socket.ts"

export const sendProbe = () => null

export function openProbeSocket(): ProbeSocket {
  return { send: sendProbe, canReceive: () => false, close: () => {} }
}

export class CatalogCache implements Pick<real.CatalogCache, keyof real.CatalogCache> {
  readonly load = () => null
  readonly changed = () => {}
  readonly flush = async () => {}
  readonly save = async () => {}
  readonly close = async () => {}
}

export function listenForMovedServers(): { close(): void } {
  return { close: () => {} }
}
