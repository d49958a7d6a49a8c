/** `/api/v1/reservations`: what stopped containers keep. */
import { unusedReservations } from "../../agent/reservations/reclaim.ts"
import { type Route, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"

export const reservationRoutes: Route[] = [
  route({
    ...standardRoutes("reservations").list,
    summary: "The addresses that are reserved for stopped containers, by network and container",
    async handle({ node }) {
      const { catalog } = node
      const views = (await unusedReservations(node, null)).map(({ networkId, nodeId, ...rest }) => {
        return { ...rest, network: catalog.nameOf("networks", networkId), node: catalog.nameOf("nodes", nodeId) }
      })
      return views.sort((a, b) => (`${a.network} ${a.container}` < `${b.network} ${b.container}` ? -1 : 1))
    },
  }),
]
