/** Validates a lab file against its schema and translates zod's issues to messages with a position. */
import type { z } from "zod"
import { LAB_NETWORKS_MAX, LAB_NODES_MAX, LAB_SITES_MAX, LAB_WORKLOADS_MAX } from "../limits.ts"
import { nearest } from "../../base/nearest.ts"
import { keysAt, type LabFile, labFileSchema, NOT_AVAILABLE_KEYS, SECTIONS } from "./schema.ts"
import { type LabFileMistake, type Path, pathText, type YamlSource } from "./yaml-source.ts"

type Issue = z.core.$ZodIssue

const SECTION_LIMITS: Record<keyof typeof SECTIONS, number> = {
  sites: LAB_SITES_MAX,
  nodes: LAB_NODES_MAX,
  networks: LAB_NETWORKS_MAX,
  workloads: LAB_WORKLOADS_MAX,
}

/** Returns null if the file is invalid; the reasons are added to `mistakes`. */
export function checkShape(source: YamlSource, mistakes: LabFileMistake[]): LabFile | null {
  const { data } = source
  if (!isObject(data)) {
    const why =
      data === null ? "the file is empty" : `a lab file is a mapping of keys to values, not ${describeType(data)}`
    mistakes.push({ ...source.place([]), what: "", why })
    return null
  }
  const filled = normalizeEmptyEntries(data)
  const before = mistakes.length
  for (const [section, limit] of Object.entries(SECTION_LIMITS)) {
    const count = isObject(filled[section]) ? Object.keys(filled[section]).length : 0
    if (count <= limit) continue
    mistakes.push({
      ...source.keyPlace([section]),
      what: section,
      why: `${count} ${section}, more than the limit of ${limit}`,
    })
  }
  if (mistakes.length > before) return null
  const result = labFileSchema.safeParse(filled)
  if (result.success) return result.data
  const found = result.error.issues.flatMap((issue) => mistakesOf(issue, source, filled))
  mistakes.push(...found.filter((mistake) => !isMisspelt(mistake, found)))
  return null
}

/** A misspelt required key is reported as unknown, not as missing too. */
function isMisspelt({ what, why }: LabFileMistake, found: readonly LabFileMistake[]): boolean {
  const key = /^(\S+) is missing$/.exec(why)?.[1]
  if (key === undefined) return false
  return found.some((other) => other.what === what && other.why.endsWith(`: did you mean ${key}?`))
}

/** An entry without a value (`red:`) is an entry with all defaults. */
function normalizeEmptyEntries(data: Record<string, unknown>): Record<string, unknown> {
  const filled: Record<string, unknown> = { ...data }
  for (const section of Object.keys(SECTIONS)) {
    const entries = filled[section]
    if (!isObject(entries)) continue
    filled[section] = Object.fromEntries(Object.entries(entries).map(([name, value]) => [name, value ?? {}]))
  }
  for (const [key, value] of Object.entries(filled)) if (value === null) delete filled[key]
  return filled
}

function mistakesOf(issue: Issue, source: YamlSource, data: unknown): LabFileMistake[] {
  const path = issue.path as Path
  if (issue.code === "unrecognized_keys") {
    return issue.keys.map((key) => {
      return { ...source.keyPlace([...path, key]), what: pathText(path), why: unknownKey(path, key) }
    })
  }
  if (issue.code === "invalid_key") {
    const why = issue.issues.map((each) => describeIssue(each, String(path.at(-1)))).join("; ")
    return [{ ...source.keyPlace(path), what: pathText(path), why }]
  }
  if (issue.code === "invalid_union") {
    // Report the issues of the alternative whose outer type matches.
    const matching = issue.errors.find((each) =>
      each.every(({ path: inner, code }) => inner.length > 0 || code !== "invalid_type"),
    )
    if (matching)
      return matching.flatMap((each) => mistakesOf({ ...each, path: [...path, ...each.path] }, source, data))
  }
  const value = valueAt(data, path)
  if (value === undefined) {
    // A missing key is reported at its parent.
    const parent = path.slice(0, -1)
    return [{ ...source.keyPlace(parent), what: pathText(parent), why: `${String(path.at(-1))} is missing` }]
  }
  return [{ ...source.place(path), what: pathText(path), why: describeIssue(issue, value) }]
}

function unknownKey(path: Path, key: string): string {
  if (path[0] === "networks" && NOT_AVAILABLE_KEYS.includes(key)) return `${key}: not available in this version`
  const known = keysAt(path) ?? []
  const suggestion = nearest(key, known)
  return `unknown key ${key}: ${suggestion ? `did you mean ${suggestion}?` : `known keys: ${known.join(", ")}`}`
}

function describeIssue(issue: Issue, value: unknown): string {
  switch (issue.code) {
    case "invalid_type":
      if (issue.expected === "int") return `${describeValue(value)} is not an integer`
      if (issue.expected === "record" || issue.expected === "object")
        return `must be a mapping, not ${describeType(value)}${isNameList(value) ? `: write "${asEntry(value[0]!)}" instead of "- ${value[0]}"` : ""}`
      if (issue.expected === "array" || issue.expected === "tuple") return `must be a list, not ${describeType(value)}`
      if (issue.expected === "boolean") return `must be true or false, not ${describeValue(value)}`
      if (issue.expected === "number" && typeof value === "number") return `${value} is not a valid number`
      if (issue.expected === "number") return `must be a number, not ${describeType(value)}`
      return value === null ? "has no value" : `must be a string, not ${describeType(value)}: put it in quotes`
    case "invalid_value": {
      const words = issue.values.map(String)
      const suggestion = nearest(String(value), words)
      return `${describeValue(value)} is not one of ${words.join(", ")}${suggestion ? `: did you mean ${suggestion}?` : ""}`
    }
    case "too_big":
      return describeBound(issue.origin, Number(issue.maximum), "at most")
    case "too_small":
      return describeBound(issue.origin, Number(issue.minimum), "at least")
    case "invalid_union":
      if (takes(issue.errors, "record")) return `must be a list or a mapping, not ${describeType(value)}`
      return `must be a single value${takes(issue.errors, "array") ? " or a list" : ""}, not ${describeType(value)}${isObject(value) && issue.path.includes("exec") ? ': put a command with ": " in quotes' : ""}`
    case "invalid_format":
      return `${describeValue(value)}: ${issue.message}`
    default:
      return issue.message
  }
}

function takes(branches: readonly (readonly Issue[])[], type: "array" | "record"): boolean {
  return branches.some((issues) => issues.some((each) => each.code === "invalid_type" && each.expected === type))
}

function describeBound(origin: string, bound: number, comparison: string): string {
  if (origin === "string") return bound === 1 ? "is empty" : `must have ${comparison} ${bound} characters`
  if (origin === "array") return `must have ${comparison} ${bound} entries`
  return `must be ${comparison} ${bound}`
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value)
}

function valueAt(data: unknown, path: Path): unknown {
  let value = data
  for (const part of path) {
    if (typeof value !== "object" || value === null) return undefined
    value = (value as Record<string | number, unknown>)[part]
  }
  return value
}

function describeValue(value: unknown): string {
  return typeof value === "object" ? describeType(value) : String(value)
}

function describeType(value: unknown): string {
  if (value === null) return "nothing"
  if (Array.isArray(value)) return "a list"
  if (typeof value === "object") return "a mapping"
  return { number: "a number", boolean: "a boolean", string: "a string" }[typeof value as string] ?? typeof value
}

/** Whether the value is a list of names, the form that other tools use where a lab file has a mapping. */
function isNameList(value: unknown): value is string[] {
  return Array.isArray(value) && typeof value[0] === "string"
}

/** Compose also takes labels and variables as a list of `KEY=VALUE`. */
function asEntry(item: string): string {
  return item.includes("=") ? item.replace("=", ": ") : `${item}:`
}
