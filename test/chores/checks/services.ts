/** Services are listed, and packets to their addresses and published ports reach a member that is not drained. */
import type { ServiceView } from "../../../src/model/services/service.ts"
import {
  hasOpenEgress,
  hasQuorum,
  hostOf,
  isOn,
  isRunning,
  liveWorkloads,
  type Model,
  members,
  type Service,
  type Workload,
} from "../model.ts"
import { admitsOutside } from "../perimeter.ts"
import { type Probe, sendProbes } from "../probes.ts"
import { hasEgress, hasEgressInterface } from "../routing.ts"
import type { Site } from "../site.ts"
import { isAllowed, VIP_PORT } from "../rules.ts"
import { selectedBy } from "../steps/services.ts"
import { type Check, differences, namespaceOf, type Problem } from "./check.ts"
import { listOfAll, nameIn, serves } from "../tenancy.ts"

const OUTSIDE = "outside"
export const placeOf = ({ name, host }: Workload) => `${name}@${host}`

/** Null if that is open: a drain ends with its endpoint, and the model does not follow the ids of endpoints. */
function isDrained({ drained }: Service, { name, changedAt }: Workload): boolean | null {
  const at = drained[name]
  if (at === undefined) return false
  return at !== null && changedAt < at ? true : null
}

/** A daemon that has just ended has left the present state in its kernel. */
export function isSettled(model: Model): boolean {
  const isCurrent = ({ state, stoppedAt }: Model["hosts"][number]) =>
    state === "running" || (state === "stopped" && stoppedAt === model.now)
  return members(model).every(isCurrent) && model.fault === null && !model.workloads.some((each) => each.isUnreported)
}

export type Expectation = Omit<Probe, "isAwaited"> & { receivers: string[] }

function expectationsOf(site: Site, model: Model, service: Service): Expectation[] {
  const live = liveWorkloads(model)
  const selected = selectedBy(model, service)
  const isUsable = (each: Workload) => live.includes(each) && each.links.every(({ lost }) => lost.length === 0)
  if (selected.some((each) => !isUsable(each) || isDrained(service, each) === null)) return []
  const targets = selected.filter((each) => !isDrained(service, each) && !model.drainedHosts.includes(each.host))
  const both = (from: string, address: string, port: number) =>
    (["udp", "tcp"] as const).map((protocol) => ({ from, protocol, address, port, receivers: targets.map(placeOf) }))
  const clients = live.filter((each) => isOn(each, service.network) && isUsable(each))
  const inside = clients.flatMap((from) =>
    both(placeOf(from), service.vip, VIP_PORT).flatMap((each) => {
      const { protocol } = each
      const verdicts = targets.map((to) => isAllowed(model, { network: service.network, from, to, protocol }))
      // Where only some members are allowed, the result depends on whose turn it is.
      if (verdicts.every((verdict) => verdict === true)) return each
      return verdicts.every((verdict) => verdict === false) ? { ...each, receivers: [] } : []
    }),
  )
  const haveEgress = targets.every((each) => hasEgress(each) && hasEgressInterface(each) && !hasOpenEgress(each))
  if (service.hostPort === null || !haveEgress) return inside
  const published = members(model).flatMap((host) =>
    both(OUTSIDE, site.node(host.name).address, service.hostPort!).map((each) =>
      serves(host, service.name) && admitsOutside(service) ? each : { ...each, receivers: [] },
    ),
  )
  return [...inside, ...published]
}

function listings(site: Site, model: Model): Problem[] {
  const line = ({ name, network, select, vip, tenant }: (Service | ServiceView) & { tenant?: string }) =>
    `${nameIn(tenant, name)} ${nameIn(tenant, network)} ${select} ${vip}`
  const hosts = model.hosts.filter((host) => isRunning(host) && hasQuorum(model))
  return hosts.flatMap((host) => {
    const expected = model.services.filter(({ name }) => serves(host, name))
    const listed = site.node(host.name).get<ServiceView[]>(listOfAll(model, "services"))
    return differences("services", host.name, expected.map(line), listed.map(line))
  })
}

export const services: Check = async (site, model) => {
  const problems = listings(site, model)
  const expectations = isSettled(model) ? model.services.flatMap((each) => expectationsOf(site, model, each)) : []
  if (expectations.length === 0) return problems
  const outside = [OUTSIDE, site.cluster.outside.netns] as const
  return [...problems, ...(await problemsOfRound(site, model, "service", expectations, [outside]))]
}

/** `others`: the places besides the workloads, with their namespaces. */
export async function problemsOfRound(
  site: Site,
  model: Model,
  kind: string,
  expectations: Expectation[],
  others: (readonly [string, string])[],
): Promise<Problem[]> {
  const problems: Problem[] = []
  const live = liveWorkloads(model).filter((each) => hostOf(model, each).role !== null)
  const places = new Map([...live.map((each) => [placeOf(each), namespaceOf(site, each)] as const), ...others])
  const probes = expectations.map((each) => ({ ...each, isAwaited: each.receivers.length > 0 }))
  for (const [at, { receiver, isAnswered }] of (await sendProbes(places, probes)).entries()) {
    const { from, protocol, address, port, receivers } = expectations[at]!
    if (receiver === null ? receivers.length === 0 : receivers.includes(receiver) && isAnswered) continue
    const found = receiver === null ? "reaches nothing" : `reaches ${receiver}${isAnswered ? "" : " without an answer"}`
    const text = `${from} to ${address} ${protocol} ${port} must reach one of [${receivers}]: ${found}`
    problems.push({ kind, text })
  }
  return problems
}
