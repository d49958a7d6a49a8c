import { durationText } from "../../../base/duration.ts"
import { asOvlError, OvlError } from "../../../base/errors.ts"
import type { Client } from "../../../client/client.ts"
import { defineCommand } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { optionMissing } from "../../usage-error.ts"
import { CONDITIONS, type Condition, parseCondition, type Seen } from "../../wait/conditions.ts"

/** Polling interval for changes that cause no local event, such as those of endpoints on other nodes. */
const CHECK_INTERVAL_MS = 500
/** Extra time after the timeout for a check in progress. Bounded, because a hung daemon never answers. */
const LAST_CHECK_MS = 1_000

export const wait = defineCommand({
  path: ["wait"],
  task: "Inspect and troubleshoot",
  summary: "Wait for a condition of nodes, networks, endpoints, workloads or services",
  details: `Conditions: ${CONDITIONS.join(", ")}. The first state is the default. gone also holds for a name that never existed, and for any member of such a service. nodes=N requires at least N nodes alive. Workloads are those of this node. A service is passing if one of its members is. Several conditions must hold at the same time. Also waits for the daemon to start. For an exited workload, prints the exit status of its command. Exits 1 after the timeout, 6 if there is still no daemon.`,
  examples: [
    { what: "Until the cluster is ready", line: "ovl wait --for leader --for nodes=3" },
    { what: "Until a job has ended", line: "ovl wait --for workload=job:exited --timeout 10m" },
  ],
  options: {
    for: {
      kind: "list",
      value: "CONDITION",
      config: NO_CONFIG_KEY,
      suggests: CONDITIONS.map((each) => each.replace(/=.*/, "=")),
      description: "Condition to wait for",
    },
    timeout: {
      kind: "duration",
      value: "DURATION",
      default: 30_000,
      max: 86_400_000,
      description: "Maximum time to wait",
    },
  },
  async run(context) {
    const { for: texts, timeout } = context.options
    if (texts.length === 0) throw optionMissing("wait", "--for", `name one of ${CONDITIONS.join(", ")}`)
    const conditions = texts.map(parseCondition)
    const seen = await waitFor(context, await context.client(), conditions, timeout)
    if (context.settings.json) context.writeJson(seen.map((each, at) => ({ condition: conditions[at]!.text, ...each })))
    else for (const each of seen) print(context, each)
  },
})

function print(context: BaseContext, { now, exitCode = null }: Seen): void {
  if (exitCode === null) context.notice(now)
  else context.writeLine(String(exitCode))
}

/** Resolves when all conditions hold. Errors: wait_timeout with the present state; of kind `unavailable` without a daemon. */
async function waitFor(
  context: BaseContext,
  client: Client,
  conditions: readonly Condition[],
  timeoutMs: number,
): Promise<Seen[]> {
  const stop = new AbortController()
  let finished = false
  const timeout = context.sleep(timeoutMs).then(() => {
    finished = true
  })
  let wake = () => {}
  let nextEvent: Promise<void> = Promise.resolve()
  const expect = () => {
    nextEvent = new Promise((resolve) => {
      wake = resolve
    })
  }
  const { promise: noAnswer, resolve: giveUp } = Promise.withResolvers<OvlError>()
  const silent = new OvlError("daemon_silent", "the daemon does not answer", {
    hint: "read its log, and run `ovl doctor`",
  })
  const deadline = setTimeout(() => giveUp(silent), timeoutMs + LAST_CHECK_MS)
  const watching = watchEvents(context, client, stop.signal, () => wake())
  try {
    for (;;) {
      // The wait for the next event begins before the check, so that an event during the check causes another check.
      expect()
      const last = finished
      const seen = await Promise.race([checkAll(client, conditions), noAnswer])
      if (Array.isArray(seen) && seen.every(({ met }) => met)) return seen
      if (last || seen === silent) throw timedOut(conditions, seen, timeoutMs)
      await Promise.race([nextEvent, timeout, context.sleep(CHECK_INTERVAL_MS)])
    }
  } finally {
    clearTimeout(deadline)
    stop.abort()
    await watching
  }
}

/**
 * Checks all conditions. If the daemon is unavailable, resolves to that error instead of rejecting, since it may be
 * temporary.
 */
async function checkAll(client: Client, conditions: readonly Condition[]): Promise<Seen[] | OvlError> {
  try {
    return await Promise.all(conditions.map(({ check }) => check(client)))
  } catch (thrown) {
    const error = asOvlError(thrown)
    if (error.kind === "unavailable") return error
    throw thrown
  }
}

async function watchEvents(
  context: BaseContext,
  client: Client,
  signal: AbortSignal,
  onEvent: () => void,
): Promise<void> {
  const ended = new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve()))
  while (!signal.aborted) {
    try {
      for await (const _ of client.events({ signal })) onEvent()
    } catch {
      // An error of the event stream is ignored, because the checks of the conditions report errors.
    }
    if (!signal.aborted) await Promise.race([context.sleep(CHECK_INTERVAL_MS), ended])
  }
}

function timedOut(conditions: readonly Condition[], seen: Seen[] | OvlError, timeoutMs: number): OvlError {
  const after = durationText(timeoutMs)
  const hint = "wait longer with --timeout, or see `ovl status`"
  if (seen instanceof OvlError)
    return new OvlError("wait_timeout", `wait for ${textsOf(conditions)}: timed out after ${after}: ${seen.message}`, {
      kind: "unavailable",
      hint: seen.hint,
    })
  const missing = conditions.filter((_, at) => !seen[at]!.met)
  const now = seen.flatMap((each) => (each.met ? [] : [each.now])).join("; ")
  return new OvlError("wait_timeout", `wait for ${textsOf(missing)}: timed out after ${after}: ${now}`, { hint })
}

function textsOf(conditions: readonly Condition[]): string {
  return conditions.map(({ text }) => text).join(", ")
}
