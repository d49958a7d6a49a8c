/** Warns of wrong clocks in the commands whose results depend on the leader's clock. */
import { listOf } from "../base/name-list.ts"
import type { TokenView } from "../model/nodes/node.ts"
import { CLOCK_SKEW_MAX_MS } from "../model/nodes/wall-clock.ts"
import type { BaseContext } from "./context.ts"
import { newProblem, type Problem } from "../model/problem.ts"

/**
 * Prints the `clock_skew` problems of the node's status as warnings, unless `--quiet` is given. Never rejects, because
 * the command's own request has succeeded.
 */
export async function warnOfClockSkew(context: BaseContext): Promise<void> {
  if (context.settings.quiet) return
  const status = await Promise.try(async () => (await context.client()).status()).catch(() => null)
  context.warnOf(status?.problems.filter(({ code }) => code === "clock_skew"))
}

/**
 * Returns a warning about tokens whose creation time is in the future. A token that was created while the leader's
 * clock was ahead stays valid for that much longer.
 */
export function tokensFromFuture(tokens: readonly TokenView[], nowMs: number): Problem[] {
  const future = tokens.filter(({ created }) => Date.parse(created) - nowMs >= CLOCK_SKEW_MAX_MS)
  if (future.length === 0) return []
  const message = `by this host's clock, these tokens were created in the future, and outlast their --ttl: ${listOf(future.map(({ id }) => id))}`
  const hint = "correct the clocks; then revoke the tokens with `ovl token rm ID`, and create new ones"
  return [newProblem("clock_skew", { message, hint })]
}
