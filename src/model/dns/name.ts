/** A name of `ovl name`: a network's own DNS record, or a zone whose queries go to other servers. */
import { originFields } from "../file/origin.ts"
import * as z from "zod"
import { warningsField } from "../nodes/node.ts"

/** The length of a name's hexadecimal id. */
export const NAME_ID_CHARS = 16

const settings = {
  /** The domain name. That of a record may begin with `*.`. */
  name: z.string(),
  /** The addresses, workloads and services of a record. */
  to: z.array(z.string()).optional(),
  /** The addresses of a zone's servers, in order of preference. */
  forward: z.array(z.string()).optional(),
}

/** The body of `POST /api/v1/names`. It has either `to` or `forward`. */
export const nameSpecSchema = z.strictObject({ network: z.string(), ...settings })
export type NameSpec = z.infer<typeof nameSpecSchema>
export type NameSettings = Omit<NameSpec, "network">

/** A stored name, with its texts as `nameSettings` normalises them. Its id is derived from the network and `name`. */
export const nameRecordSchema = z.object({
  id: z.string().length(NAME_ID_CHARS),
  networkId: z.string(),
  ...settings,
  ...originFields,
  created: z.string(),
  /** The time of the last change by `ovl apply`. */
  updated: z.string().optional(),
})
export type NameRecord = z.infer<typeof nameRecordSchema>

export const nameViewSchema = nameRecordSchema.omit({ networkId: true }).extend({
  network: z.string(),
  /** The network's tenant; left out for `default`. */
  tenant: z.string().optional(),
  /** The addresses that a record's targets have now. A zone has no such field. */
  addresses: z.array(z.string()).optional(),
  ...warningsField,
})
export type NameView = z.infer<typeof nameViewSchema>
