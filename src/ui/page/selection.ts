/** The object whose details are open, and its text in the address: `open=endpoint:red:web`. */
import { linkWith } from "./address.ts"

export type Selection =
  | { kind: "host"; name: string }
  | { kind: "network"; name: string }
  | { kind: "endpoint"; name: string; network: string }
  /** The VXLAN device of a network on the host of this name. */
  | { kind: "tunnel"; name: string; network: string }

export function selectionText(selection: Selection): string {
  return [selection.kind, ...("network" in selection ? [selection.network] : []), selection.name].join(":")
}

/** Null for a text that names nothing. Only the last part may contain a colon. */
export function parseSelection(text: string): Selection | null {
  const [kind, ...parts] = text.split(":")
  const [scope = "", ...rest] = parts
  if (kind === "host" || kind === "network") return { kind, name: parts.join(":") }
  if (kind === "endpoint" || kind === "tunnel") return { kind, name: rest.join(":"), network: scope }
  return null
}

/** The `href` that opens the details beside the present screen; null closes them. */
export function linkToDetails(selection: Selection | null): string {
  return linkWith({ open: selection && selectionText(selection) })
}
