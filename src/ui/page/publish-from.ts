/** The field and the wording of `--publish-from` in the dialogs that publish ports. */
import type { FieldSpec } from "./form.tsx"

export function sourcesField(present: readonly string[] = []): FieldSpec {
  return { label: "Only from", initial: present.join(", "), placeholder: "any, or 192.0.2.0/24" }
}

/** Returns the subject of a sentence about who can connect to the ports of `host`. */
export function clientsText(sources: readonly string[], host: string): string {
  const isOpen = sources.every((source) => source.toLowerCase() === "any")
  return isOpen ? `Whatever reaches ${host}` : `Only ${sources.join(", ")} and ${host} itself`
}
