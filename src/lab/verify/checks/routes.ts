/** Checks the routes of the file's networks: each exists with its router, is up, and is installed in its workloads. */
import { familyOf, parseIp, parseSubnet, subnetContains } from "../../../model/addresses/ip.ts"
import type { RouteView } from "../../../model/routing/route.ts"
import { describeRoute, destinationsOf } from "../../../model/routing/settings.ts"
import { selects } from "../../../model/services/members.ts"
import { parseSelector } from "../../../model/services/selector.ts"
import { ownName } from "../../tenants.ts"
import { type LabNetworkRoute, routeName, routerWords } from "../../topology.ts"
import type { Check, Findings } from "../check.ts"
import type { VerifiedWorkload, VerifyContext } from "../context.ts"

export function routeChecks(context: VerifyContext): Check[] {
  return (context.topology.routes ?? []).map((route) => ({
    name: `${route.network}: the route ${describeRoute(route)}`,
    run: (findings) => checkRoute(context, route, findings),
  }))
}

/** Returns whether a network's route, even one added by hand, takes the workload's packets for this address. */
export function takesRoute({ hosts }: VerifyContext, workload: VerifiedWorkload, address: string): boolean {
  const covers = (route: RouteView) =>
    destinationsOf(route).some((each) => subnetContains(parseSubnet(each), parseIp(address)!))
  return hosts[0]!.routes.some((route) => covers(route) && appliesTo(route, workload))
}

function appliesTo({ network, from, via }: LabNetworkRoute, { endpoints, wanted }: VerifiedWorkload): boolean {
  const endpoint = endpoints.find((each) => each.network.name === network)?.endpoint
  if (!endpoint) return false
  const selectable = { ...endpoint, ip6: endpoint.ip6 ?? undefined, workload: ownName(wanted) }
  return selects(parseSelector(from), selectable) && !(via && selects(parseSelector(via), selectable))
}

function checkRoute({ hosts, workloads }: VerifyContext, wanted: LabNetworkRoute, findings: Findings): void {
  const route = hosts[0]!.routes.find((each) => routeName(each) === routeName(wanted))
  if (!route) return findings.fail("it is missing; `ovl lab up` adds it")
  const router = routerWords(route).join(" ")
  const expected = routerWords(wanted).join(" ")
  findings.expect(router === expected, router, `it has ${router}, not ${expected}`)
  findings.expect(route.state === "up", `up on ${route.node}`, `it is down: ${route.reason}`)
  for (const workload of workloads.filter((each) => appliesTo(route, each))) {
    const { network } = workload.endpoints.find((each) => each.network.name === route.network)!
    const families = network.subnets.map(({ subnet }) => familyOf(subnet))
    const isInKernel = (dst: string) =>
      workload.inside.networkRoutes.some(
        (each) => each.dst === route.to && each.family === familyOf(dst) && each.via !== null,
      )
    const missing = destinationsOf(route).filter((dst) => families.includes(familyOf(dst)) && !isInKernel(dst))
    findings.expect(missing.length === 0, `in ${workload.name}`, `${workload.name} lacks ${missing.join(", ")}`)
  }
}
