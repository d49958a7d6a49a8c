/** The problems and observations of the routes that this node carries or stands by for. */
import { tryOr } from "../../base/errors.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { destinationsOf } from "../../model/routing/settings.ts"
import { obstacleProblem, titleOf } from "../../model/routing/view.ts"
import { DEFAULT_TENANT, problemOfTenant } from "../../model/tenants/tenant.ts"
import { subnetsOf } from "../../overlay/desired-network.ts"
import type { AgentContext } from "../components.ts"
import { familiesNotForwarded, routerFault } from "../dataplane/forwarding-faults.ts"
import { diagnosis } from "../observations/cause-search.ts"
import { notObserved } from "../observations/monitor.ts"
import type { RouteFault } from "./route-watch.ts"
import type { RouterNamespace } from "./router-namespace.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

type Context = Pick<AgentContext, "nodeId" | "clusterState" | "kernel" | "clock">
type Seen = Pick<Observation, "state" | "detail" | "observedAt">

export function routerProblems(context: Context, router: RouterNamespace): Problem[] {
  const { clusterState, nodeId } = context
  const obstacles = router.configurationObstacles()
  return router.group.routes.flatMap((route) => {
    const standsBy = (routerOf(clusterState, route)?.nodeId ?? nodeId) !== nodeId
    const obstacle = obstacles.find(({ routeId, isPartial }) => routeId === route.id && !isPartial)
    if (obstacle) {
      const problem = obstacleProblem(clusterState, route, { nodeId, obstacle, standsBy })
      return problemOfTenant(problem, clusterState.networks.get(route.networkId)?.tenant)
    }
    const faults = destinationsOf(route).flatMap((prefix) => router.health.watchOf(prefix)?.fault ?? [])
    return faults.map((fault) => faultProblem(context, route, fault, standsBy))
  })
}

/** Builds the problem of a probed fault. It belongs to no tenant, because its cause shows the host's configuration. */
function faultProblem(
  { clusterState, nodeId }: Context,
  route: RouteRecord,
  fault: RouteFault,
  standsBy: boolean,
): Problem {
  const { kind, symptom, cause } = fault
  const title = `${titleOf(clusterState, route)}${standsBy ? " lacks a standby" : ""}`
  const advice =
    kind === "host" || kind === "filter"
      ? "look at this host's `nft list ruleset` and `ip rule`"
      : "check that server and the LAN"
  const texts = diagnosis(`${title}: node ${clusterState.nameOf("nodes", nodeId)} ${symptom}`, cause, advice)
  if (standsBy) return newProblem("route_no_standby", texts)
  if (kind === "host") return newProblem("route_blocked", texts)
  return newProblem(kind === "connections" ? "route_unanswered" : "route_down", { ...texts })
}

export function routerObservations(context: Context, router: RouterNamespace): Observation[] {
  const obstacles = router.configurationObstacles()
  const families = subnetsOf(context.clusterState, router.group.networkId).map(familyOf)
  return router.group.routes.flatMap((route) => {
    const obstacle = obstacles.find(({ routeId, isPartial }) => routeId === route.id && !isPartial)
    const partial = obstacles.find(({ routeId }) => routeId === route.id)
    const prefixes = destinationsOf(route).filter((prefix) => families.includes(familyOf(prefix)))
    return prefixes.map((prefix) => {
      const watch = router.health.watchOf(prefix)
      const observed = watch?.observation()
      const why = obstacle?.why ?? (observed?.state === "failing" ? undefined : watch?.fault?.symptom)
      if (why) return observationOf(context, route, prefix, failing(context, why))
      const idle = router.endpoint
        ? "its router is being set up"
        : "this node stands by, and is probed before a takeover"
      const isRefused = partial && familyOf(prefix) === 6
      return observationOf(
        context,
        route,
        prefix,
        isRefused ? notObserved(`this node ${partial.why}`) : (observed ?? notObserved(idle)),
      )
    })
  })
}

/** Returns the observations of the routes whose `--via` workload runs on this node. */
export function viaObservations(context: Context): Observation[] {
  const { clusterState, nodeId, kernel } = context
  return [...clusterState.records("routes").values()].flatMap((route) => {
    const router = route.via === undefined ? null : routerOf(clusterState, route)
    if (router?.nodeId !== nodeId) return []
    const fault = routerFault(
      clusterState,
      route,
      router,
      tryOr([], () => familiesNotForwarded(kernel, router)),
    )
    const unseen = notObserved(`no probes are sent through the workload ${router.workload}`)
    return observationOf(context, route, route.to, fault ? failing(context, fault.reason) : unseen)
  })
}

function observationOf(
  { clusterState }: Context,
  { networkId, from }: RouteRecord,
  prefix: string,
  seen: Seen,
): Observation {
  const network = clusterState.networks.get(networkId)
  const subject = `${network?.name} to ${prefix}${from === "any" ? "" : ` from ${from}`}`
  return { ...seen, function: "route", subject, tenant: network?.tenant ?? DEFAULT_TENANT }
}

function failing({ clock }: Context, detail: string): Seen {
  return { state: "failing", detail, observedAt: new Date(clock.now()).toISOString() }
}
