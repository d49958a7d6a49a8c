/** What each member gets from this node, by the service's address and by its published ports alike. */
import type { Family } from "../../model/addresses/ip.ts"
import { GOING_DOWN, healthIn, type Member } from "../../model/services/members.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import type { TrackedService } from "../../model/services/tracker.ts"

export interface Target extends Pick<Member, "endpoint" | "health" | "output"> {
  /** It takes what other nodes send here, which may follow a change earlier or later than this one. */
  isReserve: boolean
  isStandby: boolean
}

/** Connections to an endpoint that is not among them are reset. */
export function targetsIn({ members, standbys }: TrackedService, family: Family): Target[] {
  const targetOf = (member: Member, isStandby: boolean): Target => {
    const health = healthIn(member, family)
    const { endpoint, output } = member
    const isReserve = isStandby ? health === "passing" : health === "draining" || output === GOING_DOWN
    return { endpoint, output, health: isStandby ? "critical" : health, isReserve, isStandby }
  }
  return [
    ...members.filter(({ isLost }) => !isLost).map((member) => targetOf(member, false)),
    ...standbys.map((member) => targetOf(member, true)),
  ]
}

/** While a local member passes, those of other nodes only keep their connections. */
export function preferring<T extends Target>({ prefer }: ServiceRecord, targets: T[], nodeId: string): T[] {
  const isLocal = ({ endpoint }: Target) => endpoint.nodeId === nodeId
  if (!prefer || !targets.some((each) => each.health === "passing" && isLocal(each))) return targets
  return targets.map((each) => (each.health === "passing" && !isLocal(each) ? { ...each, health: "draining" } : each))
}
