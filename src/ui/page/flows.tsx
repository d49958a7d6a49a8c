/** @jsxImportSource hono/jsx/dom */
/** The flows of one network, with the rule that a refused one lacks, and the network's rules. */
import { useState } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import type { FlowReport, FlowView } from "../../model/flows/flow.ts"
import { flowPortText, isStillRefused } from "../../model/flows/text.ts"
import type { NetworkView } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"
import type { RuleView } from "../../model/rules/rule.ts"
import { describeRule, ruleAddCommand, type RuleSettings } from "../../model/rules/settings.ts"
import { useParam } from "./address.ts"
import { request } from "./api.ts"
import { Action, ConfirmButton } from "./confirm.tsx"
import { FlowPicture } from "./flow-picture.tsx"
import { Rows, useAction } from "./form.tsx"
import { Command, countOf, ErrorNote, Notes } from "./parts.tsx"
import { usePolled } from "./polled.ts"

const recordsFlows = ({ closed, flows }: NetworkView) => closed || flows

export function Flows({ networks }: { networks: NetworkView[] }) {
  const [chosen, choose] = useParam("network")
  const network = networks.find(({ name }) => name === chosen) ?? networks.find(recordsFlows) ?? networks[0]
  if (!network) return <p class="empty loading">There is no network yet.</p>
  return (
    <div class="screen">
      <div class="toolbar">
        <select aria-label="Network" onChange={(event: Event) => choose((event.target as HTMLSelectElement).value)}>
          {networks.map(({ id, name }) => (
            <option key={id} value={name} selected={id === network.id}>
              {name}
            </option>
          ))}
        </select>
        <span class={network.closed ? "pill ok" : "pill warning"}>{network.closed ? "closed" : "open"}</span>
        <span class="count">{network.closed ? "Only what a rule allows passes." : "Everything passes."}</span>
      </div>
      <NetworkFlows key={`${network.id} ${recordsFlows(network)}`} network={network} />
    </div>
  )
}

interface Loaded {
  /** Null if the network records no flows. */
  report: FlowReport | null
  rules: RuleView[]
}

async function load(network: NetworkView): Promise<Loaded> {
  const [report, rules] = await Promise.all([
    recordsFlows(network) ? request<FlowReport>("GET", `/api/v1/networks/${network.id}/flows`) : null,
    request<RuleView[]>("GET", `/api/v1/rules?network=${network.id}`),
  ])
  return { report, rules }
}

interface Changing {
  network: NetworkView
  isBusy: boolean
  add(rules: RuleSettings[]): void
  remove(rule: RuleView): void
}

function NetworkFlows({ network }: { network: NetworkView }) {
  const [changes, setChanges] = useState(0)
  const [loaded, failure] = usePolled(() => load(network), [changes])
  const [last, setLast] = useState<{ line: string; problems: Problem[] } | null>(null)
  const action = useAction()
  const send = async (line: string, method: string, target: string, body?: unknown) => {
    const answer = await request<{ problems?: Problem[] } | undefined>(method, target, body)
    setLast({ line, problems: answer?.problems ?? [] })
  }
  const change = (work: () => Promise<void>) => {
    setLast(null)
    void action.run(work).then(() => setChanges((count) => count + 1))
  }
  const changing: Changing = {
    network,
    isBusy: action.busy,
    add: (rules) =>
      change(async () => {
        for (const rule of rules)
          await send(ruleAddCommand(network.name, rule), "POST", "/api/v1/rules", { network: network.id, ...rule })
      }),
    remove: ({ id }) => change(() => send(`ovl rule rm ${id}`, "DELETE", `/api/v1/rules/${id}`)),
  }
  return (
    <div class="stack">
      <ErrorNote failure={action.failure ?? failure} />
      <Notes problems={last?.problems ?? []} />
      {loaded && <FlowPanel report={loaded.report} changing={changing} />}
      {loaded && <RulePanel rules={loaded.rules} changing={changing} line={last?.line} />}
    </div>
  )
}

function FlowPanel({ report, changing }: { report: FlowReport | null; changing: Changing }) {
  const name = shellWord(changing.network.name)
  if (!report)
    return (
      <section class="panel" aria-label="Flows">
        <h2>Flows</h2>
        <p class="empty">This network records no flows.</p>
        <Action
          verb="Record flows"
          name={`of ${changing.network.name}`}
          needs="write"
          look="primary"
          plan={() => ({
            effect: "Every node counts the connections of this network by client, server and port. Nothing is refused.",
            commands: [`ovl network update ${name} --flows`],
            run: () => request("POST", `/api/v1/networks/${changing.network.id}/update`, { flows: true }),
          })}
        />
      </section>
    )
  const flows = report.flows.toSorted((a, b) => Number(isStillRefused(b)) - Number(isStillRefused(a)))
  // A confirmation does not pass to another rule.
  const idOf = (flow: FlowView) => JSON.stringify([nameOf(flow), flow.toKind, flow.missingRules])
  return (
    <section class="panel" aria-label="Flows">
      <h2>
        Flows <small>recorded since {new Date(report.since).toLocaleString(undefined, { hourCycle: "h23" })}</small>
      </h2>
      <Notes problems={report.problems} />
      <FlowPicture flows={flows} />
      <Rows
        noun="flows"
        items={flows}
        idOf={idOf}
        nameOf={nameOf}
        row={(flow) => <FlowRow flow={flow} changing={changing} />}
      />
      <Command line={`ovl flows ${name}`} />
    </section>
  )
}

function nameOf(flow: FlowView): string {
  return `${flow.from} ${flow.to} ${flowPortText(flow)} ${flow.verdict}`
}

function FlowRow({ flow, changing }: { flow: FlowView; changing: Changing }) {
  const { from, to, verdict, connections, last, missingRules = [] } = flow
  const isOver = verdict === "refused" && !isStillRefused(flow)
  return (
    <>
      <b>
        {from} → {to} <small>{flowPortText(flow)}</small>
      </b>
      <span>
        <small>
          {countOf(connections, "connection")}, last {new Date(last).toLocaleString(undefined, { hourCycle: "h23" })}
        </small>
      </span>
      <i class={isOver ? "pill" : `pill ${verdict === "refused" ? "bad" : "ok"}`}>
        {isOver ? "refused, now allowed" : verdict}
      </i>
      {missingRules.length === 0 ? (
        <small />
      ) : (
        <ConfirmButton
          verb="Allow"
          name={describeRule(missingRules[0]!)}
          disabled={changing.isBusy}
          onConfirm={() => changing.add(missingRules)}
        />
      )}
      {missingRules.map((rule) => (
        <Command key={describeRule(rule)} line={ruleAddCommand(changing.network.name, rule)} />
      ))}
    </>
  )
}

/** `line`: the command of the last change. */
function RulePanel({ rules, changing, line }: { rules: RuleView[]; changing: Changing; line: string | undefined }) {
  const { network, isBusy, remove } = changing
  const row = (rule: RuleView) => (
    <>
      <b>
        {rule.from} → {rule.to}
      </b>
      <span>{rule.ports.join(", ") || "everything"}</span>
      <small>{rule.id}</small>
      <ConfirmButton verb="Remove" name={describeRule(rule)} disabled={isBusy} onConfirm={() => remove(rule)} />
    </>
  )
  return (
    <section class="panel" aria-label="Rules">
      <h2>Rules {!network.closed && <small>without effect while the network is open</small>}</h2>
      <Rows
        noun="rules"
        items={rules}
        idOf={({ id }) => id}
        nameOf={(rule: RuleView) => describeRule(rule)}
        row={row}
      />
      <Command line={line ?? `ovl rule ls ${shellWord(network.name)}`} />
    </section>
  )
}
