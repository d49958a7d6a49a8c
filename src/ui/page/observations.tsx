/** @jsxImportSource hono/jsx/dom */
/** Shows for each function of a node whether it works, fails or is not observed, and when that was last seen. */
import type { ObservationView } from "../../model/nodes/observation.ts"
import { observedText } from "../../model/nodes/observation-text.ts"
import { Status, timeOf } from "./parts.tsx"

const LOOKS = { working: "ok", failing: "bad", not_observed: "idle" } as const

/** `observations` is undefined if the node has not reported any, because it does not answer. */
export function Observations({ observations }: { observations: readonly ObservationView[] | undefined }) {
  if (observations === undefined) return <p class="empty">The node has not reported what it observes.</p>
  return (
    <ul class="observations">
      {observations.map((observation) => (
        <li key={observedText(observation)}>
          <Status level={LOOKS[observation.state]} text={observation.state.replace("_", " ")} />
          <b>{observedText(observation)}</b>
          {observation.observedAt && <time dateTime={observation.observedAt}>{timeOf(observation.observedAt)}</time>}
          <small>{observation.detail}</small>
        </li>
      ))}
    </ul>
  )
}
