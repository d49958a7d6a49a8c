/** Decides from a node's own report and from the cluster's view whether the node works. */
import { listOf } from "../../base/name-list.ts"
import { MEMBER_STABLE_FROM_VOTERS } from "../../cluster/servers/membership-plan.ts"
import { probeFaults, withWorkaround } from "../../model/diagnostics/probe.ts"
import { healthOf, type NodeView } from "../../model/nodes/node.ts"
import { STANDBY_PORT, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import type { NodeReport } from "./protocol.ts"

export interface Finding {
  message: string
  hint: string
}

export interface Health {
  /** The node works if this list is empty. */
  faults: Finding[]
  warnings: Finding[]
}

const OPEN_TUNNEL = `allow UDP ports ${TUNNEL_PORT} and ${STANDBY_PORT} to the servers`
const SEE_STATUS = "see `ovl status` and `journalctl -u ovl` on that host"

/** `version` is the version that the node must run, or null if any will do. */
export function assessNode(report: NodeReport, nodes: readonly NodeView[], version: string | null): Health {
  const { status } = report
  const listed = nodes.find(({ id }) => id === status.node.id)
  const peers = nodes.filter((node) => node !== listed && node.state === "alive").map(({ name }) => name)
  const { faults, warnings } = assessPaths(report, peers)
  for (const problem of status.problems.filter(({ level }) => level === "error")) {
    // Another node's failure is not this node's fault. This node may be its replacement.
    const isOfOther = problem.code === "voter_lost" || (problem.peer !== undefined && !peers.includes(problem.peer))
    if (isOfOther) warnings.push(problem)
    else faults.push(problem)
  }
  const fault = (message: string) => faults.push({ message, hint: SEE_STATUS })
  if (listed?.state !== "alive" || listed.unverified) fault("the cluster does not list it as alive")
  else if (version !== null && listed.version !== version) fault(`it runs version ${listed.version}, not ${version}`)
  else if (faults.length === 0 && healthOf({ ...status, problems: [] }) !== "ok") fault("its health is degraded")
  if (listed?.role === "server" && !listed.voter) {
    // The first servers vote as soon as they have the store. Further ones must prove stable, which may take long.
    const isPromotedAtOnce =
      nodes.filter(({ voter, state }) => voter && state !== "left").length < MEMBER_STABLE_FROM_VOTERS
    if (isPromotedAtOnce) fault("it does not keep up with the leader, and has no vote")
    else
      warnings.push({
        message: "the new server gets its vote once it has kept up with the leader for ten seconds",
        hint: "see `ovl raft ls`",
      })
  }
  return { faults, warnings }
}

function assessPaths({ status, probes }: NodeReport, peers: readonly string[]): Health {
  const health: Health = { faults: [], warnings: [] }
  const probed = probes.filter(({ node, acrossNat }) => peers.includes(node) && !acrossNat)
  for (const view of probed)
    for (const fault of probeFaults(status.node.name, view)) {
      // Networks adapt their MTU to a narrow path.
      const findings = view.workaround || fault.code === "path_mtu" ? health.warnings : health.faults
      findings.push({ message: withWorkaround(fault, view), hint: fault.hint })
    }
  const paths = (status.paths ?? []).filter(({ node }) => peers.includes(node))
  for (const { node, kind, why } of paths)
    if (kind === "none" || kind === "connecting")
      health.faults.push({ message: `no path to ${node}: ${why ?? "still connecting"}`, hint: SEE_STATUS })
  const tunnels = (status.tunnel?.peers ?? []).filter(({ node, path }) => peers.includes(node) && path !== "idle")
  for (const { node, path, tls } of tunnels) {
    const message = `WireGuard (UDP port ${TUNNEL_PORT}) does not reach ${node}`
    // Plain VXLAN carries the frames of a pair whose tunnel is only tried or kept.
    const isPlain = paths.some((each) => each.node === node && each.kind === "vxlan")
    const findings = isPlain ? health.warnings : health.faults
    if (path === "connecting" || path === "down") findings.push({ message, hint: OPEN_TUNNEL })
    else if (tls && !isPlain)
      health.warnings.push({ message: `${message}; frames use TLS, which is slower`, hint: OPEN_TUNNEL })
  }
  if (status.node.nat && tunnels.length === 0)
    health.faults.push({
      message: "it is behind NAT, and has no tunnel to a server",
      hint: "the host and the servers need WireGuard: the kernel's, or wireguard-go",
    })
  const tested = new Set([...probed, ...paths, ...tunnels].map(({ node }) => node))
  const untested = peers.filter((name) => !tested.has(name))
  if (untested.length > 0)
    health.warnings.push({
      message: `the paths to ${listOf(untested)} are not tested: they use WireGuard, which connects when the nodes share a network`,
      hint: "`ovl status` shows each path that is in use",
    })
  return health
}
