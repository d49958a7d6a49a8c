/** Checks that ask the running daemon about this node and the others. */
import { X509Certificate } from "node:crypto"
import { deviceWithAddress } from "../../agent/underlay/choose-vtep.ts"
import { jumboAdvice } from "../../agent/underlay/jumbo-frames.ts"
import { OvlError } from "../../base/errors.ts"
import { hasNarrowRemedy } from "../../base/matched-texts.ts"
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import type { StatusView } from "../../model/node.ts"
import { etcdUrl } from "../../model/store-url.ts"
import { pathText } from "../../model/tunnel/usage.ts"
import type { TunnelView } from "../../model/tunnel/schemas.ts"
import { type Check, failed, type Finding, ok, skipped, warning } from "../check.ts"
import { tunnelRemedy } from "../firewalld.ts"

/** Problems of the status that this check reports. */
const TUNNEL_PROBLEMS: readonly string[] = ["handshake_failed", "tunnel_mtu"]

/** Reports which WireGuard this node uses, and the path to each node that it talks to through the tunnel. */
export const tunnel: Check = {
  name: "tunnel",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    if (answers instanceof OvlError || !answers.status.tunnel) return []
    const { firewalld } = context
    const device = deviceWithAddress(context.facts, answers.status.node.address)
    const remedy = firewalld === null || firewalld instanceof OvlError ? "" : tunnelRemedy(firewalld, device)
    const firewall = remedy ? [warning("firewalld may block the tunnel", remedy)] : []
    return [...firewall, ...tunnelFindings(answers.status, answers.status.tunnel)]
  },
}

function tunnelFindings({ node, problems }: StatusView, view: TunnelView): Finding[] {
  const paths = view.peers.flatMap((peer) => {
    const name = `tunnel ${node.name} - ${peer.node}`
    if (peer.path === "connecting") return [skipped("the handshake is in progress", "", name)]
    return peer.path === "direct" || peer.path === "relay" ? [ok(pathText(peer), name)] : []
  })
  const faults = problems.filter(({ code }) => TUNNEL_PROBLEMS.includes(code))
  return [
    ok(`${view.device} (${view.implementation}) on UDP port ${view.port}${node.nat ? ", behind NAT" : ""}`),
    ...paths,
    ...faults.map(({ message, hint }) => (hasNarrowRemedy(message) ? warning : failed)(message, hint)),
  ]
}

/** Problems of the status that the checks of the paths and of the tunnel report. */
const PATH_PROBLEMS = new Set(["path_mtu", "path_blocked", ...TUNNEL_PROBLEMS])

/** Checks that a daemon runs and answers, and reports the problems of its status. */
export const daemon: Check = {
  name: "daemon",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    const pid = context.daemonPid()
    if (answers instanceof OvlError) {
      if (pid !== null) return [failed(`runs (pid ${pid}) but does not answer: ${answers.message}`, answers.hint)]
      if (answers.code === "no_daemon")
        return [skipped("not running: the cluster and the paths to other nodes are not checked")]
      return [skipped(`not reachable: ${answers.message}`, answers.hint)]
    }
    const { node, cluster, health, problems } = answers.status
    const store = etcdUrl(cluster.store) === null ? "" : `, store ${cluster.store}`
    const reported = problems.filter(({ code }) => !PATH_PROBLEMS.has(code))
    const findings = reported.map(({ code, message, hint, level }) =>
      (level === "error" ? failed : warning)(`${code}: ${message}`, hint),
    )
    if (findings.some(({ level }) => level === "failed")) return findings
    return [
      ok(`${node.name} is ${health === "ok" ? "healthy" : "degraded"}${pid === null ? "" : `, pid ${pid}`}${store}`),
      ...findings,
    ]
  },
}

/** Clock offsets at which the check warns and fails. */
const WARNING_MS = 1_000
const FAILED_MS = 60_000

const HINT = "synchronise the clocks of all hosts, for example with chrony or systemd-timesyncd"

/** Compares this host's clock with those of the other nodes. Certificates and tokens depend on it. */
export const clock: Check = {
  name: "clock",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    if (!(answers instanceof OvlError)) {
      const paths = answers.paths instanceof OvlError ? [] : answers.paths
      const hasNat = paths.length > 0 || answers.nodes.some(({ nat }) => nat)
      const isUnprobed = hasNat && paths.every(({ acrossNat }) => acrossNat)
      return [isUnprobed ? skipped("not checked: clocks of nodes behind NAT are not compared") : clockFinding(paths)]
    }
    const certificate = context.identity()?.certPem
    if (certificate === undefined) return [skipped("not checked: this host does not belong to a cluster yet")]
    const validFrom = Date.parse(new X509Certificate(certificate).validFrom)
    if (validFrom > context.options.now)
      return [failed("the clock is before the start of this node's certificate: other nodes will reject it", HINT)]
    return [skipped("not checked: the daemon does not run")]
  },
}

/** Exported for tests. */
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

/** Says where the underlay could have jumbo frames. That is advice, never a warning. */
export const jumboFrames: Check = {
  name: "jumbo frames",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    if (answers instanceof OvlError || answers.paths instanceof OvlError) return []
    const advice = jumboAdvice(context.facts, answers.status.node.address, answers.paths)
    return advice === null ? [] : [{ ...ok(advice.message), hint: advice.hint ?? "" }]
  },
}
