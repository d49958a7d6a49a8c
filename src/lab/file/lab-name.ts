import { isScalar, parseDocument } from "yaml"

/** The name in a lab's file, whatever else an edit has broken. Null if it has none. */
export function labNameOf(text: string): string | null {
  const name = parseDocument(text, { schema: "failsafe" }).get("name", true)
  return isScalar(name) && name.value !== "" ? String(name.value) : null
}
