/** Computes what `doctor`, `trace`, `ping` and the web page show about the path between two nodes. Pure. */
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import type { NetworkPath } from "../../model/diagnostics/requests.ts"
import { pathViewSchema } from "../../model/nodes/node.ts"
import {
  isAcrossNat,
  isPlain,
  listedMtu,
  type PairFacts,
  pathProblems,
  pathView,
  worksInTunnel,
} from "./path-status.ts"
import type { Problem } from "../../model/problem.ts"

/** The most paths in one answer to another node. */
export const REPORTED_PATHS_MAX = 128

/** Returns the path of the two nodes' secure networks, or of their plain networks. The two paths may differ. */
export function networkPath(facts: PairFacts, secure: boolean): NetworkPath {
  return { ...pathView({ ...facts, shared: { ...facts.shared, hasSecure: secure, hasPlain: !secure } }), secure }
}

/** Returns the paths to the given peers, the worst first. */
export function networkPaths(pairs: readonly PairFacts[]): NetworkPath[] {
  const rank = ({ kind }: NetworkPath) => pathViewSchema.shape.kind.options.indexOf(kind)
  const paths = pairs.flatMap((facts) => [
    ...(facts.shared.hasPlain ? [networkPath(facts, false)] : []),
    ...(facts.shared.hasSecure ? [networkPath(facts, true)] : []),
  ])
  return paths.sort((a, b) => rank(b) - rank(a)).slice(0, REPORTED_PATHS_MAX)
}

/** The faults that ovl works around for the pair's secure or plain networks. */
export function workedAround(facts: PairFacts, secure: boolean): Problem[] {
  const inTunnel = secure || !isPlain(facts) ? (facts.tunnel?.warnings ?? []) : []
  const ofPlain = !secure && (isCarried(facts) || hasLoweredMtu(facts)) ? pathProblems(facts) : []
  return [...inTunnel, ...ofPlain.filter(({ level }) => level === "warning")]
}

function isCarried(facts: PairFacts): boolean {
  return worksInTunnel(facts) && !(facts.shared.hasPlain && (isPlain(facts) || facts.isBlockedInTunnel))
}

export function hasLoweredMtu(facts: PairFacts): boolean {
  const mtu = listedMtu(facts)
  const { plain } = facts.shared
  return plain !== undefined && Number.isFinite(mtu) && mtu >= plain.lowestMtu
}

/**
 * Adds to a probe's result whether NAT explains its faults, or how ovl works around them. `fallback` says whether this
 * node may use the tunnel in place of plain VXLAN.
 */
export function assessProbe(view: ProbeView, facts: PairFacts, fallback: boolean): ProbeView {
  const { there, back, tunnel } = view
  if (tunnel) {
    const hasDetour = !tunnel.isDirect && tunnel.missingOn === null && (fallback || there.small === true)
    return hasDetour ? { ...view, workaround: "frames take a slower path through a server, and stay encrypted" } : view
  }
  if (there.full !== false && back.full !== false) return view
  // A probe that arrived had the sender's own address, so NAT is an explanation only if none arrived.
  if (there.small !== true && back.small !== true && isAcrossNat(facts)) return { ...view, acrossNat: true }
  const workaround = workaroundOf(view, facts, fallback)
  return workaround === null ? view : { ...view, workaround }
}

function workaroundOf({ there, back, largest }: ProbeView, facts: PairFacts, fallback: boolean): string | null {
  const { self, peer, shared } = facts
  if (!shared.hasPlain && !shared.hasSecure) {
    const canTunnel = fallback && self.tunnel != null && peer.tunnel != null
    return canTunnel ? "the nodes share no network, and both have WireGuard to use instead" : null
  }
  if (isCarried(facts)) return "frames use WireGuard instead"
  if (!there.small || !back.small || largest === null || !shared.plain) return null
  const mtu = hasLoweredMtu(facts) ? listedMtu(facts) : shared.plain.full
  return mtu <= largest ? `their networks have an MTU of at most ${mtu}` : null
}
