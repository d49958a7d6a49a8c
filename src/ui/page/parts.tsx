/** @jsxImportSource hono/jsx/dom */
/** Small parts that all screens use. */
import { createContext, useContext } from "hono/jsx/dom"
import type { Child } from "hono/jsx"
import { shellWord } from "../../base/shell-word.ts"
import { DEFAULT_TENANT } from "../../model/name-rule.ts"
import { withTenant } from "../../model/tenants/tenant-hints.ts"
import { ApiError } from "./api.ts"
import { splitUnquoted } from "../../base/shell-word.ts"
import { useState } from "./hooks.ts"
import { may, type Need } from "./rights.ts"
import { linkToDetails, type Selection } from "./selection.ts"
import type { Problem } from "../../model/problem.ts"

/**
 * The session's context: where commands run, and what the user may do. `own` is the page's host, and `firstNetwork`
 * the network of example commands, or "". The other fields are those of `Cluster`.
 */
export const Session = createContext({
  labExec: null as string | null,
  own: "",
  firstNetwork: "",
  tenant: DEFAULT_TENANT,
  isAdministrator: false,
  mayWrite: false,
  isLimited: false,
})

/** Shows its children only if the user has the right. An `Action` needs no such wrapper. */
export function Allowed({ needs, children, otherwise }: { needs: Need; children: Child; otherwise?: Child }) {
  return <>{may(useContext(Session), needs) ? children : otherwise}</>
}

/**
 * Shows a command line and a button that copies it. `host` names the node on which it must run. Null means that it runs
 * on no node, and undefined that it runs on any.
 */
export function Command({ line: given, host }: { line: string; host?: string | null }) {
  const { labExec, own, tenant } = useContext(Session)
  const plain = tenant === DEFAULT_TENANT ? given : withTenant(given, tenant)
  const prefix = labExec === null || host === null ? "" : `${labExec} ${host ?? own} `
  const onHost = prefix !== "" && /( &&|;) /.test(plain) ? `sh -c ${shellWord(plain)}` : plain
  // Use the lab's full command prefix, because ovl need not be on the PATH of the machine that runs the lab.
  const line = labExec === null ? onHost : onHost.replace(/^ovl lab /, () => `${labExec.split(" lab exec")[0]} lab `)
  const [copied, setCopied] = useState(false)
  const copy = async () => {
    await navigator.clipboard.writeText(prefix + line)
    setCopied(true)
    setTimeout(() => setCopied(false), 1_500)
  }
  return (
    <div class="command">
      <code data-host={labExec === null && host ? `${host} ` : ""}>
        <span>{prefix}</span>
        {line.split(/( )/).map((word, i) => (word.includes("-") ? <kbd key={i}>{word}</kbd> : word))}
      </code>
      <button type="button" onClick={() => void copy()} aria-label="Copy the command line">
        {copied ? "Copied" : "Copy"}
      </button>
    </div>
  )
}

/** A row of `Facts`. It is left out if it has no value. */
export type Fact = [name: string, value: Child]

export function Facts({ rows }: { rows: Fact[] }) {
  return (
    <dl class="facts">
      {rows
        .filter(([, value]) => value)
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  )
}

export interface Failure {
  message: string
  hint: string
}

export function failureOf(error: unknown): Failure {
  if (error instanceof ApiError) return { message: error.message, hint: error.hint }
  return { message: "The daemon does not answer.", hint: "ovl status" }
}

/** Shows a hint, in which text between backticks is formatted as a command. */
export function Hint({ text }: { text: string }) {
  const { tenant } = useContext(Session)
  return (
    <span>
      {splitUnquoted(tenant === DEFAULT_TENANT ? text : withTenant(text, tenant), "`").map((part, i) =>
        i % 2 === 1 ? <code key={i}>{part}</code> : part,
      )}
    </span>
  )
}

/** Shows a failure, if there is any. `about` says what is missing because of the failure. */
export function ErrorNote({ failure, about }: { failure: Failure | null; about?: string }) {
  if (!failure) return null
  return (
    <div class="note bad" role="alert">
      <strong>{about ? `${about}: ${failure.message}` : failure.message}</strong>
      {failure.hint !== "" && <Hint text={failure.hint} />}
    </div>
  )
}

/** Shows the problems of an API answer. */
export function Notes({ problems }: { problems: readonly Problem[] }) {
  return (
    <>
      {problems.map(({ message, hint, level }) => (
        <div key={message} class={level === "error" ? "note bad" : "note warning"}>
          <strong>{message}</strong>
          <Hint text={hint} />
        </div>
      ))}
    </>
  )
}

/** How good a status is. `idle` is neither good nor bad. */
export type Level = "ok" | "warning" | "bad" | "idle"

/** Shows a status. Each level has a sign of its own as well as a colour. */
export function Status({ level, text }: { level: Level; text: string }) {
  return <span class={`status ${level}`}>{text}</span>
}

export function DetailsLink({ to, text }: { to: Selection; text: Child }) {
  return (
    <a class="name" href={linkToDetails(to)}>
      {text}
    </a>
  )
}

/** Shows a screen's title and description. `children` are the screen's actions. */
export function ScreenHeader({ title, about, children }: { title: string; about: string; children?: Child }) {
  return (
    <header class="heading screen-header">
      <div>
        <h2>{title}</h2>
        <Hint text={about} />
      </div>
      <div class="actions">{children}</div>
    </header>
  )
}

export function classes(...names: (string | false | undefined)[]): string {
  return names.filter(Boolean).join(" ")
}

export function hueStyle(hue: number | undefined): Record<string, string> {
  return { "--hue": String(hue ?? 250) }
}

/** Formats a count with its noun, such as `1 endpoint` or `2 endpoints`. */
export function countOf(count: number, noun: string): string {
  return `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`
}

// The formats are built once: `toLocaleString` with options builds a format for each call, which is slow for a table.
const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" })
const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" })

export function timeOf(time: string | number): string {
  return TIME.format(new Date(time))
}

export function dateOf(time: string | number): string {
  return DATE.format(new Date(time))
}

interface NameChoiceProps {
  label: string
  names: readonly string[]
  chosen?: string
  onValue(name: string): void
  /** The options that come before the names. */
  children?: Child
}

export function NameChoice({ label, names, chosen, onValue, children }: NameChoiceProps) {
  return (
    <select aria-label={label} onChange={(event: Event) => onValue((event.target as HTMLSelectElement).value)}>
      {children}
      {names.map((name) => (
        <option key={name} value={name} selected={name === chosen}>
          {name}
        </option>
      ))}
    </select>
  )
}
