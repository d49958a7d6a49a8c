/**
 * Parses a lab file as YAML and keeps the position of every key and value for error messages. Aliases, tags and keys that
 * are not scalars are rejected.
 */
import {
  type Document,
  isAlias,
  isMap,
  isScalar,
  isSeq,
  LineCounter,
  type Node,
  type Pair,
  parseDocument,
  type YAMLParseError,
} from "yaml"
import { type TextPlace, unusualBlank } from "../../base/excerpt.ts"
import { LAB_FILE_MAX_BYTES } from "../limits.ts"

/** One validation error and its position. The field names are part of the `--json` output. */
export interface LabFileMistake extends TextPlace {
  /** Path of the value, such as `nodes.swarm-01.address`; "" for the whole file. */
  what: string
  why: string
}

/** Nesting levels of a lab file. */
const MAX_DEPTH = 16

export type Path = readonly (string | number)[]

const TOO_DEEP = `nested deeper than ${MAX_DEPTH} levels`
const START: TextPlace = { line: 1, column: 1, length: 1 }

export class YamlSource {
  /** Plain values. Objects have no prototype, so that a key such as `toString` is only a key. */
  readonly data: unknown
  /** Syntax errors and unsupported constructs. */
  readonly mistakes: LabFileMistake[] = []
  readonly #counter = new LineCounter()
  readonly #values = new Map<string, Node>()
  readonly #keys = new Map<string, Node>()
  readonly #keyOrder = new Map<string, string[]>()

  constructor(text: string) {
    this.data = this.#read(text)
  }

  #read(text: string): unknown {
    if (Buffer.byteLength(text) > LAB_FILE_MAX_BYTES) {
      this.#mistake(null, [], `the file is larger than ${LAB_FILE_MAX_BYTES} bytes`)
      return null
    }
    let document: Document.Parsed
    try {
      document = parseDocument(text, { lineCounter: this.#counter, version: "1.2", uniqueKeys: false })
    } catch {
      this.#mistake(null, [], TOO_DEEP)
      return null
    }
    if (document.errors.length > 0) {
      const blank = unusualBlank(text)
      if (blank !== null) this.mistakes.push({ ...blank, what: "" })
      else for (const error of document.errors) this.#syntaxError(text, error)
      return null
    }
    return this.#value(document.contents, [])
  }

  /** An unexpected end is reported by the parser on the next line: it is shown at the end of the text before it. */
  #syntaxError(text: string, { pos: [start, end], message }: YAMLParseError): void {
    const isBlank = /^[ \t]*(\n|$)/.test(text.slice(this.#counter.lineStarts[this.#counter.linePos(start).line - 1]))
    const before = text.slice(0, start).trimEnd().length
    const { line, col } = this.#counter.linePos(isBlank ? before : start)
    const length = isBlank ? 1 : Math.max(1, end - start)
    this.mistakes.push({ line, column: col, length, what: "", why: bareMessage(message) })
  }

  #value(node: unknown, path: Path): unknown {
    if (node === null || node === undefined) return null
    const own = node as Node
    this.#values.set(keyOf(path), own)
    if (path.length > MAX_DEPTH) return this.#mistake(own, path, TOO_DEEP)
    if (isAlias(own)) return this.#mistake(own, path, "aliases are not supported: write the value itself")
    if (own.tag !== undefined) return this.#mistake(own, path, `the tag ${own.tag} is not supported`)
    if (isSeq(own)) return own.items.map((item, at) => this.#value(item, [...path, at]))
    if (isMap(own)) return this.#map(own.items as Pair[], path)
    return isScalar(own) ? own.value : null
  }

  #map(items: Pair[], path: Path): unknown {
    const result: Record<string, unknown> = Object.create(null)
    const order: string[] = []
    this.#keyOrder.set(keyOf(path), order)
    for (const { key, value } of items) {
      // The source text, not the value: YAML would convert the name 010 to the number 10.
      const name = isScalar(key) ? (key.source ?? String(key.value)) : null
      if (name === null) {
        this.#mistake(key as Node, path, "a key must be a scalar")
        continue
      }
      if (name === "__proto__") {
        this.#mistake(key as Node, path, "__proto__ is not allowed as a key")
        continue
      }
      if (Object.hasOwn(result, name)) {
        this.#mistake(key as Node, [...path, name], "the key is defined twice")
        continue
      }
      this.#keys.set(keyOf([...path, name]), key as Node)
      order.push(name)
      result[name] = this.#value(value, [...path, name])
    }
    return result
  }

  #mistake(node: Node | null, path: Path, why: string): null {
    this.mistakes.push({ ...this.#placeOf(node), what: pathText(path), why })
    return null
  }

  #placeOf(node: Node | null | undefined): TextPlace {
    const range = node?.range
    if (!range) return START
    const { line, col } = this.#counter.linePos(range[0])
    return { line, column: col, length: Math.max(1, range[1] - range[0]) }
  }

  /** Position of a value; if it is missing, that of its key or of the nearest parent. */
  place(path: Path): TextPlace {
    for (let length = path.length; length > 0; length--) {
      const key = keyOf(path.slice(0, length))
      const value = this.#values.get(key)
      // A mapping or list is shown by its key, not underlined as a whole.
      const isBlock = value && !isScalar(value) && !isAlias(value)
      const node = isBlock || length < path.length || !value?.range ? (this.#keys.get(key) ?? value) : value
      if (node) return this.#placeOf(node)
    }
    return START
  }

  keyPlace(path: Path): TextPlace {
    const key = this.#keys.get(keyOf(path))
    return key ? this.#placeOf(key) : this.place(path)
  }

  /** The keys of a mapping in the order of the file. An object lists those that look like numbers first. */
  keysOf(path: Path): string[] {
    return this.#keyOrder.get(keyOf(path)) ?? []
  }

  /** Source text of a scalar: `010`, `1e3`, `yes`. */
  textOf(path: Path): string | null {
    const node = this.#values.get(keyOf(path))
    if (!isScalar(node) || node.value === null) return null
    return typeof node.value === "string" ? node.value : (node.source ?? String(node.value))
  }
}

function keyOf(path: Path): string {
  return path.map((part) => `/${String(part).replaceAll("~", "~0").replaceAll("/", "~1")}`).join("")
}

/** `nodes.swarm-01.address`, `expect[2]`. */
export function pathText(path: Path): string {
  return path.map((part, at) => (typeof part === "number" ? `[${part}]` : `${at > 0 ? "." : ""}${part}`)).join("")
}

/** The parser's message without position and excerpt. */
function bareMessage(message: string): string {
  const first = (message.split("\n")[0] ?? "").replace(/ at line \d+, column \d+:?$/, "").replace(/:$/, "")
  // The parser is recursive and reports a stack overflow for a deeply nested file.
  if (/call stack/.test(first)) return TOO_DEEP
  if (first.startsWith("Source contains multiple documents")) return "a lab file must have a single YAML document"
  return first === "" ? "invalid YAML" : `invalid YAML: ${first.charAt(0).toLowerCase()}${first.slice(1)}`
}
