/** Checks that ask the running daemon about this node and the others. */
import { X509Certificate } from "node:crypto"
import { jumboAdvice } from "../../agent/underlay/jumbo-frames.ts"
import { OvlError } from "../../base/errors.ts"
import { hasNarrowRemedy } from "../../base/matched-texts.ts"
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import type { StatusView } from "../../model/nodes/node.ts"
import { effectText, faultsOf } from "../../model/nodes/problem-causes.ts"
import { etcdUrl } from "../../model/store/store-url.ts"
import { pathText } from "../../model/tunnel/usage.ts"
import type { TunnelView } from "../../model/tunnel/schemas.ts"
import { type Check, failed, type Finding, ok, skipped, warning, withoutDaemon, daemonCheck } from "../check.ts"

/** The codes of the status problems that the `tunnel` check reports. */
const TUNNEL_PROBLEMS: readonly string[] = ["handshake_failed", "tunnel_mtu"]
/** The codes of the status problems that the `daemon` check leaves to the checks of the paths, unless their cause is known. */
const PATH_PROBLEMS: readonly string[] = ["path_mtu", "path_blocked"]

/** Reports which WireGuard this node uses, and the path to each node that it talks to through the tunnel. */
export const tunnel = daemonCheck("tunnel", (answers) => {
  if (!answers.status.tunnel) return [skipped("not checked: this node does not use the tunnel")]
  return tunnelFindings(answers.status, answers.status.tunnel)
})

function tunnelFindings({ node, problems, paths: inUse = [] }: StatusView, view: TunnelView): Finding[] {
  // Plain VXLAN carries the frames of a pair whose tunnel is only tried or kept.
  const isBypassed = (peer?: string) => inUse.some((path) => path.node === peer && path.kind === "vxlan")
  const paths = view.peers.flatMap((peer) => {
    const name = `tunnel ${node.name} - ${peer.node}`
    if (peer.path === "connecting") return [skipped("the handshake is in progress", "", name)]
    return peer.path === "direct" || peer.path === "relay" ? [ok(pathText(peer), name)] : []
  })
  const faults = problems.filter(({ code }) => TUNNEL_PROBLEMS.includes(code))
  return [
    ok(`${view.device} (${view.implementation}) on UDP port ${view.port}${node.nat ? ", behind NAT" : ""}`),
    ...paths,
    ...faults.map(({ message, hint, peer }) =>
      (hasNarrowRemedy(message) || isBypassed(peer) ? warning : failed)(message, hint),
    ),
  ]
}

/** Checks that a daemon runs and answers, and reports the problems of its status. */
export const daemon: Check = {
  name: "daemon",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    const pid = context.daemonPid()
    if (answers instanceof OvlError) {
      if (pid !== null) return [silentDaemon(pid, answers)]
      if (answers.code === "no_daemon")
        return [skipped("not running: the cluster and the paths to other nodes are not checked")]
      return [skipped(`not reachable: ${answers.message}`, answers.hint)]
    }
    const { node, cluster, health, problems } = answers.status
    const store = etcdUrl(cluster.store) === null ? "" : `, store ${cluster.store}`
    const faults = faultsOf(problems.filter(({ code }) => !TUNNEL_PROBLEMS.includes(code)))
    const reported = faults.filter(({ head }) => head.cause || !PATH_PROBLEMS.includes(head.code))
    const findings = reported.map(({ head, effects, hint, level }) => {
      const texts = [`${head.code}: ${head.message}`, ...effects.map(effectText)]
      return (level === "error" ? failed : warning)(texts.join("; effect: "), hint)
    })
    if (answers.unlisted.length > 0)
      findings.push(skipped(`cannot list ${answers.unlisted.join(", ")}: the other checks leave them out`))
    if (findings.some(({ level }) => level === "failed")) return findings
    return [
      ok(`${node.name} is ${health === "ok" ? "healthy" : "degraded"}${pid === null ? "" : `, pid ${pid}`}${store}`),
      ...findings,
    ]
  },
}

function silentDaemon(pid: number, { code, message, hint }: OvlError): Finding {
  if (code !== "no_daemon") return failed(`runs (pid ${pid}) but does not answer: ${message}`, hint)
  return failed(
    `still runs (pid ${pid}), but its socket was deleted or is not open yet: ${message}`,
    "repeat this command; if the socket stays missing, the daemon's log says why, and a restart does not interrupt the workloads",
  )
}

/** Clock offsets at which the check warns and fails. */
const WARNING_MS = 1_000
const FAILED_MS = 60_000

const NOT_PROBED = skipped("not checked: the other nodes could not be probed")

const HINT = "synchronise the clocks of all hosts, for example with chrony or systemd-timesyncd"

/** Compares this host's clock with the other nodes' clocks. Certificates and tokens depend on the clocks. */
export const clock: Check = {
  name: "clock",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    if (!(answers instanceof OvlError)) {
      const { paths } = answers
      if (paths instanceof OvlError) return [NOT_PROBED]
      const hasNat = paths.length > 0 || answers.nodes.some(({ nat }) => nat)
      const isUnprobed = hasNat && paths.every(({ acrossNat }) => acrossNat)
      return [isUnprobed ? skipped("not checked: clocks of nodes behind NAT are not compared") : clockFinding(paths)]
    }
    const certificate = context.identity()?.certPem
    if (certificate === undefined) return [skipped("not checked: this host does not belong to a cluster yet")]
    const validFrom = Date.parse(new X509Certificate(certificate).validFrom)
    if (validFrom > context.options.now)
      return [failed("the clock is before the start of this node's certificate: other nodes will reject it", HINT)]
    return [withoutDaemon(answers)]
  },
}

/** Judges the largest clock offset that the probes have measured. Exported for tests. */
export function clockFinding(paths: readonly ProbeView[]): Finding {
  const known = paths.flatMap(({ node, clockAheadMs }) =>
    clockAheadMs === null ? [] : [{ node, ahead: clockAheadMs }],
  )
  if (known.length === 0) return skipped("not checked: no other node answers")
  const { node, ahead } = known.reduce((worst, each) => (Math.abs(each.ahead) > Math.abs(worst.ahead) ? each : worst))
  const off = Math.abs(ahead)
  const text = `${off < 1_000 ? `${off} ms` : `${Math.round(off / 100) / 10} s`} ${ahead > 0 ? "behind" : "ahead of"} ${node}'s`
  if (off >= FAILED_MS) return failed(text, HINT)
  if (off >= WARNING_MS) return warning(text, HINT)
  return ok(`within ${off} ms of the other nodes`)
}

/** Reports whether the underlay passes jumbo frames, or could with a higher MTU. That is advice, never a warning. */
export const jumboFrames = daemonCheck("jumbo frames", (answers, context) => {
  if (answers.paths instanceof OvlError) return [NOT_PROBED]
  const advice = jumboAdvice(context.facts, answers.status.node.address, answers.paths)
  if (advice === null) return [skipped("no advice: the probes and the host's network interface suggest no larger MTU")]
  return [{ ...ok(advice.message), hint: advice.hint ?? "" }]
})
