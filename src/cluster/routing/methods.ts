/** The calls that add and remove routes: rows of `METHODS`. */
import * as z from "zod"
import { routeRecordSchema, routeSpecSchema } from "../../model/routing/route.ts"
import { authorField, idSchema as id, method, revisionAnswer, revisionSchema as revision } from "../rpc/schemas.ts"

export const ROUTE_METHODS = {
  /** Adds a route. Errors: see `routing/routes.ts`. */
  addRoute: method({
    requires: "admin",
    params: routeSpecSchema.omit({ network: true }).extend({ networkId: id, ...authorField }),
    answer: z.object({ route: routeRecordSchema, revision }),
    repeatable: true,
  }),
  /** Removes a route. Errors: route_not_found. */
  removeRoute: method({
    requires: "admin",
    params: z.strictObject({ id, ...authorField }),
    answer: revisionAnswer,
  }),
}
