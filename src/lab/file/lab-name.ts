import { isScalar, parseDocument } from "yaml"
import { withoutJsonComments } from "../../model/file/json-text.ts"

/** Returns the `name` of a lab file even if the rest of the file is invalid, or null if the file has no name. */
export function labNameOf(text: string): string | null {
  const name = parseDocument(withoutJsonComments(text), { schema: "failsafe" }).get("name", true)
  return isScalar(name) && name.value !== "" ? String(name.value) : null
}
