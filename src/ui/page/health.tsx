/** @jsxImportSource hono/jsx/dom */
/** Problems of all nodes with their hints, and events, newest first. */
import { useState } from "hono/jsx/dom"
import type { EventView } from "../../model/event.ts"
import type { Problem } from "../../model/node.ts"
import { Search } from "./form.tsx"
import { Command, Hint, timeOf } from "./parts.tsx"
import type { View } from "./cluster.ts"

const EVENTS_SHOWN = 100
const PROBLEMS_SHOWN = 20

/** The page's own node reports those of the cluster too. */
export function problemsOf({ cluster: { status }, activity }: View): { host: string; problem: Problem }[] {
  const others = [...activity.hosts].filter(([host]) => host !== status.node.name)
  return [[status.node.name, status] as const, ...others].flatMap(([host, { problems }]) =>
    problems.map((problem) => ({ host, problem })),
  )
}

export function Health({ view }: { view: View }) {
  const [search, setSearch] = useState("")
  const matches = (...texts: string[]) => texts.join(" ").toLowerCase().includes(search.trim().toLowerCase())
  const events = view.activity.events.filter(({ node, type, message }) => matches(node, type, message))
  const problems = problemsOf(view).filter(({ host, problem }) => matches(host, problem.code, problem.message))
  return (
    <div class="screen">
      <div class="toolbar">
        <Search label="Search problems and events" value={search} onValue={setSearch} />
      </div>
      <section class="panel">
        <h2>Problems</h2>
        {problems.length === 0 && (
          <p class="note ok">{search === "" ? "No node reports a problem." : "None matches."}</p>
        )}
        {problems.slice(0, PROBLEMS_SHOWN).map(({ host, problem }) => (
          <ProblemNote key={host + problem.message} host={host} problem={problem} />
        ))}
        {problems.length > PROBLEMS_SHOWN && <p class="empty">and {problems.length - PROBLEMS_SHOWN} more: search</p>}
        <Command line="ovl status" />
      </section>
      <section class="panel">
        <h2>Events</h2>
        <Command line="ovl events -f" />
        <EventList events={events.slice(0, EVENTS_SHOWN)} />
      </section>
    </div>
  )
}

export function ProblemNote({ host, problem }: { host: string; problem: Problem }) {
  return (
    <div class={problem.level === "error" ? "note bad" : "note warning"}>
      <strong>{`${host}: ${problem.message}`}</strong>
      <Hint text={problem.hint} />
      <Command line={`ovl explain ${problem.code}`} />
    </div>
  )
}

export function EventList({ events }: { events: EventView[] }) {
  return (
    <ol class="events">
      {events.map(({ time, node, type, message }) => (
        <li key={`${time} ${node} ${message}`}>
          <time dateTime={time}>{timeOf(time)}</time>
          <b>{node}</b>
          <code>{type}</code>
          <span>{message}</span>
        </li>
      ))}
    </ol>
  )
}
