/** @jsxImportSource hono/jsx/dom */
/** Whether a network's egress is open, recorded or closed, with the actions that change that. */
import type { FlowReport } from "../../model/flows/flow.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import type { RuleSettings } from "../../model/rules/settings.ts"
import { Action, type Plan } from "./confirm.tsx"
import { stoppedFlowsText } from "./network-access.tsx"
import { planToUpdate } from "./network-update.ts"
import { countOf } from "./parts.tsx"
import { planToAllow } from "./rules.tsx"
import type { Problem } from "../../model/problem.ts"

const CLOSING = "Its workloads then open only the connections to the outside that a rule allows, and the others end."

export function egressText({ closedEgress, egressFlows, internal }: NetworkView): string {
  if (closedEgress) return "closed"
  if (internal) return "none"
  return egressFlows ? "open, recording" : "open"
}

interface EgressProps {
  network: NetworkView
  /** The network's egress flows, or null if it records none. */
  report: FlowReport | null
  suggested: RuleSettings[]
  /** The warnings about the suggested rules. */
  warnings: Problem[]
}

export function EgressAccess(props: EgressProps) {
  const { network, suggested } = props
  const { name, closedEgress, egressFlows } = network
  const reach = network.internal
    ? "It is internal: its workloads leave only by other networks"
    : "Its workloads may connect anywhere"
  const whileOpen = `${reach}, and ${egressFlows ? "the" : "no"} destinations are recorded.`
  const recording = "The nodes count its connections to the outside by workload, name and port. Nothing is refused."
  const stopping = "Its connections to the outside are no longer recorded or shown."
  const opening =
    "Its workloads may connect anywhere, unless another network closes their egress. The rules stay stored."
  const withRules = {
    label: `Add ${countOf(suggested.length, "suggested rule")}`,
    kind: "checkbox",
    initial: "yes",
  } as const
  return (
    <section class="panel heading" aria-label="Egress">
      <p>
        <b>{`The egress of ${name} is ${closedEgress ? "closed" : "open"}.`}</b>{" "}
        {closedEgress ? "Only what a rule allows leaves." : whileOpen}
      </p>
      <div class="actions">
        {!closedEgress && !egressFlows && (
          <Action
            verb="Record"
            name={`the egress of ${name}`}
            label="Record egress"
            needs="write"
            look="primary"
            plan={() => planToUpdate(network, "egress-flows", { egressFlows: true }, recording)}
          />
        )}
        {!closedEgress && egressFlows && (
          <Action
            verb="Stop"
            name={`recording the egress of ${name}`}
            label="Stop recording"
            needs="write"
            plan={() => planToUpdate(network, "no-egress-flows", { egressFlows: false }, stopping)}
          />
        )}
        {closedEgress && (
          <Action
            verb="Open"
            name={`the egress of ${name}`}
            label="Open egress"
            needs="write"
            look="danger"
            plan={() => planToUpdate(network, "open-egress", { closedEgress: false }, opening)}
          />
        )}
        {!closedEgress && (
          <Action
            verb="Close"
            name={`the egress of ${name}`}
            label="Close egress"
            needs="write"
            look="danger"
            fields={suggested.length > 0 ? { withRules } : undefined}
            plan={(values) => (values.withRules ? planToAllowAndClose(props) : planToClose(props))}
          />
        )}
      </div>
    </section>
  )
}

function planToClose({ network, report }: EgressProps): Plan {
  return planToUpdate(network, "closed-egress", { closedEgress: true }, `${CLOSING} ${stoppedFlowsText(report)}`)
}

/** The rules come first, so that no running client is cut off. If a rule is refused, the egress stays open. */
function planToAllowAndClose(props: EgressProps): Plan {
  const { network, report, suggested, warnings } = props
  const allowing = planToAllow(network.name, suggested)
  const closing = planToClose(props)
  const doubts = [...warnings, ...(report?.problems ?? [])].map(({ message }) => `Warning: ${message}.`)
  return {
    effect: [`${network.name} gets the rules below for its recorded flows.`, CLOSING, ...doubts].join(" "),
    commands: [...allowing.commands, ...closing.commands],
    async run() {
      const ofRules = (await allowing.run())?.problems ?? []
      const ofClosing = (await closing.run())?.problems ?? []
      return { problems: [...ofRules.filter(({ code }) => code !== "egress_open"), ...ofClosing] }
    },
  }
}
