/** @jsxImportSource hono/jsx/dom */
/** Fields, and the state of a request that a form or a button makes. */
import type { Child } from "hono/jsx"
import { useState } from "hono/jsx/dom"
import { type Failure, failureOf } from "./parts.tsx"

export interface Action {
  busy: boolean
  failure: Failure | null
  /** Runs the work unless another one is running. Resolves to whether it succeeded. */
  run(work: () => Promise<unknown>): Promise<boolean>
}

export function useAction(): Action {
  const [busy, setBusy] = useState(false)
  const [failure, setFailure] = useState<Failure | null>(null)
  const run = async (work: () => Promise<unknown>) => {
    if (busy) return false
    setBusy(true)
    setFailure(null)
    try {
      await work()
      return true
    } catch (error) {
      setFailure(failureOf(error))
      return false
    } finally {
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
  /** Offered while typing. */
  suggests?: readonly string[]
  required?: boolean
  pattern?: string
}

/** Suggestions in the page at a time; a browser is slow with thousands. */
const SUGGESTIONS_MAX = 50

export function Field({ label, value, onValue, placeholder, suggests, required, pattern }: FieldProps) {
  const id = `field-${label.toLowerCase().replaceAll(/\W+/g, "-")}`
  const typed = value.toLowerCase()
  const offered = suggests?.filter((text) => text.toLowerCase().includes(typed)).slice(0, SUGGESTIONS_MAX)
  return (
    <div class="field">
      <label for={id}>{label}</label>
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

/** The field that the key `/` goes to. */
export function Search({ label, value, onValue }: Pick<FieldProps, "label" | "value" | "onValue">) {
  return (
    <input
      id="search"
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
  nameOf(item: Item): string
  row(item: Item): Child
}

export function Rows<Item>({ noun, items, nameOf, row }: RowsProps<Item>) {
  const [filter, setFilter] = useState("")
  const found = items.filter((item) => nameOf(item).toLowerCase().includes(filter.trim().toLowerCase()))
  return (
    <div>
      {(items.length > ROWS_MAX || filter !== "") && (
        <Field label={`Filter ${noun}`} value={filter} onValue={setFilter} />
      )}
      <ul class={`rows ${noun}`}>
        {found.slice(0, ROWS_MAX).map((item) => (
          <li key={nameOf(item)}>{row(item)}</li>
        ))}
      </ul>
      {found.length === 0 && <p class="empty">No {noun}.</p>}
      {found.length > ROWS_MAX && <p class="empty">and {found.length - ROWS_MAX} more</p>}
    </div>
  )
}

/** Asks for a second press before it acts. */
export function RemoveButton({ name, onRemove, disabled }: { name: string; onRemove(): void; disabled: boolean }) {
  const [asked, setAsked] = useState(false)
  const press = () => {
    setAsked(!asked)
    if (asked) onRemove()
  }
  return (
    <button
      type="button"
      class={asked ? "remove asked" : "remove"}
      disabled={disabled}
      onClick={press}
      onBlur={() => setAsked(false)}
      aria-label={asked ? `Confirm: remove ${name}` : `Remove ${name}`}
    >
      {asked ? "Confirm" : "Remove"}
    </button>
  )
}
