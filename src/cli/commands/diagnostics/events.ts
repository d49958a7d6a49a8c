import { jsonText } from "../../../base/terminal-controls.ts"
import { asOvlError } from "../../../base/errors.ts"
import { EVENT_HISTORY_MAX_EVENTS } from "../../../base/limits.ts"
import type { Client } from "../../../client/client.ts"
import type { EventView } from "../../../model/event.ts"
import { EVENT_TYPES } from "../../../base/event-types.ts"
import { defineCommand } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { untilInterrupted } from "../../io/interrupt.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import type { Style } from "../../render/style.ts"
import { escapeControls } from "../../render/text.ts"
import { nearest, usageError } from "../../usage-error.ts"
import { SINCE, parseSince } from "../../since.ts"

const TYPE_WIDTH = Math.max(...EVENT_TYPES.map((type) => type.length))
/** Time between two attempts to reconnect to the daemon. */
const RETRY_MS = 500

export const events = defineCommand({
  path: ["events"],
  task: "Inspect and troubleshoot",
  summary: "Show past events of this node, or with -f new ones",
  details: `Each line has time, node, type and message. Events of networks, nodes, services and rules concern the whole cluster; those of endpoints, workloads, repairs and blocked paths concern this node only. A node keeps the last ${EVENT_HISTORY_MAX_EVENTS} events since its daemon started. -f shows new events until Ctrl-C and reconnects after a daemon restart; add --since to see past ones first. --json prints one array, or with -f one document per line. Types: ${EVENT_TYPES.join(", ")}.`,
  isStream: true,
  examples: [
    { what: "Events of the last ten minutes", line: "ovl events --since 10m" },
    {
      what: "Nodes as they fail, for a script",
      line: "ovl events -f --type node_failed --json | jq -r .fields.node",
    },
  ],
  options: {
    follow: { kind: "flag", short: "f", description: "Show new events until Ctrl-C" },
    since: SINCE,
    type: {
      kind: "list",
      value: "TYPE",
      config: NO_CONFIG_KEY,
      suggests: EVENT_TYPES,
      description: "Only events of this type (see above)",
    },
  },
  async run(context) {
    const { follow, type } = context.options
    for (const each of type) checkType(each)
    const since = parseSince(context.options.since, context.now()) ?? null
    const wanted = (event: EventView) => type.length === 0 || type.includes(event.type)
    const client = await context.client()
    if (follow) {
      await untilInterrupted((signal) => followEvents(context, client, { since, signal, wanted }))
      return
    }
    const all = (await Array.fromAsync(client.events({ since: since ?? undefined, follow: false }))).filter(wanted)
    context.writeResult(all, () => all.map((event) => eventLine(event, context.style)).join(""))
  },
})

interface Following {
  since: string | null
  signal: AbortSignal
  wanted: (event: EventView) => boolean
}

/**
 * Prints new events until `signal` aborts. Rejects if no daemon answers at first; later it waits for a daemon that
 * restarts.
 */
async function followEvents(context: BaseContext, client: Client, { since, signal, wanted }: Following): Promise<void> {
  let from = since
  let lost = false

  await client.workloads()
  while (!signal.aborted) {
    try {
      for await (const event of client.events({ since: from ?? undefined, signal })) {
        if (lost) context.notice("connected again")
        lost = false
        from = new Date(Date.parse(event.time) + 1).toISOString()
        if (wanted(event))
          context.write(context.settings.json ? `${jsonText(event)}\n` : eventLine(event, context.style))
      }
      if (signal.aborted) return
    } catch (thrown) {
      const error = asOvlError(thrown)
      if (error.kind !== "unavailable") throw thrown
    }
    if (!lost) context.notice("waiting for the daemon: the connection was closed")
    // If no start time is set yet, use the present, so that the reconnect replays a restarted daemon's first events.
    from ??= new Date(context.now()).toISOString()
    lost = true
    await context.sleep(RETRY_MS)
  }
}

function eventLine({ time, node, type, message, tenant }: EventView, style: Style): string {
  const text = tenant === undefined || type.startsWith("tenant_") ? message : `tenant ${tenant}: ${message}`
  return `${style.dim(time)} ${node} ${style.bold(type.padEnd(TYPE_WIDTH))} ${escapeControls(text)}\n`
}

function checkType(type: string): void {
  if ((EVENT_TYPES as readonly string[]).includes(type)) return
  const suggestion = nearest(type, EVENT_TYPES)
  throw usageError(
    "event_type_unknown",
    `--type: "${type}" is not an event type`,
    suggestion ? `did you mean "${suggestion}"?` : `one of ${EVENT_TYPES.join(", ")}`,
  )
}
