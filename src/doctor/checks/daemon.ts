/** Checks that a daemon runs and answers, and reports the problems of its status. */
import { OvlError } from "../../base/errors.ts"
import { type Check, type Finding, failed, ok, skipped, warning } from "../check.ts"
import { TUNNEL_PROBLEMS } from "./tunnel.ts"

/** Problems of the status that the checks of the paths and of the tunnel report. */
const PATH_PROBLEMS = new Set(["path_mtu", "path_blocked", ...TUNNEL_PROBLEMS])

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
    const { node, health, problems } = answers.status
    const reported = problems.filter(({ code }) => !PATH_PROBLEMS.has(code))
    const findings = reported.map(({ code, message, hint, level }) =>
      (level === "error" ? failed : warning)(`${code}: ${message}`, hint),
    )
    if (findings.some(({ level }) => level === "failed")) return findings
    return [
      ok(`${node.name} is ${health === "ok" ? "healthy" : "degraded"}${pid === null ? "" : `, pid ${pid}`}`),
      ...findings,
    ]
  },
}
