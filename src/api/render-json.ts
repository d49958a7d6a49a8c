/** Renders long responses as JSON in time slices, so that they do not block the event loop. */
import { forEachInSlices } from "../linux/runtime/slices.ts"
import { indentJson, isObject } from "./consul/json.ts"

/** The number of characters that are collected before they are encoded as one chunk. */
const CHUNK_CHARS = 262_144

/** Renders a value as JSON. Arrays and maps are written element by element; a map becomes an object. */
export async function renderJson(value: unknown, pretty: boolean): Promise<Blob> {
  const chunks: Blob[] = []
  let text = ""
  await forEachInSlices(pieces(value, pretty ? 0 : null), (piece) => {
    text += piece
    if (text.length < CHUNK_CHARS) return
    chunks.push(new Blob([text]))
    text = ""
  })
  return new Blob([...chunks, pretty ? `${text}\n` : text])
}

/** Works like `Response.json`, but in time slices. Objects in the top `levels` levels are written field by field. */
export async function longJsonResponse(value: unknown, levels = 0): Promise<Response> {
  const headers = { "content-type": "application/json;charset=utf-8" }
  return new Response(await renderJson(objectsToMaps(value, levels), false), { headers })
}

function objectsToMaps(value: unknown, levels: number): unknown {
  if (levels === 0 || !isObject(value)) return value
  const fields = Object.entries(value).filter(([, field]) => field !== undefined)
  return new Map(fields.map(([name, field]) => [name, objectsToMaps(field, levels - 1)]))
}

/** Yields the JSON text of a value in pieces. `depth` is the indentation level, or null for compact JSON. */
function* pieces(value: unknown, depth: number | null): Generator<string, void> {
  if (!(value instanceof Map || Array.isArray(value)))
    return yield depth === null ? JSON.stringify(value) : indentJson(JSON.stringify(value), depth)
  const inner = depth === null ? null : depth + 1
  const newLine = (level: number | null) => (level === null ? "" : `\n${"    ".repeat(level)}`)
  const [open, close] = value instanceof Map ? "{}" : "[]"
  let before = open
  for (const [key, element] of value.entries()) {
    const name = value instanceof Map ? `${JSON.stringify(key)}:${inner === null ? "" : " "}` : ""
    yield before + newLine(inner) + name
    yield* pieces(element, inner)
    before = ","
  }
  yield before === open ? `${open}${close}` : newLine(depth) + close
}
