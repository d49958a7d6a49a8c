/** Reads the fields of a request to the registry. Names match in any case and with underscores; null means absent. */
import { OvlError } from "../../../base/errors.ts"
import { parseDuration } from "../decode.ts"
import { isObject, isZero, JsonNumber, type JsonObject, parseJson } from "../json.ts"

/** Of an ID or a name, which become part of keys in the store. */
const NAME_MAX_CHARS = 1_024
const ELEMENT_OF = "an element of "
const NS_PER_MS = 1_000_000
/** The store sets these. A request has them when it is the copy of an answer. */
const DERIVED = ["createindex", "modifyindex", "servicename", "servicetags"]

export function invalid(why: string): OvlError {
  return new OvlError("registration_invalid", why)
}

/** Errors of all methods: `registration_invalid`, which names the field. An absent field has its type's zero value. */
export class Fields {
  readonly #values = new Map<string, unknown>()
  /** The names, as the request has them, of the fields that are set and were not read. */
  readonly #unread = new Map<string, string>()
  readonly #children: [name: string, fields: Fields][] = []

  constructor(object: JsonObject) {
    for (const [name, value] of Object.entries(object)) {
      const key = name.replaceAll("_", "").toLowerCase()
      if (value !== null) this.#values.set(key, value)
      if (!isZero(value) && !DERIVED.includes(key)) this.#unread.set(key, name)
    }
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

  /** The fields that are set and that no method has read, also those of its objects, such as `Check.Shell`. */
  get ignored(): string[] {
    const inner = this.#children.flatMap(([name, { ignored }]) => ignored.map((each) => `${name}.${each}`))
    return [...this.#unread.values(), ...inner]
  }

  /** Does not count as reading the field. */
  isSet(name: string): boolean {
    return !isZero(this.#values.get(name.toLowerCase()))
  }

  /** Counts a field that was read as ignored. */
  ignore(name: string): void {
    if (this.isSet(name)) this.#unread.set(name.toLowerCase(), name)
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

  /** A number of results in a row. As in Consul, a negative one counts as absent. */
  threshold(name: string): number {
    const value = this.#get(name)
    return value instanceof JsonNumber && /^-\d+$/.test(value.text) ? 0 : this.integer(name)
  }

  /** In milliseconds, from Go's syntax or a number of nanoseconds. As in Consul, a negative one counts as absent. */
  duration(name: string): number {
    const value = this.#get(name) ?? ""
    const ms = value instanceof JsonNumber ? Number(value.text) / NS_PER_MS : parseDuration(textOf(name, value) || "0")
    if (ms === null || !Number.isFinite(ms)) throw wrongType(name, "a duration such as 10s")
    return Math.max(0, ms)
  }

  /** Call it once for a name. */
  object(name: string): Fields | undefined {
    const value = this.#get(name)
    return value === undefined ? undefined : this.child(name, value)
  }

  /** The reader of objects in its lists and maps. */
  readonly child: Reader<Fields> = (name, value) => {
    const fields = new Fields(objectOf(name, value ?? {}))
    this.#children.push([name.replace(ELEMENT_OF, ""), fields])
    return fields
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
    this.#unread.delete(name.toLowerCase())
    return this.#values.get(name.toLowerCase())
  }
}

type Reader<T> = (name: string, value: unknown) => T

export function textOf(name: string, value: unknown): string {
  if (typeof value !== "string" && value !== null) throw wrongType(name, "a string")
  return value ?? ""
}

export function listOf<T>(name: string, value: unknown, read: Reader<T>): T[] {
  if (!Array.isArray(value ?? [])) throw wrongType(name, "a list")
  return ((value ?? []) as unknown[]).map((item) => read(ELEMENT_OF + name, item))
}

function objectOf(name: string, value: unknown): JsonObject {
  if (!isObject(value)) throw wrongType(name, "an object")
  return value
}

function wrongType(name: string, wanted: string): OvlError {
  return invalid(`Request decode failed: ${name} is not ${wanted}`)
}
