/**
 * `/api/v1/events`: events of this node as server-sent events (WHATWG HTML, section 9.2). A reader that is too slow is
 * disconnected; an EventSource reconnects by itself.
 */
import * as z from "zod"
import type { Events } from "../../agent/node-api.ts"
import { takeSliceOf } from "../../linux/runtime/slices.ts"
import type { EventView } from "../../model/event.ts"
import { type ApiRoute, route } from "../route.ts"
import { maySeeEvent, shownEvent, type Viewer } from "../visibility.ts"

/**
 * The limit on queued events per reader, beyond which the reader is disconnected. One change of a tenant may cause
 * thousands of events.
 */
const EVENT_QUEUE_MAX_EVENTS = 16_384
const EVENTS_PER_PIECE_MAX = 256
/** Interval of keep-alive comments in an event stream. */
const EVENT_KEEPALIVE_MS = 15_000

const eventQuerySchema = z.strictObject({
  since: z.iso.datetime({ offset: true }).optional(),
  follow: z
    .enum(["true", "false", "1", "0"])
    .default("true")
    .transform((text) => text === "true" || text === "1"),
})

export const eventRoutes: ApiRoute[] = [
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
      const { events, query, signal, disableIdleTimeout } = call
      const since = query.since === undefined ? undefined : Date.parse(query.since)
      if (query.follow) disableIdleTimeout()
      const body = query.follow
        ? eventStream(call, events, signal, since)
        : formatEvents(call, pastEvents(events, since))
      return new Response(body, {
        headers: { "Content-Type": "text/event-stream; charset=utf-8", "Cache-Control": "no-store" },
      })
    },
  }),
]

function formatEvents(viewer: Viewer, events: readonly EventView[]): string {
  return events
    .flatMap((event) => shownEvent(viewer, event) ?? [])
    .map((event) => `event: ${event.type}\ndata: ${JSON.stringify(event)}\n\n`)
    .join("")
}

/** Returns the buffered past events from the time `since` on, or all of them if `since` is omitted. */
function pastEvents(events: Events, since = 0): EventView[] {
  const past: EventView[] = []
  events.subscribe((event) => void past.push(event), { since })()
  return past
}

/**
 * Streams events to one reader. An event is only queued when it happens; it is encoded and written later, within the
 * reader's share of the daemon's time.
 */
function eventStream(
  viewer: Viewer & { share: string },
  events: Events,
  signal: AbortSignal,
  since?: number,
): ReadableStream<Uint8Array> {
  const encoder = new TextEncoder()
  const queue: EventView[] = []
  let wake = () => {}
  let isOver = false
  let isKeepAliveDue = false
  const end = () => {
    isOver = true
    unsubscribe()
    clearInterval(keepAlive)
    signal.removeEventListener("abort", end)
    wake()
  }
  const onEvent = (event: EventView) => {
    if (!maySeeEvent(viewer, event)) return
    if (queue.push(event) >= EVENT_QUEUE_MAX_EVENTS) end()
    wake()
  }
  const unsubscribe = events.subscribe(onEvent, { since })
  const keepAlive = setInterval(() => {
    isKeepAliveDue = true
    wake()
  }, EVENT_KEEPALIVE_MS)
  signal.addEventListener("abort", end)
  let isCancelled = false
  return new ReadableStream<Uint8Array>({
    // The first bytes send the headers, so that the client knows that the subscription is active.
    start: (stream) => stream.enqueue(encoder.encode(`${formatEvents(viewer, queue.splice(0))}: from here on\n\n`)),
    async pull(stream) {
      if (queue.length === 0 && !isOver && !isKeepAliveDue) await new Promise<void>((resolve) => (wake = resolve))
      await takeSliceOf(viewer.share)
      if (isCancelled) return
      if (isOver && queue.length === 0) return stream.close()
      isKeepAliveDue = false
      stream.enqueue(encoder.encode(formatEvents(viewer, queue.splice(0, EVENTS_PER_PIECE_MAX)) || ":\n\n"))
    },
    cancel() {
      isCancelled = true
      end()
    },
  })
}
