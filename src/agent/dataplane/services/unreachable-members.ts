/** Reports the local members that published ports cannot reach, so that entry nodes leave them out. */
import { messageOf } from "../../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../../base/limits.ts"
import type { Family } from "../../../model/addresses/ip.ts"
import type { Problem } from "../../../model/node.ts"
import { whyNotReady } from "../../../model/services/members.ts"
import { memberId } from "../../../model/services/service.ts"
import type { TrackedService } from "../../../model/services/tracker.ts"
import { familiesOf } from "../../../overlay/services/ports.ts"
import type { AgentContext } from "../../components.ts"
import type { MemberRoutes } from "./member-routes.ts"

interface Finding {
  serviceId: string
  endpointId: string
  unreachable: Family[]
}

export interface UnreachableMembersOptions extends Pick<AgentContext, "nodeId" | "catalog" | "log"> {
  /** Left out: nothing is reported. */
  cluster?: Pick<AgentContext["cluster"], "reportChecks">
  routeOf: MemberRoutes["of"]
}

export class UnreachableMembers {
  readonly #o: UnreachableMembersOptions
  problems: Problem[] = []
  #isReporting = false
  #findings: Finding[] = []

  constructor(options: UnreachableMembersOptions) {
    this.#o = options
  }

  /** A report that fails is repeated by the next call. */
  update(services: readonly TrackedService[]): void {
    const { nodeId, routeOf } = this.#o
    this.problems = []
    this.#findings = services.flatMap(({ service, members }) => {
      const families = [...new Set(service.publish.flatMap((mapping) => familiesOf(service, mapping)))].sort()
      const own = members.filter(({ endpoint }) => endpoint.nodeId === nodeId && whyNotReady(endpoint) === null)
      return own.map(({ endpoint }) => {
        const unreachable = families.filter((family) => {
          const route = routeOf(endpoint, family)
          if (route.address === null) this.problems.push(problemOf(service.name, endpoint.name, family, route.why))
          return route.address === null
        })
        return { serviceId: service.id, endpointId: endpoint.id, unreachable }
      })
    })
    if (!this.#isReporting) void this.#report()
  }

  async #report(): Promise<void> {
    const { catalog, cluster, log } = this.#o
    const findings = this.#findings
    const news = findings.filter(({ serviceId, endpointId, unreachable }) => {
      const stored = catalog.records("members").get(memberId(serviceId, endpointId))?.unreachable ?? []
      return stored.join() !== unreachable.join()
    })
    if (news.length === 0 || !cluster) return
    this.#isReporting = true
    await cluster
      .reportChecks(news.slice(0, ENDPOINTS_PER_CALL_MAX))
      .catch((error) => log.debug("unreachable members not reported, will retry", { why: messageOf(error) }))
    this.#isReporting = false
    if (this.#findings !== findings) await this.#report()
  }
}

function problemOf(service: string, member: string, family: Family, why: string): Problem {
  return {
    code: "service_member_unreachable",
    message: `service ${service}: member ${member} gets no IPv${family} connections from published ports: ${why}`,
    hint: "give it a default route by this host, such as ovl's egress",
    level: "warning",
  }
}
