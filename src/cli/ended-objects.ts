/**
 * Destructive commands list the affected objects on stderr first; with `--dry-run` they only list them. `consent.ts` has
 * the question that a few of them ask.
 */
import { listOf } from "../base/name-list.ts"
import type { BaseContext } from "./context.ts"
import { NO_CONFIG_KEY } from "./option.ts"
import type { Problem } from "../model/problem.ts"

export const DRY_RUN_OPTION = {
  kind: "flag",
  config: NO_CONFIG_KEY,
  description: "List what would be stopped or removed, and change nothing",
} as const

/**
 * Lists what the command stops or removes, and returns whether to proceed. `objects` are texts such as `workload web`;
 * `restarts` names workloads that restart at the next start of the node; `losses` are sentences on what else is lost;
 * `problems` are the warnings that the command would give.
 */
export function announceEnd(
  context: BaseContext,
  dryRun: boolean,
  objects: readonly string[],
  {
    restarts,
    losses = [],
    problems = [],
  }: { restarts?: readonly string[]; losses?: readonly string[]; problems?: readonly Problem[] } = {},
): boolean {
  const text = `${dryRun ? "would remove" : "removing"}: ${listOf(objects) || "nothing"}`
  if (dryRun && context.settings.json)
    context.writeJson({
      dryRun,
      ends: objects,
      ...(restarts && { restarts }),
      ...(problems.length > 0 && { problems }),
    })
  else {
    if (dryRun || objects.length > 0) context.notice(text)
    for (const loss of losses) context.notice(loss)
    if (restarts?.length) context.notice(`${context.commandName}: the next start brings back: ${listOf(restarts)}`)
    context.warnOf(problems)
  }
  return !dryRun
}
