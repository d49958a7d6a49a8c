/** Every node lists the routes, and each member of a running node refuses the destinations of its own. */
import { withNamespace } from "../../../src/linux/namespaces.ts"
import type { RouteView } from "../../../src/model/routing/route.ts"
import { run } from "../../support/host.ts"
import { hasQuorum, hostOf, isOn, isRunning, liveWorkloads } from "../model.ts"
import { routeLine } from "../steps/routes.ts"
import { type Check, differences, namespaceOf } from "./check.ts"

/** ip(8) fails for a table that was never used. */
function refusedDestinations(): string[] {
  const all = JSON.parse(run("ip -j route show table all")) as { type?: string; dst: string; table?: string }[]
  return all.flatMap(({ type, dst, table }) => (table === "4790" && type === "unreachable" ? dst : []))
}

export const routes: Check = (site, model) => {
  if (!hasQuorum(model)) return []
  const listings = model.hosts
    .filter((host) => isRunning(host) && !host.isOld && host.tenants === null)
    .flatMap(({ name }) => {
      const listed = site.node(name).get<RouteView[]>("routes").map(routeLine)
      return differences("routes", name, model.routes.map(routeLine), listed)
    })
  const inMembers = liveWorkloads(model)
    .filter((each) => isRunning(hostOf(model, each)))
    .flatMap((each) => {
      const own = model.routes.filter(({ network, from }) => isOn(each, network) && ["any", each.name].includes(from))
      const found = withNamespace(namespaceOf(site, each), refusedDestinations)
      return differences("refused destinations", each.name, [...new Set(own.map(({ to }) => to))], found)
    })
  return [...listings, ...inMembers]
}
