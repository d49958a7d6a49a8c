/** @jsxImportSource hono/jsx/dom */
/** Clients on the left, servers with their ports on the right, and a line for each flow. */
import { flowPortText } from "../../model/flows/text.ts"
import { hasLine, lookOf, type ShownFlow } from "./flow-states.ts"
import { compareNames } from "./map-model.ts"

const LINES_MAX = 40
const ENDS_MAX = 12

const serverOf = (flow: ShownFlow) => `${flow.to} ${flowPortText(flow)}`

/** Draws the first flows that fit. */
export function FlowPicture({ flows }: { flows: ShownFlow[] }) {
  const wanted = flows.filter(hasLine)
  const ends = (nameOf: (flow: ShownFlow) => string) => new Set([...new Set(wanted.map(nameOf))].slice(0, ENDS_MAX))
  const first = ends(({ from }) => from)
  const firstServers = ends(serverOf)
  const drawn = wanted.filter((flow) => first.has(flow.from) && firstServers.has(serverOf(flow))).slice(0, LINES_MAX)
  if (drawn.length === 0) return null
  const sorted = (nameOf: (flow: ShownFlow) => string) => [...new Set(drawn.map(nameOf))].sort(compareNames)
  const clients = sorted(({ from }) => from)
  const servers = sorted(serverOf)
  const heightOf = (names: string[], name: string) => ((names.indexOf(name) + 0.5) / names.length) * 100
  const column = (names: string[]) => (
    <ul>
      {names.map((name) => (
        <li key={name} title={name}>
          {name}
        </li>
      ))}
    </ul>
  )
  return (
    <div>
      <div class="flow-picture" aria-hidden="true">
        {column(clients)}
        <div>
          <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
            {drawn.toReversed().map((flow) => {
              const start = heightOf(clients, flow.from)
              const end = heightOf(servers, serverOf(flow))
              const path = `M0 ${start} C50 ${start} 50 ${end} 100 ${end}`
              const key = `${flow.from} ${serverOf(flow)} ${flow.toKind} ${flow.address} ${flow.verdict}`
              return <path key={key} class={lookOf(flow)} d={path} />
            })}
          </svg>
        </div>
        {column(servers)}
      </div>
      {drawn.length < wanted.length && <p class="empty">{wanted.length - drawn.length} more are not drawn.</p>}
    </div>
  )
}
