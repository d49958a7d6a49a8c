/** The output of `network inspect --kernel`, in the syntax of `ip` and `bridge`. */
import {
  KERNEL_OBJECTS,
  KERNEL_STATES,
  type KeptValue,
  type KernelRow,
  type KernelView,
} from "../../model/kernel/kernel-view.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import { type Columns, escapeControls, table } from "./text.ts"

/** Maximum number of lines for each kind of object, such as FDB entries. */
const KERNEL_ROWS_SHOWN_MAX = 50

interface Line {
  state: string
  object: string
  device: string
  endpoint: string
  text: string
}

const COLUMNS: Columns<Line> = {
  STATE: (line) => line.state,
  OBJECT: (line) => line.object,
  DEVICE: (line) => line.device,
  ENDPOINT: (line) => line.endpoint,
  "IN THE KERNEL": (line) => line.text,
}

/**
 * Formats a network's kernel state: a line of totals, then a line for each object; one that differs has a second line
 * with the expected state. At most KERNEL_ROWS_SHOWN_MAX of each kind are shown, faults first.
 */
export function kernelText({ name, kernel }: Pick<NetworkView, "name" | "kernel">): string {
  if (!kernel) return `${name}: not used on this node\n`
  const lines = KERNEL_OBJECTS.flatMap((object) => linesOf(kernel.rows.filter((row) => row.object === object)))
  return `${name}: ${sums(kernel.rows)}\n${table(COLUMNS, lines)}${keptText(kernel.kept ?? [])}`
}

function keptText(kept: readonly KeptValue[]): string {
  if (kept.length === 0) return ""
  const lines = kept
    .slice(0, KERNEL_ROWS_SHOWN_MAX)
    .map(
      ({ endpoint, object, expected, found }) =>
        `${escapeControls(`${endpoint}: ${object}: expected ${expected}, found ${found}`)}\n`,
    )
  const rest = kept.length > lines.length ? `and ${kept.length - lines.length} more\n` : ""
  return `\nchanged inside workloads, and not repaired:\n${lines.join("")}${rest}`
}

function linesOf(rows: readonly KernelRow[]): Line[] {
  const wrong = rows.filter(({ state }) => state !== "ok")
  const ordered = rows.length > KERNEL_ROWS_SHOWN_MAX ? [...wrong, ...rows.filter(({ state }) => state === "ok")] : rows
  const lines = ordered.slice(0, KERNEL_ROWS_SHOWN_MAX).flatMap(lineOf)
  const rest = ordered.slice(KERNEL_ROWS_SHOWN_MAX)
  const [first] = rest
  if (first)
    lines.push({ ...EMPTY, state: "...", object: first.object, text: `and ${rest.length} more: ${sums(rest)}` })
  return lines
}

const EMPTY: Line = { state: "", object: "", device: "", endpoint: "", text: "" }

function lineOf({ state, object, device, endpoint, expected, found }: KernelRow): Line[] {
  const line = { state, object, device, endpoint: endpoint ?? "-", text: found ?? expected ?? "" }
  return state === "differs" ? [line, { ...EMPTY, text: `expected ${expected}` }] : [line]
}

/** Formats totals such as `12 ok, 1 missing`. */
function sums(rows: KernelView["rows"]): string {
  const counts = KERNEL_STATES.map((state) => [rows.filter((row) => row.state === state).length, state] as const)
  return counts
    .filter(([n]) => n > 0)
    .map(([n, state]) => `${n} ${state}`)
    .join(", ")
}
