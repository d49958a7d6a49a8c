/** Probes the data plane after a join: VXLAN may be blocked where the connection to the server works. */
import type { LocalMember, Services } from "../agent/services.ts"
import { jumboAdvice } from "../agent/underlay/jumbo-frames.ts"
import { messageOf } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { Kernel } from "../kernel/kernel.ts"
import { probeFaults } from "../model/diagnostics/probe.ts"

/** Blocked paths that are logged individually after a join. */
const BLOCKED_LOGGED_MAX = 16

interface JoinedNode {
  node: Pick<LocalMember, "name">
  probes: Services["probes"]
  kernel: Pick<Kernel, "hostFacts">
  /** The VTEP. */
  address: string
}

/** Logs a warning for each direction that is blocked or drops large frames, or advice on jumbo frames. Never rejects. */
export async function warnBlockedPaths({ node, probes, kernel, address }: JoinedNode, log: Log): Promise<void> {
  try {
    const paths = await probes.probe(null)
    const faults = paths.flatMap((view) => probeFaults(node.name, view))
    // A node without any answer may be down, which `ovl status` reports.
    const blocked = faults.filter(({ code }) => code !== "probe_unanswered")
    for (const { code, message, hint } of blocked.slice(0, BLOCKED_LOGGED_MAX)) log.warn(message, { code, hint })
    const more = blocked.length - BLOCKED_LOGGED_MAX
    if (more > 0) log.warn("further paths are blocked", { more, hint: "ovl doctor lists all of them" })
    const advice = jumboAdvice(kernel.hostFacts(), address, paths)
    if (advice?.hint) log.info(advice.message, { hint: advice.hint })
  } catch (error) {
    log.debug("cannot probe the paths to other nodes", { why: messageOf(error) })
  }
}
