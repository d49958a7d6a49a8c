/** The tables that make a container's interface on `docker_gwbridge` work like its interface on a bridge network. */

/** The name of the table in the family `inet`, both on the host and in a container. */
export const GATEWAY_BRIDGE_TABLE = "ovl-gwbridge"

/** The limit of TCP segments that pass the host. They always fit their route. */
export interface SegmentLimit {
  /** A further bound of a packet's size, if a network has an MTU of its own. */
  mtu: number | null
}

/** The translation of connections to a container's published ports. No address has a prefix length. */
export interface PortTranslation {
  /** The container's interface on `docker_gwbridge`, to whose addresses Docker publishes. */
  gateway: { name: string; addresses: readonly string[] }
  /** The container's addresses on ovl's networks. The first one with a listening socket gets the connection. */
  addresses: readonly string[]
  tcpPorts: readonly number[]
}
