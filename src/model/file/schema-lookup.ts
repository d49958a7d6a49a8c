/** Looks up the part of a file, and of its schema, that a path leads to. */
import * as z from "zod"
import type { Path } from "./yaml-source.ts"

/** Returns the alternatives that the schema has for the value at this path. */
function schemasAt(schema: unknown, path: Path): z.ZodType[] {
  const [first, ...rest] = path
  if (schema instanceof z.ZodOptional || schema instanceof z.ZodNullable || schema instanceof z.ZodDefault)
    return schemasAt(schema.unwrap(), path)
  if (schema instanceof z.ZodUnion) return schema.options.flatMap((each) => schemasAt(each, path))
  if (first === undefined) return schema instanceof z.ZodType ? [schema] : []
  if (schema instanceof z.ZodArray && typeof first === "number") return schemasAt(schema.element, rest)
  if (schema instanceof z.ZodTuple && typeof first === "number") return schemasAt(schema.def.items[first], rest)
  if (schema instanceof z.ZodRecord && typeof first === "string") return schemasAt(schema.valueType, rest)
  return schema instanceof z.ZodObject ? schemasAt(schema.shape[first], rest) : []
}

/** Returns the keys of the object that the schema has at this path. */
export function keysAt(schema: z.ZodType, path: Path): string[] {
  return schemasAt(schema, path).flatMap((each) => (each instanceof z.ZodObject ? Object.keys(each.shape) : []))
}

export function acceptsAt(schema: z.ZodType, path: Path, value: unknown): boolean {
  return schemasAt(schema, path).some((each) => each.safeParse(value).success)
}

/** Returns zod's names of the types that the value at this path may have, such as `string` or `record`. */
export function typesAt(schema: z.ZodType, path: Path): string[] {
  return schemasAt(schema, path).map((each) => each.type)
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value)
}

export function valueAt(data: unknown, path: Path): unknown {
  let value = data
  for (const part of path) {
    if (typeof value !== "object" || value === null) return undefined
    value = (value as Record<string | number, unknown>)[part]
  }
  return value
}
