/** Tells a person at a terminal that a removal can be undone. The output for scripts stays as it is. */
import type { BaseContext } from "./context.ts"

/**
 * Prints the notice about undoing a removal, if `status` is 0. Call this with the exit status of a removal that the
 * history records. Returns that status.
 */
export function pointToUndo(context: BaseContext, status: number, listing = "ovl history"): number {
  if (status === 0 && context.io.stderrIsTerminal && !context.settings.json)
    context.notice(`\`${listing}\` shows what was removed, and how to bring it back`)
  return status
}
