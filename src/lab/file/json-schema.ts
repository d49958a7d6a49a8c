/** Generates `schemas/lab.schema.json`, with which editors complete and validate lab files. */
import * as z from "zod"
import { labFileSchema, SECTIONS } from "./schema.ts"

type JsonSchema = Record<string, unknown> & { properties?: Record<string, JsonSchema> }

const DIALECT = "http://json-schema.org/draft-07/schema#"

/** The content of the file. */
export function labJsonSchema(): string {
  const { $schema: _, ...schema } = z.toJSONSchema(labFileSchema, { target: "draft-7", io: "input" }) as JsonSchema
  for (const section of Object.keys(SECTIONS)) {
    const entries = schema.properties?.[section] as { additionalProperties?: JsonSchema }
    // An entry may have no value: `red:`.
    if (entries.additionalProperties) entries.additionalProperties.type = ["object", "null"]
  }
  // Only one `$schema`: the one that zod adds is dropped above.
  const document = { $schema: DIALECT, title: "A lab of ovl", ...schema }
  return `${JSON.stringify(document, null, 2)}\n`
}
