/** Checks of the paths to other nodes: probes of plain VXLAN, and what carries the frames in its place. */
import { OvlError } from "../../base/errors.ts"
import { probeFaults, type ProbeView, withWorkaround } from "../../model/diagnostics/probe.ts"
import type { PathView } from "../../model/nodes/node.ts"
import { explainedPath } from "../../model/tunnel/usage.ts"
import { failed, type Finding, ok, skipped, warning, daemonCheck } from "../check.ts"
import { firewalldRemedy } from "../firewall/blockages.ts"
import { TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import type { Problem } from "../../model/problem.ts"

/** Checks whether VXLAN passes between this node and every other node, in each direction. */
export const paths = daemonCheck("ways", async (answers, context) => {
  const { paths: views, status, nodes } = answers
  const inUse = pairFindings(status.node.name, status.paths ?? [], views instanceof OvlError ? [] : views)
  if (views instanceof OvlError) return [warning(`not probed: ${views.message}`, views.hint), ...inUse]
  const others = nodes.filter(({ id, state }) => id !== status.node.id && state !== "left")
  if (views.length === 0 && answers.unlisted.includes("nodes")) return [skipped("not checked: no node is known")]
  if (views.length === 0 && others.length === 0) return [ok("no other node yet")]
  const alive = new Set(others.filter(({ state }) => state === "alive").map(({ name }) => name))
  const remedy = await firewalldRemedy(context.blockages(), "vxlan")
  const probed = views.flatMap((view) => {
    const findings = pathFindings(status.node.name, view, alive.has(view.node), remedy)
    return findings.map((finding) => withKnownRemedy(finding, view.node, status.problems))
  })
  return [...probed, ...inUse]
})

/** Puts the remedy first that the status has for the blocked path to the peer, unless it only leads to the doctor. */
function withKnownRemedy(finding: Finding, peer: string, problems: readonly Problem[]): Finding {
  const known = problems.find((each) => each.cause && each.peer === peer && each.code === "path_blocked")
  if (!known || !finding.hint || known.hint === "ovl doctor") return finding
  return { ...finding, hint: `${known.hint}; otherwise, ${finding.hint}` }
}

/**
 * Returns a finding for each direction between this node and another node. `remedy` says how to open this host's
 * firewall, if that is known to be the cause of blocked incoming VXLAN. Exported for tests.
 */
export function pathFindings(self: string, view: ProbeView, isAlive: boolean, remedy: string | null = null): Finding[] {
  const pair = `way ${self} - ${view.node}`
  if (view.acrossNat)
    return [skipped("no unencrypted VXLAN: the nodes do not reach each other at their own addresses", "", pair)]
  const faults = probeFaults(self, view)
  const [first] = faults
  if (first?.code === "probe_unanswered") return [(isAlive ? failed : warning)(first.message, first.hint, pair)]
  if (view.tunnel) {
    if (!first) return [ok(`WireGuard passes on UDP port ${TUNNEL_PORT}`, pair)]
    return [(view.workaround ? warning : failed)(withWorkaround(first, view), first.hint, pair)]
  }
  return (["there", "back"] as const).map((direction) => {
    const name = direction === "there" ? `way ${self} -> ${view.node}` : `way ${view.node} -> ${self}`
    const passed = view[direction]
    const fault = faults.find((each) => each.direction === direction)
    const hint = direction === "back" ? remedy : null
    if (fault) return (view.workaround ? warning : failed)(withWorkaround(fault, view), hint ?? fault.hint, name)
    if (passed.small !== true) return skipped("unknown: the probe had no result", "", name)
    if (passed.full === null) return ok("small frames pass; full-size frames were not probed", name)
    const time = view.ms === null ? "" : `, round trip ${Math.round(view.ms * 10) / 10} ms`
    return ok(`VXLAN passes, including full-size frames (MTU ${view.mtu})${time}`, name)
  })
}

/**
 * Returns a finding for each path in the status that is not plain VXLAN. A missing path to a probed node is left to the
 * probe and the tunnel's check, which are newer than the status. Exported for tests.
 */
export function pairFindings(self: string, pairs: readonly PathView[], probes: readonly ProbeView[]): Finding[] {
  const probed = new Set(probes.filter(({ acrossNat }) => !acrossNat).map(({ node }) => node))
  return pairs.flatMap((path) => {
    const name = `path ${self} - ${path.node}`
    if (path.kind === "vxlan" || (path.kind === "none" && probed.has(path.node))) return []
    if (path.kind === "none") return failed(`no path: ${path.why}`, `see \`ovl status\` on ${path.node} too`, name)
    return path.kind === "connecting" ? skipped("a path is being searched", "", name) : ok(explainedPath(path), name)
  })
}
