/**
 * Says how to correct a key or a value that does not match a file's schema. Advice with "write" is made from the user's
 * own value, and is given only if the schema accepts the result. Otherwise there is an example.
 */
import { nearest } from "../../base/nearest.ts"
import type { FileFormat } from "./file-format.ts"
import { acceptsAt, isObject, keysAt, valueAt } from "./schema-lookup.ts"
import { ADVICE_MAX_CHARS, quoted, separatorAdvice, yamlText } from "./syntax-advice.ts"
import type { Path, YamlSource } from "./yaml-source.ts"

export interface ReadFile {
  format: FileFormat<unknown>
  source: YamlSource
  data: unknown
}

const NO_TENANT_KEY = "`ovl apply` takes --tenant, and a lab file names the network <name>.<tenant>"
const PROTOCOL_IN_PORT = "leave it out; the protocol is part of the port, as in 53/udp"
const NETWORK_SYNONYMS: Record<string, string> = { encrypted: "secure", cidr: "subnet" }
/** Advice on keys of networks and rules that have no counterpart. A similar name would mean something else. */
const NETWORK_ADVICE = new Map([
  ["tenant", NO_TENANT_KEY],
  ["external", "leave it out"],
  ["driver", "leave it out"],
  ["attachable", "leave it out"],
  ["insecure", "the key `secure` says the opposite"],
  ["proto", PROTOCOL_IN_PORT],
  ["protocol", PROTOCOL_IN_PORT],
])
const NETWORK_EXAMPLES: Record<string, string> = {
  rules: "rules: [{from: web, to: db, port: 5432}]",
  routes: "routes: [{to: default, via: firewall}]",
  services: "services: {web: {port: 80}}",
}

/** Explains an unknown key. `meantKey` is the known key that takes the same value. */
export function unknownKey(file: ReadFile, parent: Path, key: string): { why: string; meantKey?: string } {
  const { format, data } = file
  const advise = (advice: string) => ({ why: `unknown key ${key}: ${advice}` })
  const value = valueAt(data, [...parent, key])
  if (/^\/[/*]/.test(key)) return { why: "the file is read as YAML, where a comment begins with #" }
  const special =
    (parent[0] === "networks" && NETWORK_ADVICE.get(key)) ||
    format.adviceOnKey?.(parent, key, valueAt(data, parent) as Record<string, unknown>)
  if (special) return advise(special)
  const known = keysAt(format.schema, parent)
  const synonyms = parent[0] === "networks" ? NETWORK_SYNONYMS : isOfFormat(parent) ? format.synonyms : undefined
  const synonym = known.find((each) => each === synonyms?.[key])
  const meantKey = synonym ?? known.find((each) => each === `${key}s`) ?? nearest(key, known)
  if (!meantKey) return advise(`known keys: ${known.join(", ")}`)
  const meant = [...parent, meantKey]
  if (valueAt(data, meant) !== undefined) return advise(`merge it into ${meantKey}`)
  const isSection = parent.length === 0 && meantKey in format.sections && isObject(value)
  if (isSection || acceptsAt(format.schema, meant, value))
    return synonym ? advise(`use \`${synonym}\``) : { ...advise(`did you mean ${meantKey}?`), meantKey }
  const rewritten = rewrite(file, meant, asWritten(file.source, [...parent, key], value))
  const example = exampleOf(file, meant)
  const advice = rewritten ?? (example ? `use ${meantKey}; example: \`${example}\`` : `did you mean ${meantKey}?`)
  return { ...advise(advice), meantKey }
}

/**
 * Explains a key that has no colon and no value, in braces. It usually is the rest of the preceding value, which a comma
 * has ended. Returns null for any other key.
 */
export function bareKey({ format, source }: ReadFile, path: Path): string | null {
  const bare = source.bareKeyAt(path)
  const parent = path.slice(0, -1)
  const key = String(path.at(-1))
  const known = keysAt(format.schema, parent)
  if (!bare || known.includes(key)) return null
  if (!bare.previous || known.includes(key.split(/[:= ]/)[0]!)) return separatorAdvice(key)
  const { key: owner, text } = bare.previous
  const cause = `a comma in braces ends the value of ${owner}`
  const ownerPath = [...parent, owner]
  if (text.length > ADVICE_MAX_CHARS) return cause
  const items = text.split(/\s*,\s*/)
  if (format.isScript?.(ownerPath) || known.length === 0) return `${cause}: write \`${owner}: ${quoted(text)}\``
  const listKey = [owner, `${owner}s`].find((each) => acceptsAt(format.schema, [...parent, each], items))
  return listKey ? `${cause}: write \`${listKey}: [${items.join(", ")}]\`` : `${cause}, which takes a single value`
}

/** Returns what to append to the message about a value of the wrong type, or about a missing value. */
export function valueAdvice(file: ReadFile, path: Path): string {
  const value = asWritten(file.source, path, valueAt(file.data, path))
  const rewritten = value === undefined ? null : (rewrite(file, path, value) ?? rewriteFirstItem(file, path, value))
  if (rewritten) return `: ${rewritten}`
  const example = exampleOf(file, path)
  if (example) return `; example: \`${example}\``
  const known = keysAt(file.format.schema, path)
  return known.length > 0 ? `: known keys: ${known.join(", ")}` : ""
}

/** Returns the advice to write the value in another form that the schema accepts, or null. */
function rewrite({ format, source }: ReadFile, path: Path, value: unknown): string | null {
  const parent = path.slice(0, -1)
  const key = path.at(-1)!
  if (typeof key === "number") {
    // YAML reads a command that contains a colon and a space as a mapping.
    const text = isObject(value) && format.isScript?.(path) ? source.sourceOf(path) : null
    return text ? write(quoted(text)) : null
  }
  const form = otherForms(value).find((each) => acceptsAt(format.schema, path, each))
  if (form !== undefined) return write(`${key}: ${yamlText(form)}`)
  const hasPlural = keysAt(format.schema, parent).includes(`${key}s`) && Array.isArray(value)
  return hasPlural && acceptsAt(format.schema, [...parent, `${key}s`], value)
    ? write(`${key}s: ${yamlText(value)}`)
    : null
}

/** Returns the value with the source text of each number that would be printed differently, such as 1.10 or 007. */
function asWritten(source: YamlSource, path: Path, value: unknown): unknown {
  if (Array.isArray(value)) return value.map((each, at) => asWritten(source, [...path, at], each))
  if (isObject(value))
    return Object.fromEntries(
      Object.entries(value).map(([key, each]) => [key, asWritten(source, [...path, key], each)]),
    )
  return typeof value === "number" && source.textOf(path) !== String(value) ? source.textOf(path) : value
}

function write(text: string): string | null {
  return text.length > ADVICE_MAX_CHARS || text.includes("\n") ? null : `write \`${text}\``
}

/** Returns what the author of a value may have meant, the most likely form first. */
function otherForms(value: unknown): unknown[] {
  if (value === null) return [""]
  if (Array.isArray(value)) {
    const isPairs = value.length > 0 && value.every((each) => typeof each === "string" && each.includes("="))
    return [...(value.length === 1 ? value : []), ...(isPairs ? [Object.fromEntries(value.map(pairOf))] : [])]
  }
  if (isObject(value)) return [[value]]
  if (/^(y|yes|on|1)$/i.test(String(value))) return [true]
  if (/^(n|no|off|0)$/i.test(String(value))) return [false]
  if (typeof value !== "string") return [[value]]
  // YAML joins lines of KEY=VALUE with spaces.
  const pairs = value.includes("=") ? [Object.fromEntries(value.split(/[,\s]\s*(?=[\w.-]+ ?=)/).map(pairOf))] : []
  return [value.split(/,\s*/), ...pairs]
}

function pairOf(item: string): [string, string] {
  const [key, ...rest] = item.split("=")
  return [key!.trim(), rest.join("=").trim()]
}

/** Advises on a list of names or of `KEY=VALUE`, the form that other tools have where the file has a mapping. */
function rewriteFirstItem({ format, source }: ReadFile, path: Path, value: unknown): string | null {
  const item: unknown = Array.isArray(value) ? value[0] : null
  if (typeof item !== "string") return null
  const [key, text] = pairOf(item)
  const isSection = path.length === 1 && path[0]! in format.sections
  if (!acceptsAt(format.schema, path, { [key]: isSection ? {} : text })) return null
  if (isSection && format.examples?.[path[0]!]) return null
  if (source.sourceOf(path)?.startsWith("[")) {
    const pairs = (value as unknown[]).map((each) => (isSection ? [each, {}] : pairOf(String(each))))
    return write(`${path.at(-1)}: ${yamlText(Object.fromEntries(pairs))}`)
  }
  const advice = write(isSection ? `${key}:` : `${key}: ${yamlText(text)}`)
  return advice && `${advice} instead of \`- ${item}\``
}

/** Whether the format's examples and synonyms are meant for the keys of this mapping: the file itself, or a workload. */
function isOfFormat(parent: Path): boolean {
  return parent.length === 0 || (parent.length === 2 && parent[0] === "workloads")
}

/** Returns an example of the key at this path, or of the key whose entry the path leads to. */
function exampleOf({ format }: ReadFile, path: Path): string | undefined {
  if (path.length === 1) return format.examples?.[path[0]!]
  if (path.length !== 3 && path.length !== 4) return undefined
  if (path[0] === "networks") return NETWORK_EXAMPLES[path[2]!]
  return isOfFormat(path.slice(0, 2)) ? format.examples?.[path[2]!] : undefined
}
