/** @jsxImportSource hono/jsx/dom */
/** The problems of all nodes, one entry for each cause, what this node has observed, and the events, newest first. */
import type { EventView } from "../../model/event.ts"
import { EVENTS_MAX } from "./activity.ts"
import type { Cause } from "./causes.ts"
import type { View } from "./cluster.ts"
import { useState } from "./hooks.ts"
import { Observations } from "./observations.tsx"
import { Command, DetailsLink, Hint, ScreenHeader, Status, timeOf } from "./parts.tsx"
import { type Column, Table } from "./table.tsx"
import { unknownsOf, verdictOf } from "./verdict.ts"

const FOLDED_CAUSES = 5
const FOLDED_LINES = 3
const UNFOLDED_AT_ONCE = 50

const LOOKS = { error: "bad", warning: "warning", advice: "idle" } as const

const EVENT_COLUMNS: Column<EventView>[] = [
  { title: "Time", text: ({ time }) => timeOf(time), order: ({ time }) => Date.parse(time) },
  { title: "Node", text: ({ node }) => node, isChoice: true },
  { title: "Type", text: ({ type }) => type, cell: ({ type }) => <code>{type}</code>, isChoice: true, isMinor: true },
  { title: "Message", text: ({ message }) => message },
]

const eventKey = ({ time, node, message }: EventView) => `${time} ${node} ${message}`

export function Health({ view }: { view: View }) {
  return (
    <div class="screen">
      <ScreenHeader title="Health" about="What is wrong now, and what has happened on all nodes." />
      <section class="stack" aria-label="Problems">
        <h3>Problems</h3>
        {verdictOf(view).level === "ok" && <p class="note ok">No node reports a fault, and no service fails.</p>}
        <Unknowns view={view} />
        <Causes causes={view.causes} />
        <Command line="ovl status" />
      </section>
      <section class="stack" aria-label="Observed">
        <h3>
          Observed on {view.cluster.status.node.name} <small>the details of a host have its own list</small>
        </h3>
        <Observations observations={view.cluster.status.observations} />
        <Command line="ovl status -v" />
      </section>
      <section class="stack" aria-label="Events">
        <h3>
          Events <small>the newest {EVENTS_MAX} at most</small>
        </h3>
        <Table noun="event" rows={view.activity.events} columns={EVENT_COLUMNS} keyOf={eventKey} />
        <Command line="ovl events -f" />
      </section>
    </div>
  )
}

export function Unknowns({ view }: { view: View }) {
  const sentences = unknownsOf(view)
  if (sentences.length === 0) return null
  return (
    <div class="note warning">
      {sentences.map((sentence) => (
        <span key={sentence}>{sentence}</span>
      ))}
    </div>
  )
}

/** Returns the first items of a list, and a button that shows more. */
function useFolded<Item>(items: readonly Item[], folded: number) {
  const [count, setCount] = useState(folded)
  const button = items.length > count && (
    <button type="button" class="link" onClick={() => setCount(count + UNFOLDED_AT_ONCE)}>
      {`Show ${items.length - count} more`}
    </button>
  )
  return [items.slice(0, count), button] as const
}

export function Causes({ causes }: { causes: readonly Cause[] }) {
  const [shown, more] = useFolded(causes, FOLDED_CAUSES)
  return (
    <div class="causes">
      {shown.map((cause) => (
        <CauseNote key={cause.title} cause={cause} />
      ))}
      {more}
    </div>
  )
}

function CauseNote({ cause: { level, title, lines, hint, command } }: { cause: Cause }) {
  const [shown, more] = useFolded(lines, FOLDED_LINES)
  return (
    <article class={`note cause ${LOOKS[level]}`}>
      <header>
        <Status level={LOOKS[level]} text={level} />
        <strong>{title}</strong>
      </header>
      {hint !== "" && <Hint text={hint} />}
      {shown.map(({ subject, text }) => (
        <p key={`${subject?.name} ${text}`}>
          {subject && <DetailsLink to={subject.selection} text={subject.name} />} {text}
        </p>
      ))}
      {more}
      {command !== "" && <Command line={command} />}
    </article>
  )
}

export function EventList({ events }: { events: EventView[] }) {
  return (
    <ol class="events">
      {events.map((event) => (
        <li key={eventKey(event)}>
          <time dateTime={event.time}>{timeOf(event.time)}</time>
          <b>{event.node}</b>
          <code>{event.type}</code>
          <span>{event.message}</span>
        </li>
      ))}
    </ol>
  )
}
