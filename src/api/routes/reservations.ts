/** `/api/v1/reservations`: what stopped containers keep. */
import { unusedReservations } from "../../agent/reservations/reclaim.ts"
import { tenantField } from "../../model/tenant.ts"
import { type Route, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"

export const reservationRoutes: Route[] = [
  route({
    ...standardRoutes("reservations").list,
    summary: "The addresses that are reserved for stopped containers, by network and container",
    async handle({ node }) {
      const { catalog } = node
      // The cluster lists those of all tenants.
      const views = (await unusedReservations(node, null)).flatMap(({ networkId, nodeId, ...rest }) => {
        const { name: network, tenant } = catalog.networks.get(networkId) ?? {}
        const view = { ...rest, ...tenantField(tenant), node: catalog.nameOf("nodes", nodeId) }
        return network === undefined ? [] : { ...view, network }
      })
      return views.sort((a, b) => (`${a.network} ${a.container}` < `${b.network} ${b.container}` ? -1 : 1))
    },
  }),
]
