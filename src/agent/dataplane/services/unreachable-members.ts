/** Reports the local members that published ports cannot reach, so that entry nodes leave them out. */
import { messageOf } from "../../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../../base/limits.ts"
import type { Family } from "../../../model/addresses/ip.ts"
import { whyNotReady } from "../../../model/services/members.ts"
import { memberId } from "../../../model/services/service.ts"
import type { TrackedService } from "../../../model/services/tracker.ts"
import { familiesOf } from "../../../overlay/services/ports.ts"
import type { AgentContext } from "../../components.ts"
import type { MemberRoutes } from "./member-routes.ts"
import { unpublishableKind, unpublishableWarnings } from "../../../model/services/unusable-members.ts"
import { newProblem, type Problem } from "../../../model/problem.ts"

interface Finding {
  serviceId: string
  endpointId: string
  unreachable: Family[]
}

export interface UnreachableMembersOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "log"> {
  cluster: Pick<AgentContext["cluster"], "reportChecks">
  routeOf: MemberRoutes["of"]
}

export class UnreachableMembers {
  problems: Problem[] = []
  #isReporting = false
  #findings: Finding[] = []

  constructor(private readonly deps: UnreachableMembersOptions) {}

  /** Finds the unreachable local members, and reports what is new. A report that fails is repeated by the next call. */
  update(services: readonly TrackedService[]): void {
    const { nodeId, routeOf } = this.deps
    this.problems = []
    this.#findings = services.flatMap(({ service, members }) => {
      const families = [...new Set(service.publish.flatMap((mapping) => familiesOf(service, mapping)))].sort()
      const own = members.filter(({ endpoint }) => endpoint.nodeId === nodeId && whyNotReady(endpoint) === null)
      this.problems.push(
        ...unpublishableWarnings(
          service,
          own.map(({ endpoint }) => endpoint),
        ),
      )
      return own.map(({ endpoint }) => {
        const unreachable = families.filter((family) => {
          const route = routeOf(endpoint, family)
          if (route.address === null && unpublishableKind(endpoint) === null)
            this.problems.push(problemOf(service.name, endpoint.name, family, route.reason))
          return route.address === null
        })
        return { serviceId: service.id, endpointId: endpoint.id, unreachable }
      })
    })
    if (!this.#isReporting) void this.#report()
  }

  async #report(): Promise<void> {
    const { clusterState, cluster, log } = this.deps
    const findings = this.#findings
    const news = findings.filter(({ serviceId, endpointId, unreachable }) => {
      const stored = clusterState.records("members").get(memberId(serviceId, endpointId))?.unreachable ?? []
      return stored.join() !== unreachable.join()
    })
    if (news.length === 0) return
    this.#isReporting = true
    await cluster
      .reportChecks(news.slice(0, ENDPOINTS_PER_CALL_MAX))
      .catch((error) => log.debug("unreachable members not reported, will retry", { why: messageOf(error) }))
    this.#isReporting = false
    if (this.#findings !== findings) await this.#report()
  }
}

function problemOf(service: string, member: string, family: Family, reason: string): Problem {
  return newProblem("service_member_unreachable", {
    message: `service ${service}: member ${member} gets no IPv${family} connections from published ports: ${reason}`,
    hint: "give it a default route by this host, such as ovl's egress",
  })
}
