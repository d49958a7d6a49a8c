/** The calls that add and remove the names of networks: rows of `METHODS`. */
import * as z from "zod"
import { nameRecordSchema, nameSpecSchema } from "../../model/dns/name.ts"
import { authorField, idSchema as id, method, revisionAnswer, revisionSchema as revision } from "../rpc/schemas.ts"

export const NAME_METHODS = {
  /** Adds a record or a zone. Errors: see `dns/names.ts`. */
  addName: method({
    requires: "admin",
    params: nameSpecSchema.omit({ network: true }).extend({ networkId: id, ...authorField }),
    answer: z.object({ record: nameRecordSchema, revision }),
    repeatable: true,
  }),
  /** Removes a record or a zone. Errors: name_not_found. */
  removeName: method({
    requires: "admin",
    params: z.strictObject({ id, ...authorField }),
    answer: revisionAnswer,
  }),
}
