/**
 * Destructive commands list the affected objects on stderr first; with `--dry-run` they only list them. They never
 * prompt, because scripts call them.
 */
import type { Context } from "./context.ts"
import { NO_CONFIG_KEY } from "./option.ts"

export const DRY_RUN_OPTION = {
  kind: "flag",
  config: NO_CONFIG_KEY,
  description: "List what would be stopped or removed, and change nothing",
} as const

const SHOWN_MAX = 20

/**
 * Returns whether to proceed. `objects` are texts such as `workload web`; `restarts` names workloads that restart at
 * the next start of the node.
 */
export function announceEnd(
  context: Pick<Context, "commandName" | "settings" | "writeJson" | "notice">,
  dryRun: boolean,
  objects: readonly string[],
  { restarts }: { restarts?: readonly string[] } = {},
): boolean {
  const text = `${context.commandName} ${dryRun ? "would end" : "ends"}: ${formatList(objects) || "nothing"}`
  if (dryRun && context.settings.json) context.writeJson({ dryRun, ends: objects, ...(restarts && { restarts }) })
  else {
    if (dryRun || objects.length > 0) context.notice(text)
    if (restarts?.length) context.notice(`${context.commandName}: the next start brings back: ${formatList(restarts)}`)
  }
  return !dryRun
}

function formatList(objects: readonly string[]): string {
  const more = objects.length - SHOWN_MAX
  return `${objects.slice(0, SHOWN_MAX).join(", ")}${more > 0 ? ` and ${more} more` : ""}`
}
