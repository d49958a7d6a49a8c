/**
 * `/api/v1/events`: events of this node as server-sent events (WHATWG HTML, section 9.2). A reader that is too slow is
 * disconnected; an EventSource reconnects by itself.
 */
import * as z from "zod"
import type { Events } from "../../agent/node-api.ts"
import type { EventView } from "../../model/event.ts"
import { type Route, route } from "../route.ts"
import { shownEvent, type Viewer } from "../visibility.ts"

/** Queued events for one reader; beyond it the reader is disconnected. */
const EVENT_QUEUE_MAX_EVENTS = 1_024
/** Interval of keep-alive comments in an event stream. */
const EVENT_KEEPALIVE_MS = 15_000

const eventQuerySchema = z.strictObject({
  since: z.iso.datetime({ offset: true }).optional(),
  follow: z
    .enum(["true", "false", "1", "0"])
    .default("true")
    .transform((text) => text === "true" || text === "1"),
})

export const eventRoutes: Route[] = [
  route({
    method: "GET",
    path: "/api/v1/events",
    operationId: "streamEvents",
    summary:
      "Stream events as server-sent events whose data is an Event: networks and nodes of the whole cluster, everything else of this node. With since, remembered events come first; with follow=false, only those",
    requirement: "read",
    spansTenants: true,
    query: eventQuerySchema,
    answer: { status: 200, type: "text/event-stream" },
    async handle(call) {
      const { query, signal, disableIdleTimeout } = call
      const events = eventsFor(call, call.events)
      const since = query.since === undefined ? undefined : Date.parse(query.since)
      if (query.follow) disableIdleTimeout()
      return new Response(query.follow ? eventStream(events, signal, since) : pastEventsText(events, since), {
        headers: { "Content-Type": "text/event-stream; charset=utf-8", "Cache-Control": "no-store" },
      })
    },
  }),
]

function eventsFor(viewer: Viewer, all: Events): Events {
  return {
    subscribe: (onEvent, options) =>
      all.subscribe((event) => {
        const shown = shownEvent(viewer, event)
        if (shown) onEvent(shown)
      }, options),
  }
}

function textOf(event: EventView): string {
  return `event: ${event.type}\ndata: ${JSON.stringify(event)}\n\n`
}

/** The remembered events since `since`; without it, all of them. */
function pastEventsText(events: Events, since = 0): string {
  const texts: string[] = []
  events.subscribe((event) => void texts.push(textOf(event)), { since })()
  return texts.join("")
}

function eventStream(events: Events, signal: AbortSignal, since?: number): ReadableStream<Uint8Array> {
  const encoder = new TextEncoder()
  let stop = () => {}
  return new ReadableStream<Uint8Array>(
    {
      start(controller) {
        const send = (text: string) => {
          if ((controller.desiredSize ?? 0) > 0) controller.enqueue(encoder.encode(text))
          else end()
        }
        const end = () => {
          stop()
          controller.close()
        }
        const unsubscribe = events.subscribe((event) => send(textOf(event)), { since })
        const keepAlive = setInterval(() => send(":\n\n"), EVENT_KEEPALIVE_MS)
        stop = () => {
          unsubscribe()
          clearInterval(keepAlive)
          signal.removeEventListener("abort", end)
          stop = () => {}
        }
        signal.addEventListener("abort", end)
        // The first bytes send the headers, so that the client knows that the subscription is active.
        send(": from here on\n\n")
      },
      cancel: () => stop(),
    },
    new CountQueuingStrategy({ highWaterMark: EVENT_QUEUE_MAX_EVENTS }),
  )
}
