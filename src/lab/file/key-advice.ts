/** What the messages about a lab file need to know of its keys, beyond the schema. */
import { basename } from "node:path/posix"
import { valueAt } from "../../model/file/schema-lookup.ts"
import type { Path } from "../../model/file/yaml-source.ts"

const COMMAND_KEYS: Path = ["command", "exec", "ready"]
const SHELLS = ["sh", "ash", "bash", "dash", "ksh", "zsh", "fish"]
const MTU_PLACES = "a network has an `mtu`, and `underlay.mtu` is that of the cables between the nodes"

/** Returns the advice for a key of another tool, or for a key in the wrong place, or null. */
export function adviceOnKey(parent: Path, key: string, mapping: Record<string, unknown>): string | null {
  const value = mapping[key]
  if (key === "mtu") return MTU_PLACES
  if (parent.length === 0) return adviceOnTopKey(key)
  if (parent.length !== 2 || parent[0] !== "workloads") return null
  if (["kind", "role", "type"].includes(key))
    return value === "router"
      ? "write `router: true`"
      : "leave it out; only a workload that forwards needs `router: true`"
  if (key === "gateway" && typeof value === "string")
    return mapping.routes ? `add \`default via ${value}\` to routes` : `write \`routes: [default via ${value}]\``
  if (key === "links") return "leave it out; workloads reach each other on the networks that they share"
  return key === "name" || key === "container_name" ? "leave it out; the key of a workload is its name" : null
}

function adviceOnTopKey(key: string): string | null {
  if (key === "version") return "leave it out"
  if (key === "links") return "a link is one of the `networks`, with two workloads; its faults are in `underlay.links`"
  if (key === "services") return "programs are `workloads`, and services are in the entry of their network"
  return key === "rules" || key === "routes" ? "move it into the entry of its network" : null
}

export function isScript([section, , key]: Path): boolean {
  return section === "workloads" && key !== undefined && COMMAND_KEYS.includes(key)
}

/** A shell reads a command that is a string, and in a list the argument that follows a shell's -c. */
export function isReadByShell(path: Path, file: unknown): boolean {
  if (!isScript(path)) return false
  const index = path.at(-1)
  if (typeof index !== "number" || (path[2] === "exec" && path.length === 4)) return true
  const words = valueAt(file, path.slice(0, -1)) as unknown[]
  return (
    /^-\w*c\w*$/.test(String(words[index - 1])) &&
    words.slice(0, index).some((word) => SHELLS.includes(basename(String(word))))
  )
}
