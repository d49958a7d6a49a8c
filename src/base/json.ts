/** Returns null for missing or malformed JSON. The caller validates the result. */
export function parseJsonOrNull(text: string | null): unknown {
  try {
    return text === null ? null : JSON.parse(text)
  } catch {
    return null
  }
}

/** Returns null for JSON that is missing, malformed or rejected by the schema. */
export function parseJson<T>(schema: { safeParse(value: unknown): { data?: T } }, text: string | null): T | null {
  return schema.safeParse(parseJsonOrNull(text)).data ?? null
}
