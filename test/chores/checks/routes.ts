/** Every node lists the routes, and each member of a running node refuses the destinations of its own, unless a node carries them. */
import { withNamespace } from "../../../src/linux/namespaces.ts"
import type { RouteView } from "../../../src/model/routing/route.ts"
import { run } from "../../support/host.ts"
import { allRun, hasQuorum, hostOf, isOn, isRunning, linkTo, liveWorkloads, type Model, servers } from "../model.ts"
import { BEHIND_NODE, routeLine } from "../steps/routes.ts"
import { type Check, differences, namespaceOf, type Problem } from "./check.ts"
import { isSettled } from "./services.ts"
import type { Site } from "../site.ts"
import type { EndpointView } from "../../../src/model/endpoints/endpoint.ts"

/** ip(8) fails for a table that was never used. */
function refusedDestinations(): string[] {
  const all = JSON.parse(run("ip -j route show table all")) as { type?: string; dst: string; table?: string }[]
  return all.flatMap(({ type, dst, table }) => (table === "4790" && type === "unreachable" ? dst : []))
}

export const routes: Check = (site, model) => {
  if (!hasQuorum(model)) return []
  const listings = model.hosts
    .filter((host) => isRunning(host) && host.tenants === null)
    .flatMap(({ name }) => {
      const listed = site.node(name).get<RouteView[]>("routes").map(routeLine)
      return differences("routes", name, model.routes.map(routeLine), listed)
    })
  const inMembers = liveWorkloads(model)
    .filter((each) => isRunning(hostOf(model, each)))
    .flatMap((each) => {
      const own = model.routes.filter(({ network, from }) => isOn(each, network) && ["any", each.name].includes(from))
      const found = withNamespace(namespaceOf(site, each), refusedDestinations)
      return differences(
        "refused destinations",
        each.name,
        [...new Set(own.map(({ to }) => to.replace("/32", "")))],
        found,
      )
    })
  return [
    ...listings,
    ...inMembers,
    ...(allRun(model) ? [...routerNodes(site, model), ...packetsByNodes(site, model)] : []),
  ]
}

/** A route is up on its node, and down from that node's removal until it is added again. No other router is left. */
function routerNodes(site: Site, model: Model): Problem[] {
  const [host] = servers(model)
  if (!host) return []
  const byNodes = model.routes.filter(({ node }) => node)
  const expected = byNodes.flatMap(({ network, node }) =>
    node!.isRemoved
      ? `${network} by ${node!.name} is down`
      : [`${network} by ${node!.name} is up`, `${network} has a router on ${node!.name}`],
  )
  const server = site.node(host.name)
  const listed = server.get<RouteView[]>("routes").filter(({ nodes }) => nodes)
  const routers = server.get<EndpointView[]>("endpoints").filter(({ owner }) => owner?.program === "route")
  return differences("routes by nodes", host.name, expected, [
    ...listed.map(({ network, nodes, state }) => `${network} by ${nodes!.join()} is ${state}`),
    ...routers.map(({ network, node }) => `${network} has a router on ${node}`),
  ])
}

/** Pings through each route by a node, from the members that have no other such route and are on an open network. */
function packetsByNodes(site: Site, model: Model): Problem[] {
  if (!isSettled(model)) return []
  return liveWorkloads(model).flatMap((workload) => {
    const [route, another] = model.routes.filter(({ network, node }) => node && isOn(workload, network))
    if (!route || another || model.closed.includes(route.network)) return []
    if (linkTo(workload, route.network)!.lost.length > 0) return []
    const ping = () => Bun.spawnSync(["ping", "-nc1", "-W1", BEHIND_NODE]).success
    const isAnswered = withNamespace(namespaceOf(site, workload), ping)
    if (isAnswered === !route.node!.isRemoved) return []
    return [
      { kind: "route by a node", text: `${workload.name} gets ${isAnswered ? "an" : "no"} answer from ${BEHIND_NODE}` },
    ]
  })
}
