/** What a node accepts from the tunnel while the cluster has limited nodes. */

/** WireGuard binds each source address to a key, so the address identifies the sender. */
export interface TunnelSenders {
  /** The addresses of the nodes without a limit. */
  unlimited: readonly string[]
  limited: readonly LimitedSender[]
}

export interface LimitedSender {
  /** Its address in the tunnel. */
  address: string
  /** Of the receiver's networks, those of the sender's tenants. */
  vnis: readonly number[]
  /** Null unless one of its tenants has a published service. `pairs` has the address of the two nodes in each family. */
  transit: { vni: number; pairs: readonly string[] } | null
}
