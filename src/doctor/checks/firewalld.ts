/** Checks whether firewalld accepts VXLAN from other nodes and the traffic of workloads to the outside. */
import { type Check, type Finding, failed, ok, warning } from "../check.ts"

export const firewalld: Check = {
  name: "firewalld",
  run(context): Finding[] {
    const blocked = context.blockedByFirewalld
    // firewalld does not run here.
    if (blocked === null) return []
    if (blocked.remedy === "") return [ok("accepts VXLAN and the traffic of workloads")]
    const what = [
      ...(blocked.vxlan ? ["VXLAN from other nodes"] : []),
      ...(blocked.egress ? ["the traffic of workloads to the outside"] : []),
    ].join(" and ")
    if (blocked.isCertain) return [failed(`blocks ${what}`, blocked.remedy)]
    return [warning(`blocks ${what}, unless the zone's further rules allow it`, blocked.remedy)]
  },
}
