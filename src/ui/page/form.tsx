/** @jsxImportSource hono/jsx/dom */
/** Fields, their drafts, and the state of a request that a form or a button makes. */
import type { Child } from "hono/jsx"
import { useRef, useState } from "hono/jsx/dom"
import { type Failure, failureOf } from "./parts.tsx"

export interface RequestState {
  busy: boolean
  failure: Failure | null
  /** Runs the work unless another one is running. Resolves to whether it succeeded. */
  run(work: () => Promise<unknown>): Promise<boolean>
}

export function useAction(): RequestState {
  const [busy, setBusy] = useState(false)
  const [failure, setFailure] = useState<Failure | null>(null)
  // `busy` changes only with the next drawing.
  const isRunning = useRef(false)
  const run = async (work: () => Promise<unknown>) => {
    if (isRunning.current) return false
    isRunning.current = true
    setBusy(true)
    setFailure(null)
    try {
      await work()
      return true
    } catch (error) {
      setFailure(failureOf(error))
      return false
    } finally {
      isRunning.current = false
      setBusy(false)
    }
  }
  return { busy, failure, run }
}

interface FieldProps {
  label: string
  value: string
  onValue(value: string): void
  placeholder?: string
  /** Fixed text before the typed one. */
  prefix?: string
  /** Offered while typing. */
  suggests?: readonly string[]
  required?: boolean
  pattern?: string
}

/** Suggestions in the page at a time; a browser is slow with thousands. */
const SUGGESTIONS_MAX = 50

function fieldId(label: string): string {
  return `field-${label.toLowerCase().replaceAll(/\W+/g, "-")}`
}

export function Field({ label, value, onValue, placeholder, prefix, suggests, required, pattern }: FieldProps) {
  const id = fieldId(label)
  const typed = value.toLowerCase()
  const offered = suggests?.filter((text) => text.toLowerCase().includes(typed)).slice(0, SUGGESTIONS_MAX)
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <div class="prefixed">
        {prefix && <code>{prefix}</code>}
        <input
          id={id}
          value={value}
          placeholder={placeholder ?? ""}
          required={required ?? false}
          pattern={pattern}
          autocapitalize="off"
          autocomplete="off"
          list={offered ? `${id}-list` : undefined}
          onInput={(event: Event) => onValue((event.target as HTMLInputElement).value)}
        />
      </div>
      {offered && (
        <datalist id={`${id}-list`}>
          {offered.map((text) => (
            <option key={text} value={text} />
          ))}
        </datalist>
      )}
    </div>
  )
}

interface ChoiceProps extends Pick<FieldProps, "label" | "value" | "onValue"> {
  /** Texts by value. */
  options: Readonly<Record<string, string>>
}

function Choice({ label, value, onValue, options }: ChoiceProps) {
  return (
    <div class="field">
      <label for={fieldId(label)}>{label}</label>
      <select id={fieldId(label)} onChange={(event: Event) => onValue((event.target as HTMLSelectElement).value)}>
        {Object.entries(options).map(([each, text]) => (
          <option key={each} value={each} selected={each === value}>
            {text}
          </option>
        ))}
      </select>
    </div>
  )
}

/** A field of an action's form. Its value is a text; that of a ticked checkbox is `yes`, of another one empty. */
export interface FieldSpec extends Omit<FieldProps, "value" | "onValue" | "prefix"> {
  /** Default: the first of `options`, or empty. */
  initial?: string
  kind?: "checkbox" | "lines"
  /** Makes it a choice. */
  options?: ChoiceProps["options"]
}

export function FormField({ spec, ...state }: { spec: FieldSpec } & Pick<FieldProps, "value" | "onValue">) {
  if (spec.options) return <Choice label={spec.label} options={spec.options} {...state} />
  if (spec.kind === "lines") return <TextArea {...spec} rows={2} {...state} />
  if (spec.kind !== "checkbox") return <Field {...spec} {...state} />
  return (
    <label class="check">
      <input type="checkbox" checked={state.value !== ""} onChange={() => state.onValue(state.value ? "" : "yes")} />
      {spec.label}
    </label>
  )
}

/** The items of a field that takes several, separated by spaces or commas. */
export function wordsOf(text: string): string[] {
  return text.match(/[^\s,]+/g) ?? []
}

interface TextAreaProps extends Pick<FieldProps, "label" | "value" | "placeholder"> {
  rows: number
  onValue(value: string, caret: number): void
}

/** For text that may have several lines: an `input` joins those that are pasted. */
export function TextArea({ label, value, onValue, placeholder, rows }: TextAreaProps) {
  const onInput = (event: Event) => {
    const area = event.target as HTMLTextAreaElement
    onValue(area.value, area.selectionEnd)
  }
  return (
    <div class={rows > 1 ? "field wide" : "field"}>
      <label for={fieldId(label)}>{label}</label>
      <textarea
        id={fieldId(label)}
        rows={rows}
        value={value}
        placeholder={placeholder ?? ""}
        autocapitalize="off"
        spellcheck={false}
        onInput={onInput}
      />
    </div>
  )
}

/** The field that the key `/` goes to. */
export function Search({ label, value, onValue }: Pick<FieldProps, "label" | "value" | "onValue">) {
  return (
    <input
      type="search"
      placeholder={`${label}  ( / )`}
      aria-label={label}
      value={value}
      onInput={(event: Event) => onValue((event.target as HTMLInputElement).value)}
    />
  )
}

/** Items of a list that are drawn; a longer one gets a filter. */
const ROWS_MAX = 20

interface RowsProps<Item> {
  /** `networks`. */
  noun: string
  items: readonly Item[]
  /** A row's pending confirmation does not pass to an item with another id. */
  idOf(item: Item): string
  nameOf(item: Item): string
  row(item: Item): Child
}

export function Rows<Item>({ noun, items, idOf, nameOf, row }: RowsProps<Item>) {
  const [filter, setFilter] = useState("")
  const found = items.filter((item) => nameOf(item).toLowerCase().includes(filter.trim().toLowerCase()))
  return (
    <div>
      {(items.length > ROWS_MAX || filter !== "") && (
        <Field label={`Filter ${noun}`} value={filter} onValue={setFilter} />
      )}
      <ul class={`rows ${noun}`}>
        {found.slice(0, ROWS_MAX).map((item) => (
          <li key={idOf(item)}>{row(item)}</li>
        ))}
      </ul>
      {found.length === 0 && <p class="empty">No {noun}.</p>}
      {found.length > ROWS_MAX && <p class="empty">and {found.length - ROWS_MAX} more</p>}
    </div>
  )
}

const PREFIX = "ovl-draft-"
/** Also holds what is too large for sessionStorage. */
const drafts = new Map<string, unknown>()

/** `change` receives the current value, which may be newer than the one that a request started with. */
export type ChangeDraft<Draft> = (change: (current: Draft) => Draft) => void

/**
 * Typed text outlives a change of screen, a reload and a new login: it is in this tab's sessionStorage. `Draft` must
 * survive JSON.
 */
export function useDraft<Draft>(name: string, empty: Draft): [Draft, ChangeDraft<Draft>] {
  const current = (): Draft => {
    if (!drafts.has(name)) drafts.set(name, JSON.parse(sessionStorage.getItem(PREFIX + name) ?? "null") ?? empty)
    return drafts.get(name) as Draft
  }
  const [, redraw] = useState(current)
  const update: ChangeDraft<Draft> = (change) => {
    const next = change(current())
    drafts.set(name, next)
    redraw(next)
    try {
      sessionStorage.setItem(PREFIX + name, JSON.stringify(next))
    } catch {
      // Over the quota: a reload must not bring back an older text.
      sessionStorage.removeItem(PREFIX + name)
    }
  }
  return [current(), update]
}

export function forgetDrafts(): void {
  drafts.clear()
  for (const key of Object.keys(sessionStorage)) if (key.startsWith(PREFIX)) sessionStorage.removeItem(key)
}
