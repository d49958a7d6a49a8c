/** Carries WireGuard's packets between a node and a server over a TLS connection of their own, where no UDP passes. */

export interface TlsLinks {
  /** Opens and reopens links to these servers, and closes the others that this node has opened. */
  keep(serverIds: ReadonlySet<string>): void
  /**
   * The endpoint on loopback that leads to this UDP port of the peer's WireGuard, whichever end has opened the link.
   * The peer's packets arrive from it. Null without a link.
   */
  endpoint(nodeId: string, port: number): string | null
  /** Why the last attempt to open a link to this server has failed; null if it has not. */
  failure(serverId: string): string | null
  close(): void
}
