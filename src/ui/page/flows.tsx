/** @jsxImportSource hono/jsx/dom */
/** Takes one network or its egress from open to closed: its flows, the rules that they suggest, and the rules that it has. */
import type { FlowReport, Suggestion } from "../../model/flows/flow.ts"
import { flowPortText } from "../../model/flows/text.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import type { RuleView } from "../../model/rules/rule.ts"
import { describeRule, type RuleSettings } from "../../model/rules/settings.ts"
import { linkTo, useParam } from "./address.ts"
import { request } from "./api.ts"
import type { View } from "./cluster.ts"
import { commandLine } from "./command-line.ts"
import { Action } from "./confirm.tsx"
import { EgressAccess } from "./egress-access.tsx"
import { FlowPicture } from "./flow-picture.tsx"
import { LOOKS, lookOf, type ShownFlow, shownFlows } from "./flow-states.ts"
import { NextStep } from "./next-step.tsx"
import { NetworkAccess, recordsFlows } from "./network-access.tsx"
import { Command, dateOf, ErrorNote, type Level, Notes, ScreenHeader, Status, NameChoice } from "./parts.tsx"
import { usePolled } from "./polled.ts"
import { AddRule, planToAllow, RULE_COLUMNS, RuleTable } from "./rules.tsx"
import { type Column, Table } from "./table.tsx"
import { enforcesRules } from "../../model/networks/closed-to.ts"

const PAGE_ROWS = 20
const SCOPES = [
  { value: null, title: "Inside" },
  { value: "egress", title: "Egress" },
]

const recordsEgress = ({ closedEgress, egressFlows }: NetworkView) => closedEgress === true || egressFlows === true
const isRecorded = (network: NetworkView, egress: boolean) => (egress ? recordsEgress(network) : recordsFlows(network))

export function Flows({ view }: { view: View }) {
  const { networks } = view.cluster
  const [chosen, choose] = useParam("network")
  const [scope] = useParam("scope")
  const preferred = networks.find(recordsFlows) ?? networks.find(recordsEgress) ?? networks[0]
  const network = chosen ? networks.find(({ name }) => name === chosen) : preferred
  const egress = scope === "egress"
  return (
    <div class="screen">
      <ScreenHeader title="Flows" about="Record who connects to whom, allow that, and close the network.">
        <nav class="tabs" aria-label="Kind of flows">
          {SCOPES.map(({ value, title }) => (
            <a
              key={title}
              href={linkTo("flows", { network: network?.name ?? chosen, scope: value })}
              aria-current={egress === (value === "egress") ? "true" : undefined}
            >
              {title}
            </a>
          ))}
        </nav>
        <NameChoice label="Network" names={networks.map(({ name }) => name)} chosen={network?.name} onValue={choose}>
          {!network && <option selected>Choose a network</option>}
        </NameChoice>
      </ScreenHeader>
      {network ? (
        <NetworkFlows key={`${network.id} ${egress}`} network={network} egress={egress} view={view} />
      ) : chosen ? (
        <p class="empty">{`There is no network ${chosen}.`}</p>
      ) : (
        <NextStep noun="network" />
      )}
    </div>
  )
}

async function load(network: NetworkView, egress: boolean) {
  const query = egress ? "?egress=true" : ""
  const ifRecorded = <Answer,>(path: string) =>
    isRecorded(network, egress) ? request<Answer>("GET", `/api/v1/networks/${network.id}/${path}${query}`) : null
  const [report, rules] = await Promise.all([
    ifRecorded<FlowReport>("flows"),
    request<RuleView[]>("GET", `/api/v1/rules?network=${network.id}`),
  ])
  // Suggestions are loaded only if a rule is missing, because each such request asks all nodes.
  const lacksRules = report?.flows.some(({ verdict, allowedBy }) => verdict === "allowed" && allowedBy === null)
  const suggestion = lacksRules ? await ifRecorded<Suggestion>("suggested-rules") : null
  // The list of flows already shows the problems of the recording.
  const warnings = suggestion?.problems.filter(({ code }) => !report?.problems.some((each) => each.code === code))
  return { report, rules, suggested: suggestion?.rules ?? [], warnings: warnings ?? [] }
}

function NetworkFlows({ network, egress, view }: { network: NetworkView; egress: boolean; view: View }) {
  const [loaded, failure] = usePolled(() => load(network, egress), [view.changes, isRecorded(network, egress)])
  const { name } = network
  const withoutEffect = egress
    ? "without effect on egress while that is open"
    : "without effect inside the network while it is open"
  return (
    <div class="sections">
      {loaded && <ErrorNote failure={failure} />}
      {loaded && egress && <EgressAccess network={network} {...loaded} />}
      {loaded && !egress && <NetworkAccess network={network} report={loaded.report} rules={loaded.rules.length} />}
      {loaded && <Notes problems={loaded.warnings} />}
      {loaded && loaded.suggested.length > 0 && <Suggested network={name} rules={loaded.suggested} egress={egress} />}
      {loaded?.report && (
        <FlowList
          report={loaded.report}
          flows={egress ? loaded.report.flows : shownFlows(loaded.report, network, view)}
          egress={egress}
        />
      )}
      <section class="stack" aria-label="Rules">
        <header class="heading">
          <h3>Rules {!(egress ? network.closedEgress : enforcesRules(network)) && <small>{withoutEffect}</small>}</h3>
          <AddRule networks={[network]} />
        </header>
        <RuleTable rules={loaded?.rules ?? null} failure={loaded ? null : failure} prefix="rules." network={name} />
        <Command line={commandLine("ovl rule ls", [name])} />
      </section>
    </div>
  )
}

function Suggested({ network, rules, egress }: { network: string; rules: RuleSettings[]; egress: boolean }) {
  const accept = (rule: RuleSettings) => (
    <Action verb="Accept" name={describeRule(rule)} needs="write" plan={() => planToAllow(network, [rule])} />
  )
  return (
    <section class="stack" aria-label="Suggested rules">
      <header class="heading">
        <h3>
          Suggested rules <small>for flows that no rule allows yet</small>
        </h3>
        <Action verb="Accept" name="all" label="Accept all" needs="write" plan={() => planToAllow(network, rules)} />
      </header>
      <Table
        noun="suggested rule"
        prefix="suggested."
        rows={rules}
        columns={RULE_COLUMNS}
        keyOf={describeRule}
        actions={accept}
        pageRows={PAGE_ROWS}
      />
      <Command line={commandLine("ovl rule suggest", [network], { egress })} />
    </section>
  )
}

function verdictOf(flow: ShownFlow): { level: Level; text: string } {
  if (flow.fault) return { level: "bad", text: `failing: ${flow.fault}` }
  if (flow.hasEnded) return { level: "idle", text: flow.verdict === "refused" ? "refused, ended" : "ended" }
  if (flow.refusedNow) return { level: "bad", text: flow.verdict === "refused" ? "refused" : "passed, now refused" }
  if (flow.verdict === "refused") return { level: "idle", text: "refused, now allowed" }
  return flow.allowedBy ? { level: "ok", text: "allowed" } : { level: "warning", text: "passed, no rule" }
}

const COLUMNS: Column<ShownFlow>[] = [
  { title: "From", text: ({ from }) => from },
  { title: "To", text: ({ to, gone, address }) => (gone && address ? `${to} (${address})` : to) },
  { title: "Port", text: flowPortText },
  {
    title: "Verdict",
    text: (flow) => verdictOf(flow).text,
    cell: (flow) => <Status {...verdictOf(flow)} />,
    isChoice: true,
  },
  { title: "Connections", text: ({ connections }) => String(connections), isMinor: true },
  { title: "Last", text: ({ last }) => dateOf(last), order: ({ last }) => Date.parse(last), isMinor: true },
]

function FlowList({
  report: { network, since, problems },
  flows: all,
  egress,
}: {
  report: FlowReport
  flows: ShownFlow[]
  egress: boolean
}) {
  const flows = all.toSorted((a, b) => LOOKS.indexOf(lookOf(a)) - LOOKS.indexOf(lookOf(b)))
  const keyOf = (flow: ShownFlow) =>
    [flow.from, flow.fromKind, flow.to, flow.address, flow.toKind, flowPortText(flow), flow.verdict].join()
  const allow = ({ missingRules: rules = [], fault }: ShownFlow) =>
    !fault &&
    rules[0] && (
      <Action verb="Allow" name={describeRule(rules[0])} needs="write" plan={() => planToAllow(network, rules)} />
    )
  return (
    <section class="stack" aria-label="Recorded flows">
      <h3>
        Recorded flows <small>since {dateOf(since)}</small>
      </h3>
      <Notes problems={problems} />
      <FlowPicture flows={flows} />
      <Table
        noun="flow"
        rows={flows}
        columns={COLUMNS}
        keyOf={keyOf}
        network={network}
        actions={allow}
        pageRows={PAGE_ROWS}
      />
      <Command line={commandLine("ovl flows", [network], { egress })} />
    </section>
  )
}
