/** @jsxImportSource hono/jsx/dom */
/** Fields, their drafts, and the state of a request that a form or a button makes. */
import { useId, useRef } from "hono/jsx/dom"
import { param } from "./address.ts"
import { useState } from "./hooks.ts"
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

export function Field({ label, value, onValue, placeholder, prefix, suggests, required, pattern }: FieldProps) {
  const id = useId()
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
  const id = useId()
  return (
    <div class="field choice">
      <label for={id}>{label}</label>
      <select id={id} onChange={(event: Event) => onValue((event.target as HTMLSelectElement).value)}>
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

/** Options whose values are their texts. */
export function optionsOf(texts: readonly string[]): ChoiceProps["options"] {
  return Object.fromEntries(texts.map((text) => [text, text]))
}

/** It begins with the network that the screen is about. */
export function networkField(networks: readonly { name: string }[]): FieldSpec {
  return { label: "Network", options: optionsOf(networks.map(({ name }) => name)), initial: param("network") }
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
  const id = useId()
  const onInput = (event: Event) => {
    const area = event.target as HTMLTextAreaElement
    onValue(area.value, area.selectionEnd)
  }
  return (
    <div class={rows > 1 ? "field wide" : "field"}>
      <label for={id}>{label}</label>
      <textarea
        id={id}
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
      placeholder={label}
      aria-label={label}
      value={value}
      onInput={(event: Event) => onValue((event.target as HTMLInputElement).value)}
    />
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
