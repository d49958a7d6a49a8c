/** Reads and sets the flags of a bridge port, like `bridge link`. */
import {
  AF_BRIDGE,
  IFLA_BRPORT_FLUSH,
  IFLA_BRPORT_GROUP_FWD_MASK,
  IFLA_BRPORT_ISOLATED,
  IFLA_BRPORT_LEARNING,
  IFLA_BRPORT_MODE,
  IFLA_BRPORT_UNICAST_FLOOD,
  IFLA_PROTINFO,
  RTM_SETLINK,
} from "./constants.ts"
import type { AttributeReader } from "./message.ts"
import type { RequestTarget } from "./request.ts"

export interface BridgePort {
  /** Isolated ports can only communicate with ports that are not isolated. */
  isolated: boolean
  learning: boolean
  /** If true, frames to unknown unicast addresses leave by this port. */
  flood: boolean
  /** If true, frames may leave by the port that they came in by. */
  hairpin: boolean
  /**
   * The bit mask of the reserved group addresses that are forwarded from this port. A decoded port omits it if it is 0.
   */
  groupFwdMask?: number
}

type Flag = Exclude<keyof BridgePort, "groupFwdMask">

const ATTRIBUTES: Record<Flag, number> = {
  isolated: IFLA_BRPORT_ISOLATED,
  learning: IFLA_BRPORT_LEARNING,
  flood: IFLA_BRPORT_UNICAST_FLOOD,
  hairpin: IFLA_BRPORT_MODE,
}
const FLAGS = Object.keys(ATTRIBUTES) as Flag[]
const FLAG_OF = new Map(FLAGS.map((flag) => [ATTRIBUTES[flag], flag]))

/**
 * Changes the given flags of a port. `flush` then deletes the port's learned FDB entries, and keeps its static entries.
 * Fails with EOPNOTSUPP if the interface is not a bridge port.
 */
export function setPort(target: RequestTarget, index: number, flags: Partial<BridgePort> & { flush?: boolean }): void {
  const writer = target.begin(RTM_SETLINK, 0)
  // The fixed header is a `struct ifinfomsg`.
  writer.u32(AF_BRIDGE)
  writer.u32(index)
  writer.u32(0)
  writer.u32(0)
  const nest = writer.nest(IFLA_PROTINFO)
  for (const flag of FLAGS) {
    const value = flags[flag]
    if (value !== undefined) writer.attributeU8(ATTRIBUTES[flag], value ? 1 : 0)
  }
  writer.attributeU16(IFLA_BRPORT_GROUP_FWD_MASK, flags.groupFwdMask)
  if (flags.flush) writer.attributeBytes(IFLA_BRPORT_FLUSH, new Uint8Array())
  writer.endNest(nest)
  target.end()
}

/** Reads the IFLA_BRPORT_* attributes. */
export function decodePort(attributes: AttributeReader): BridgePort {
  const port: BridgePort = { isolated: false, learning: false, flood: false, hairpin: false }
  while (attributes.next()) {
    const flag = FLAG_OF.get(attributes.type)
    if (flag !== undefined) port[flag] = attributes.u8() === 1
    if (attributes.type === IFLA_BRPORT_GROUP_FWD_MASK && attributes.u16() !== 0) port.groupFwdMask = attributes.u16()
  }
  return port
}

/** Formats the flags in a request as text: ` isolated on learning off`. */
export function formatPortFlags(attributes: AttributeReader): string {
  let text = ""
  while (attributes.next()) {
    const flag = FLAG_OF.get(attributes.type)
    if (flag !== undefined) text += ` ${flag} ${attributes.u8() === 1 ? "on" : "off"}`
  }
  return text
}
