/** What takes frames past the bridge of a network with services or rules, as plain values. */

/** As nft(8) names it. */
export const SHORTCUT_TABLE = "netdev ovl"

export interface ShortcutEndpoint {
  mac: string
  /** Without prefix length. */
  addresses: readonly string[]
  /** Its port; null for an endpoint of another node. */
  device: string | null
}

export interface TargetPort {
  protocol: "tcp" | "udp"
  port: number
}

/** An address and port that answers for a service. */
export interface MemberPort extends TargetPort {
  ip: string
}

/** All of a network, or the part that a change concerns. */
export interface ShortcutPart {
  endpoints?: readonly ShortcutEndpoint[]
  /** Frames of one of these addresses with one of these ports stay in the bridge, which may have to translate them. */
  members?: readonly string[]
  targets?: readonly TargetPort[]
  /** TCP ports on which a rule only keeps open connections, so that an allowed segment says nothing about the next. */
  keptPorts?: readonly number[]
}

export interface ShortcutState extends ShortcutPart {
  isClosed: boolean
}

/** True for an end of a TCP connection that keeps it in the bridge. */
export type NeedsBridge = (ip: string, port: number) => boolean
