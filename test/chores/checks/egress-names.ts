/** A workload with closed egress resolves and reaches the outside's name exactly if a rule allows that. */
import { addressesIn, ask } from "../../support/dns.ts"
import { hasOpenEgress, hostOf, isRunning, liveWorkloads, type Model, type Workload } from "../model.ts"
import { egressRulesTo, mayLeave, NAMED } from "../perimeter.ts"
import { hasEgress } from "../routing.ts"
import { SERVICE_PORT } from "../service.ts"
import type { Site } from "../site.ts"
import { type Check, differences, namespaceOf, type Problem } from "./check.ts"
import { gatewaysOf } from "./names.ts"
import { type Expectation, placeOf, problemsOfRound } from "./services.ts"

const OUTSIDE_PLACE = "outside"

function isCertainlyClosed(model: Model, workload: Workload): boolean {
  const isIntact = hasEgress(workload) && !hasOpenEgress(workload) && workload.links.every(({ lost }) => !lost.length)
  return isIntact && isRunning(hostOf(model, workload)) && Array.isArray(egressRulesTo(model, workload, NAMED.address))
}

/** A container asks its gateway too, because the server of its `--dns` does not exist. */
async function lookUp(site: Site, model: Model, from: Workload): Promise<Problem[]> {
  const answer = await ask(namespaceOf(site, from), gatewaysOf(from)[0]!, NAMED.name)
  const expected = egressRulesTo(model, from, NAMED.address)?.length ? NAMED.address : "NXDOMAIN"
  return differences("outside name", from.name, [expected], [addressesIn(answer)[0] ?? answer.split(" ")[0]!])
}

export const egressNames: Check = async (site, model) => {
  const clients = liveWorkloads(model).filter((each) => isCertainlyClosed(model, each))
  if (clients.length === 0) return []
  const ofLookups = await Promise.all(clients.map((from) => lookUp(site, model, from)))
  const expectations = clients.map((from): Expectation => {
    const receivers = mayLeave(model, from, NAMED.address, "tcp") ? [OUTSIDE_PLACE] : []
    return { from: placeOf(from), protocol: "tcp", address: NAMED.address, port: SERVICE_PORT, receivers }
  })
  const outside = [OUTSIDE_PLACE, site.cluster.outside.netns] as const
  return [...ofLookups.flat(), ...(await problemsOfRound(site, model, "egress by name", expectations, [outside]))]
}
