/** The daemon's end of `client/keep-alive.ts`: keeps the connection of a slow or endless response from being idle. */
import { type Clock, waitAtMost } from "../base/clock.ts"
import { encodeFrame, FRAME, FRAMES_TYPE, type Head, KEEP_ALIVE_HEADER } from "../client/keep-alive.ts"
import type { Application } from "./request-context.ts"

/** The longest silence on such a connection. */
export const KEEP_ALIVE_MS = 2_000

/** The last one turns off the buffering of nginx. */
const HEADERS = { "Content-Type": FRAMES_TYPE, "Cache-Control": "no-store", "X-Accel-Buffering": "no" }

/** Frames the response to a request that asks for it, if the response is late or may be a stream. */
export function withKeepAlive(app: Application, clock: Clock): Application {
  return {
    fetch(request, bindings) {
      if (!request.headers.has(KEEP_ALIVE_HEADER) || request.method === "HEAD") return app.fetch(request, bindings)
      return keptAlive(request, async (passed) => app.fetch(passed, bindings), clock)
    },
  }
}

async function keptAlive(request: Request, handle: (request: Request) => Promise<Response>, clock: Clock) {
  const { passed, uploaded } = watchUpload(request)
  const answer = handle(passed)
  // Clients and proxies may stop an upload when the response begins.
  await Promise.race([uploaded, answer])
  const early = await waitAtMost(clock, KEEP_ALIVE_MS, answer)
  if (early && !mayBeStream(early)) return early
  return new Response(frames(answer, clock), { headers: HEADERS })
}

function watchUpload(request: Request): { passed: Request; uploaded: Promise<void> } {
  if (request.body === null) return { passed: request, uploaded: Promise.resolve() }
  const { promise: uploaded, resolve } = Promise.withResolvers<void>()
  const { url, method, headers, signal } = request
  const body = request.body.pipeThrough(new TransformStream({ flush: () => resolve() }))
  return { passed: new Request(new URL(url, "http://localhost"), { method, headers, body, signal }), uploaded }
}

function mayBeStream({ ok, status, headers }: Response): boolean {
  return ok && status !== 204 && !headers.get("content-type")?.startsWith("application/json")
}

/** Reads the response only as fast as the frames are taken, and fails when it does. */
function frames(answer: Promise<Response>, clock: Clock): ReadableStream<Uint8Array> {
  const body = answer.then((response) => response.body?.getReader())
  // `answer` reports the failure.
  body.catch(() => {})
  const nextOfBody = async () => {
    const piece = (await (await body)?.read())?.value
    return piece ? encodeFrame(FRAME.body, piece) : encodeFrame(FRAME.end)
  }
  let next: Promise<Uint8Array> | null = answer.then(headFrame)
  return new ReadableStream<Uint8Array>(
    {
      // The headers are sent with the first bytes.
      start: (stream) => stream.enqueue(encodeFrame(FRAME.idle)),
      async pull(stream) {
        next ??= nextOfBody()
        const frame = await waitAtMost(clock, KEEP_ALIVE_MS, next)
        if (frame) next = null
        stream.enqueue(frame ?? encodeFrame(FRAME.idle))
        if (frame?.[0] === FRAME.end) stream.close()
      },
      cancel: () => void body.then((reader) => reader?.cancel()).catch(() => {}),
    },
    { highWaterMark: 0 },
  )
}

function headFrame({ status, headers }: Response): Uint8Array {
  const head: Head = { status, headers: [...headers] }
  return encodeFrame(FRAME.head, Buffer.from(JSON.stringify(head)))
}
