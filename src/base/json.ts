import { tryOr } from "./errors.ts"

/** Returns null for missing or malformed JSON. The caller validates the result. */
export function parseJsonOrNull(text: string | null): unknown {
  return text === null ? null : tryOr(null, () => JSON.parse(text))
}

/** Returns null for JSON that is missing, malformed or rejected by the schema. */
export function parseJson<T>(schema: { safeParse(value: unknown): { data?: T } }, text: string | null): T | null {
  return schema.safeParse(parseJsonOrNull(text)).data ?? null
}
