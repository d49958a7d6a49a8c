/** Runs a command for several names. A failure does not stop the others; the exit status is that of the first failure. */
import { asOvlError, type OvlError } from "../base/errors.ts"
import { withoutTokens } from "../base/secrets.ts"
import type { BaseContext } from "./context.ts"
import { errorJson } from "./render/error.ts"
import { withProgress } from "./render/progress.ts"
import { withVersionHint } from "./version-hint.ts"
import type { Problem } from "../model/problem.ts"

/** The most requests that `detach` and `rm` send in parallel. The daemon combines them into few transactions. */
export const NAMES_AT_ONCE_MAX = 128

/**
 * The hook of a command that revokes access to the cluster, such as a node's or a token's. With this hook, `-q` does
 * not hide the warnings for each name, which say where the access continues.
 */
export interface EndOfAccess {
  /** Called once after all names, with the successful ones. Resolves with further warnings; must not reject. */
  remaining(done: readonly string[]): Promise<Problem[]>
}

/**
 * Calls `act` for each name, `atOnce` at a time, and prints the successful names in the given order, like docker; with
 * `--json` one document. `act` may resolve with warnings. Resolves to the exit status.
 */
export async function forEachName(
  context: BaseContext,
  names: readonly string[],
  act: (name: string) => Promise<unknown>,
  atOnce = 1,
  access?: EndOfAccess,
): Promise<number> {
  const done: string[] = []
  const problems: Problem[] = []
  const failed: { name: string; error: OvlError }[] = []
  // A repeated name must not run twice at the same time.
  const width = new Set(names).size === names.length ? atOnce : 1
  const answers: Promise<unknown>[] = []
  const startUpTo = (end: number) => {
    while (answers.length < Math.min(end, names.length)) {
      const name = names[answers.length]!
      const answer = Promise.try(act, name)
      answer.catch(() => {})
      answers.push(answer)
    }
  }
  for (const [index, name] of names.entries()) {
    startUpTo(index + width)
    try {
      const answer = await withProgress(context, answers[index]!, `${context.commandName} ${name}`)
      const warnings = Array.isArray(answer) ? (answer as Problem[]) : []
      done.push(name)
      problems.push(...warnings)
      if (context.settings.json) continue
      context.writeLine(name)
      context.warnOf(warnings, { evenIfQuiet: access !== undefined })
    } catch (error) {
      const thrown = await withVersionHint(error, context)
      failed.push({ name, error: asOvlError(thrown) })
      context.reportError(thrown)
    }
  }
  const remaining = (await access?.remaining(done)) ?? []
  problems.push(...remaining)
  if (!context.settings.json) context.warnOf(remaining)
  const errors = failed.map(({ name, error }) => ({ name: withoutTokens(name), ...errorJson(error) }))
  if (context.settings.json) context.writeJson({ done, failed: errors, ...(problems.length > 0 && { problems }) })
  return failed[0]?.error.exitStatus ?? 0
}
