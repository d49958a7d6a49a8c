/** Shows what closing a network cuts: in a dry run, in the question on a terminal, or after the closing. */
import type { FlowView } from "../../../model/flows/flow.ts"
import { asOvlError } from "../../../base/errors.ts"
import { plural } from "../../../base/name-list.ts"
import type { Cut, UpdatePreview } from "../../../model/flows/cuts.ts"
import { flowPortText } from "../../../model/flows/text.ts"
import { requireConsent } from "../../consent.ts"
import type { BaseContext } from "../../context.ts"
import { type Columns, linesText, table } from "../../render/text.ts"

/** The columns that say which connections a row stands for. */
export const FLOW_COLUMNS: Columns<Cut | FlowView> = {
  FROM: ({ from }) => from,
  TO: ({ to, toKind }) => (toKind === "service" ? `${to} (service)` : to),
  PORT: flowPortText,
}

const COLUMNS: Columns<Cut> = {
  ...FLOW_COLUMNS,
  RECORDED: ({ recorded }) => recorded,
  OPEN: ({ open, mayGoOn }) => (mayGoOn ? `${open} (may go on)` : open),
}

export function writeDryRun(context: BaseContext, preview: UpdatePreview): void {
  const { network, changes, cuts } = preview
  const cutsText = cuts.length > 0 ? linesText([heading(preview, "would cut")]) + table(COLUMNS, cuts) : ""
  context.writeResult(preview, () => linesText(changes.map((each) => `~ network ${network} (${each})`)) + cutsText)
  if (context.settings.json) return
  if (cuts.length > 0) context.notice(...hintLines(preview))
  context.warnOf(preview.problems, { evenIfQuiet: true })
  context.notice(
    cuts.length > 0 ? "nothing was changed" : "nothing was changed; no connection is known that would be cut",
  )
}

/** Asks unless the closing is known to cut nothing. Errors: consent_missing (conflict), and those of a wrong update. */
export async function confirmClosing(context: BaseContext, name: string, asked: Promise<UpdatePreview>): Promise<void> {
  const preview = await asked.catch((thrown) => {
    const { kind, code, message } = asOvlError(thrown)
    if (kind === "usage" || kind === "conflict" || code === "network_not_found" || code === "no_daemon") throw thrown
    context.warn(`what closing would cut is not known: ${message}`, { evenIfQuiet: true })
  })
  if (preview?.cuts.length === 0 && preview.problems.length === 0) return
  if (preview?.cuts.length) writeCuts(context, preview, "would cut")
  context.warnOf(preview?.problems, { evenIfQuiet: true })
  requireConsent(context, {
    reason: `closing ${name} may cut connections`,
    objects: [],
    option: "--yes",
    effect: "closes without asking, and --dry-run lists what that would cut",
  })
}

/** Writes the cuts to stderr, whatever `--quiet` says. */
export function writeCuts(context: BaseContext, preview: UpdatePreview, verb: "would cut" | "has cut"): void {
  context.warn(heading(preview, verb), { evenIfQuiet: true })
  context.io.stderr(table(COLUMNS, preview.cuts))
  context.notice(...hintLines(preview))
}

function heading({ network, cuts }: UpdatePreview, verb: string): string {
  return `closing ${network} ${verb} ${plural(cuts.length, "flow")} that no rule allows:`
}

function hintLines({ network, hints }: UpdatePreview): string[] {
  if (hints.length === 0) return [`hint: allow what is needed with \`ovl rule add ${network}\``]
  return hints.map((command) => `hint: \`${command}\` prints the rules for the recorded flows`)
}
