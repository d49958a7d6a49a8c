/** Compares this host's clock with those of the other nodes. Certificates and tokens depend on it. */
import { X509Certificate } from "node:crypto"
import { OvlError } from "../../base/errors.ts"
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import { type Check, type Finding, failed, ok, skipped, warning } from "../check.ts"

/** Clock offsets at which the check warns and fails. */
const WARNING_MS = 1_000
const FAILED_MS = 60_000

const HINT = "synchronise the clocks of all hosts, for example with chrony or systemd-timesyncd"

export const clock: Check = {
  name: "clock",
  async run(context): Promise<Finding[]> {
    const answers = await context.daemonAnswers()
    if (!(answers instanceof OvlError)) {
      const paths = answers.paths instanceof OvlError ? [] : answers.paths
      const isUnprobed = paths.length === 0 && answers.nodes.some(({ nat }) => nat)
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
