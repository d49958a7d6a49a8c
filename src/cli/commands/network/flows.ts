/** The commands `flows` and `rule suggest`. */
import { FLOW_COLUMNS } from "./cuts.ts"
import { plural } from "../../../base/name-list.ts"
import { jsonText } from "../../../base/terminal-controls.ts"
import { asOvlError } from "../../../base/errors.ts"
import type { Coverage, FlowReport, FlowView } from "../../../model/flows/flow.ts"
import { flowPortText } from "../../../model/flows/text.ts"
import { ruleAddCommand } from "../../../model/rules/settings.ts"
import { DEGRADED, defineCommand } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { untilInterrupted } from "../../io/interrupt.ts"
import { NO_CONFIG_KEY, NETWORK_ARGUMENT } from "../../option.ts"
import { withProgress } from "../../render/progress.ts"
import { type Columns, relativeTime, table } from "../../render/text.ts"
import { SINCE, parseSince } from "../../since.ts"
import { usageError } from "../../usage-error.ts"

const FOLLOW_PAUSE_MS = 1_000
const INCOMPLETE = `Exits ${DEGRADED} if flows may be missing, and says why.`

export const flows = defineCommand({
  path: ["flows"],
  task: "Networks",
  summary: "Show who connects to whom on a network, on all nodes",
  details: `A closed network records its flows, an open one with --flows. --egress shows the connections to the outside instead, by the name that was asked; a network records those with --egress-flows or --closed-egress. A flow is kept for seven days after its last packet. ${INCOMPLETE} -f goes on with each flow that has new connections. --json prints one array, or with -f one document per line, and on stderr since when the record is complete.`,
  examples: [
    { what: "All flows", line: "ovl flows red" },
    { what: "Refusals as they happen", line: "ovl flows red --refused -f" },
    { what: "Where the workloads connect outside", line: "ovl flows red --egress" },
  ],
  arguments: { network: NETWORK_ARGUMENT },
  options: {
    egress: { kind: "flag", config: NO_CONFIG_KEY, description: "Show the flows that leave the network" },
    follow: { kind: "flag", short: "f", config: NO_CONFIG_KEY, description: "Show new connections until Ctrl-C" },
    refused: { kind: "flag", config: NO_CONFIG_KEY, description: "Only flows that a closed network has refused" },
    since: SINCE,
  },
  async run(context): Promise<number> {
    const { egress, follow, refused } = context.options
    const since = parseSince(context.options.since, context.now())
    const client = await context.client()
    const read = () => client.flows(context.arguments.network, { egress, refused, since })
    const report = await withProgress(context, read(), "asking the nodes")
    if (follow) return untilInterrupted((signal) => followFlows(context, report, read, signal))
    context.writeResult(report.flows, () => table(columnsOf(context), report.flows))
    return writeCoverage(context, report)
  },
})

function columnsOf(context: BaseContext, isFollowing = false): Columns<FlowView> {
  return {
    ...FLOW_COLUMNS,
    VERDICT: ({ verdict }) => verdict,
    CONNECTIONS: ({ connections }) => connections,
    LAST: ({ last }) => (isFollowing ? last : relativeTime(last, context.now())),
    RULE: ({ allowedBy }) => allowedBy,
  }
}

/** Writes to stderr since when flows were recorded and why some may be missing, and returns the exit status. */
function writeCoverage(context: BaseContext, { network, since, complete, problems }: Coverage): number {
  if (context.settings.json) context.io.stderr(`${jsonText({ network, since, complete, problems })}\n`)
  else {
    context.notice(`recorded since ${since} (${relativeTime(since, context.now())})`)
    // These warnings ignore --quiet, because in a pipe nothing else shows that the result is incomplete.
    context.warnOf(problems, { evenIfQuiet: true })
  }
  return complete ? 0 : DEGRADED
}

/**
 * Polls and prints flows until `signal` aborts, and waits for a daemon that restarts. Resolves to the exit status of
 * the last report, which covers the earlier ones.
 */
async function followFlows(
  context: BaseContext,
  first: FlowReport,
  read: () => Promise<FlowReport>,
  signal: AbortSignal,
): Promise<number> {
  const show = changeWriter(context)
  show(first)
  let last = first
  let isLost = false
  let tookMs = 0
  for (;;) {
    // The pause is at least as long as the last read took, so that a large network is not read continuously.
    await context.sleep(Math.max(FOLLOW_PAUSE_MS, tookMs))
    if (signal.aborted) return last.complete && !isLost ? 0 : DEGRADED
    const start = context.now()
    try {
      last = await read()
      show(last)
      isLost = false
    } catch (thrown) {
      const error = asOvlError(thrown)
      if (error.kind !== "unavailable") throw thrown
      if (!isLost) context.notice(`waiting: ${error.message}`)
      isLost = true
    }
    tookMs = context.now() - start
  }
}

/** Returns a function that writes the flows with new connections, and the problems when they change. */
function changeWriter(context: BaseContext): (report: FlowReport) => void {
  const keyOf = (flow: FlowView) => `${flow.from} ${flow.to} ${flow.toKind} ${flowPortText(flow)} ${flow.verdict}`
  const shown = new Map<string, number>()
  let problems: string | null = null
  return (report) => {
    const changed = report.flows.filter((flow) => flow.connections > (shown.get(keyOf(flow)) ?? 0))
    if (context.settings.json) context.write(changed.map((flow) => `${jsonText(flow)}\n`).join(""))
    else if (changed.length > 0 || problems === null) {
      // The table is formatted with all flows, although only the changed ones are printed, so that the columns stay
      // aligned.
      const lines = table(columnsOf(context, true), [...changed, ...report.flows]).split("\n")
      context.writeLine(lines.slice(problems === null ? 0 : 1, changed.length + 1).join("\n"))
    }
    // While a node is silent, its flows stay in `shown`, so that they are not printed again once it answers.
    const isSilent = report.problems.some(({ code }) => code === "flows_node_silent")
    if (!isSilent) shown.clear()
    for (const flow of isSilent ? changed : report.flows) shown.set(keyOf(flow), flow.connections)
    const codes = report.problems.map(({ code, level }) => `${code} ${level}`).join()
    if (codes !== problems) writeCoverage(context, report)
    problems = codes
  }
}

export const ruleSuggest = defineCommand({
  path: ["rule", "suggest"],
  task: "Networks",
  summary: "Print the rules that allow a network's recorded flows",
  details: `Prints \`ovl rule add\` lines for the flows that no rule allows yet, and changes nothing. A rule names a service, alias or label only if all workloads that it now selects were seen to make these connections. Each flow that the rules would refuse causes a warning, which names a wider rule. --widen prints those too: for all replicas and peers, removed jobs, and a container's own name server. With --egress, the rules name the exact names and addresses outside. Refused flows count only with --refused. ${INCOMPLETE}`,
  examples: [
    { what: "Read them first, then run them", line: "ovl rule suggest red" },
    { what: "For replicas, jobs, and a primary that may change", line: "ovl rule suggest red --widen" },
    { what: "Before closing egress", line: "ovl rule suggest red --egress" },
    { what: "As a file for ovl apply, with the refused flows", line: "ovl rule suggest red --refused --yaml" },
  ],
  arguments: { network: NETWORK_ARGUMENT },
  options: {
    egress: { kind: "flag", config: NO_CONFIG_KEY, description: "Allow the flows that leave the network" },
    refused: { kind: "flag", config: NO_CONFIG_KEY, description: "Also allow the flows that were refused" },
    widen: {
      kind: "flag",
      config: NO_CONFIG_KEY,
      description: "Allow for all replicas and peers what was seen of one",
    },
    "closed-to": {
      kind: "text",
      value: "SELECTOR",
      commandLineOnly: true,
      description: "Allow only the flows to these workloads (default: those of the network's --closed-to, or any)",
    },
    yaml: { kind: "flag", config: NO_CONFIG_KEY, description: "Print a file for ovl apply" },
    since: SINCE,
  },
  async run(context) {
    const { egress, refused, widen, yaml, "closed-to": closedTo } = context.options
    if (egress && closedTo !== undefined)
      throw usageError("options_conflict", "--egress and --closed-to exclude each other", "leave one out")
    if (yaml && context.settings.json)
      throw usageError("options_conflict", "--yaml and --json exclude each other", "leave one out")
    const since = parseSince(context.options.since, context.now())
    const client = await context.client()
    const suggested = client.suggestRules(context.arguments.network, { egress, refused, since, widen, closedTo })
    const { rules, ...coverage } = await withProgress(context, suggested, "asking the nodes")
    const { network } = coverage
    if (yaml) {
      const [{ fileText }, { entryOfRule }] = await Promise.all([
        import("../../../model/file/cluster-file.ts"),
        import("../../../model/file/entries.ts"),
      ])
      context.write(fileText({ networks: { [network]: { rules: rules.map(entryOfRule) } } }))
    } else {
      // The commands also name a tenant from OVL_TENANT, because the shell at the end of a pipe may lack that variable.
      const { tenant } = context.settings
      const lines = () => rules.map((rule) => `${ruleAddCommand(network, rule, tenant)}\n`).join("")
      context.writeResult(
        rules.map((rule) => ({ network, ...rule })),
        lines,
      )
    }
    const scope = refused ? "allowed and refused flows" : "allowed flows; --refused adds the refused ones"
    if (!context.settings.json) context.notice(`${plural(rules.length, "new rule")} for the ${scope}`)
    return writeCoverage(context, coverage)
  },
})
