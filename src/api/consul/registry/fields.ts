/** Reads the fields of a request to the registry. Names match in any case and with underscores; null means absent. */
import { OvlError } from "../../../base/errors.ts"
import { parseDuration } from "../decode.ts"
import { isObject, JsonNumber, type JsonObject, parseJson } from "../json.ts"

/** Of an ID or a name, which become part of keys in the store. */
const NAME_MAX_CHARS = 1_024
const NS_PER_MS = 1_000_000

export function invalid(why: string): OvlError {
  return new OvlError("registration_invalid", why)
}

/** Errors of all methods: `registration_invalid`, which names the field. An absent field has its type's zero value. */
export class Fields {
  readonly #values = new Map<string, unknown>()

  constructor(object: JsonObject) {
    for (const [name, value] of Object.entries(object))
      if (value !== null) this.#values.set(name.replaceAll("_", "").toLowerCase(), value)
  }

  static of(body: Uint8Array): Fields {
    try {
      return new Fields(objectOf("the body", parseJson(body)))
    } catch (error) {
      throw error instanceof SyntaxError ? invalid(`Request decode failed: ${error.message}`) : error
    }
  }

  /** Go's clients send unused fields with their zero values. */
  get isEmpty(): boolean {
    return this.#values.values().every(isZero)
  }

  isSet(name: string): boolean {
    return !isZero(this.#get(name))
  }

  text(name: string): string {
    return textOf(name, this.#get(name) ?? "")
  }

  /** An ID or a name. */
  name(name: string): string {
    const text = this.text(name).toWellFormed()
    if (text.length > NAME_MAX_CHARS) throw invalid(`${name} is longer than ${NAME_MAX_CHARS} characters`)
    if (/\p{Cc}/u.test(text)) throw invalid(`${name} contains a control character`)
    return text
  }

  flag(name: string): boolean {
    const value = this.#get(name) ?? false
    if (typeof value !== "boolean") throw wrongType(name, "a boolean")
    return value
  }

  integer(name: string, max = Number.MAX_SAFE_INTEGER): number {
    const value = this.#get(name)
    if (value === undefined) return 0
    const number = value instanceof JsonNumber ? Number(value.text) : Number.NaN
    if (!Number.isInteger(number) || number < 0 || number > max) throw wrongType(name, `an integer from 0 to ${max}`)
    return number
  }

  /** In milliseconds, from Go's syntax or a number of nanoseconds. */
  duration(name: string): number {
    const value = this.#get(name) ?? ""
    const ms = value instanceof JsonNumber ? Number(value.text) / NS_PER_MS : parseDuration(textOf(name, value) || "0")
    if (ms === null || ms < 0 || !Number.isFinite(ms)) throw wrongType(name, "a duration such as 10s")
    return ms
  }

  object(name: string): Fields | undefined {
    const value = this.#get(name)
    return value === undefined ? undefined : fieldsOf(name, value)
  }

  list<T>(name: string, read: Reader<T>): T[] {
    return listOf(name, this.#get(name), read)
  }

  /** Its keys keep their case. */
  map<T>(name: string, read: Reader<T>): Record<string, T> {
    const entries = Object.entries(objectOf(name, this.#get(name) ?? {}))
    // It would be lost on the way to the leader.
    if (entries.some(([key]) => key === "__proto__")) throw invalid(`${name} has the reserved key __proto__`)
    return Object.fromEntries(entries.map(([key, value]) => [key, read(`${name}.${key}`, value)]))
  }

  #get(name: string): unknown {
    return this.#values.get(name.toLowerCase())
  }
}

type Reader<T> = (name: string, value: unknown) => T

export function textOf(name: string, value: unknown): string {
  if (typeof value !== "string" && value !== null) throw wrongType(name, "a string")
  return value ?? ""
}

export function fieldsOf(name: string, value: unknown): Fields {
  return new Fields(objectOf(name, value ?? {}))
}

export function listOf<T>(name: string, value: unknown, read: Reader<T>): T[] {
  if (!Array.isArray(value ?? [])) throw wrongType(name, "a list")
  return ((value ?? []) as unknown[]).map((item) => read(`an element of ${name}`, item))
}

function objectOf(name: string, value: unknown): JsonObject {
  if (!isObject(value)) throw wrongType(name, "an object")
  return value
}

function isZero(value: unknown): boolean {
  if (value instanceof JsonNumber) return Number(value.text) === 0
  if (Array.isArray(value)) return value.length === 0
  return isObject(value) ? Object.values(value).every(isZero) : !value
}

function wrongType(name: string, wanted: string): OvlError {
  return invalid(`Request decode failed: ${name} is not ${wanted}`)
}
