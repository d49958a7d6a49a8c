/**
 * Gives advice on jumbo frames. The overlay's cost is per packet, so the underlay's MTU decides its throughput. A
 * device sends nothing above its present MTU, so until the MTU is raised, probes can only rule a path out.
 */
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import { vxlanOverhead } from "../../model/views.ts"
import { deviceWithAddress } from "./choose-vtep.ts"
import { listOf } from "../../base/name-list.ts"

const JUMBO_MTU_BYTES = 9_000
/** Smallest MTU that counts as jumbo. Some clouds allow slightly less than 9000, which performs the same. */
const JUMBO_MTU_MIN_BYTES = 8_500
const NAMED_NODES_MAX = 3

export interface JumboAdvice {
  message: string
  /** How to enable jumbo frames, or null if they are already in use. */
  hint: string | null
}

/**
 * Returns advice on jumbo frames. `address` is this node's, and `paths` are its probes of the other nodes. Returns null
 * where a larger MTU is not an option: no other node answers, a path loses frames of the present size, or the device
 * does not support jumbo frames.
 */
export function jumboAdvice(facts: HostFacts, address: string, paths: readonly ProbeView[]): JumboAdvice | null {
  const answered = paths.filter(({ there, back }) => there.small !== null || back.small !== null)
  if (answered.length === 0 || !answered.every(({ there, back }) => there.full && back.full)) return null
  const narrow = answered.filter((path) => path.mtu + vxlanOverhead(path) < JUMBO_MTU_MIN_BYTES)
  if (narrow.length === 0) return { message: "jumbo frames pass to and from every node that answers", hint: null }
  const name = deviceWithAddress(facts, address)
  const device = facts.links.find((each) => each.name === name)
  if (!device || (device.maxMtu ?? 0) < JUMBO_MTU_BYTES) return null
  const gain = "jumbo frames can double the overlay's throughput"
  if (device.mtu >= JUMBO_MTU_MIN_BYTES)
    return {
      message: `${name} has MTU ${device.mtu}, but a smaller one is used with ${nodeNames(narrow)}; ${gain}`,
      hint: `raise the MTU of that host's network interface; \`ip route get ${narrow[0]!.address}\` shows whether a route here limits it`,
    }
  return {
    message: `${name} has MTU ${device.mtu} and supports ${JUMBO_MTU_BYTES}; ${gain}`,
    hint: `if the switches between the nodes carry them: \`ip link set ${name} mtu ${JUMBO_MTU_BYTES}\` on every node, then \`ovl doctor\` tests the paths`,
  }
}

function nodeNames(paths: readonly ProbeView[]): string {
  return listOf(
    paths.map(({ node }) => node),
    NAMED_NODES_MAX,
  )
}
