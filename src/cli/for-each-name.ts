/** Runs a command for several names. A failure does not stop the others; the exit status is that of the first failure. */
import { asOvlError, type OvlError } from "../base/errors.ts"
import type { Context } from "./context.ts"
import { withProgress } from "./render/progress.ts"
import { escapeControls } from "./render/text.ts"

/** Parallel requests of `detach` and `rm`: the daemon combines them into few transactions. */
export const NAMES_AT_ONCE_MAX = 128

/**
 * Calls `act` for each name, `atOnce` at a time, and prints the successful names in the given order, like docker; with
 * `--json` one document. Resolves to the exit status.
 */
export async function forEachName(
  context: Pick<
    Context,
    "commandName" | "settings" | "io" | "errorStyle" | "sleep" | "reportError" | "writeLine" | "writeJson"
  >,
  names: readonly string[],
  act: (name: string) => Promise<void>,
  atOnce = 1,
): Promise<number> {
  const done: string[] = []
  const failed: { name: string; error: OvlError }[] = []
  // A repeated name must not run twice at the same time.
  const width = new Set(names).size === names.length ? atOnce : 1
  const answers: Promise<void>[] = []
  const startUpTo = (end: number) => {
    while (answers.length < Math.min(end, names.length)) {
      const name = names[answers.length]!
      const answer = (async () => act(name))()
      answer.catch(() => {})
      answers.push(answer)
    }
  }
  for (const [index, name] of names.entries()) {
    startUpTo(index + width)
    try {
      await withProgress(context, answers[index]!, `${context.commandName} ${escapeControls(name)}`)
      done.push(name)
      if (!context.settings.json) context.writeLine(name)
    } catch (thrown) {
      failed.push({ name, error: asOvlError(thrown) })
      context.reportError(thrown)
    }
  }
  if (context.settings.json)
    context.writeJson({ done, failed: failed.map(({ name, error }) => ({ name, ...error.toJSON() })) })
  return failed[0]?.error.exitStatus ?? 0
}
