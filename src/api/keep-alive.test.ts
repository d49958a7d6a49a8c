import { beforeEach, expect, test } from "bun:test"
import { ManualClock } from "../base/manual-clock.ts"
import { encodeFrame, FRAME, KEEP_ALIVE_HEADER, unframed } from "../client/keep-alive.ts"
import { KEEP_ALIVE_MS, withKeepAlive } from "./keep-alive.ts"
import type { Application, Bindings } from "./request-context.ts"
import { nextTurn } from "../../test/support/wait.ts"

let clock: ManualClock
beforeEach(() => {
  clock = new ManualClock()
})

async function ask(fetch: Application["fetch"], init: RequestInit = {}): Promise<Response> {
  const request = new Request("http://localhost/", { headers: { [KEEP_ALIVE_HEADER]: "1" }, ...init })
  return withKeepAlive({ fetch }, clock).fetch(request, {} as Bindings)
}

/** Advances the clock by KEEP_ALIVE_MS. Returns the result of `waiting`, or "waiting" if it is still pending. */
async function afterInterval<T>(waiting: Promise<T>): Promise<T | "waiting"> {
  await nextTurn()
  clock.advance(KEEP_ALIVE_MS)
  return Promise.race([waiting, nextTurn().then(() => "waiting" as const)])
}

test("a prompt answer, and any answer to a request without the header, stays as it is", async () => {
  for (const response of [Response.json({}), new Response(null, { status: 204 }), new Response("no", { status: 403 })])
    expect(await ask(() => response)).toBe(response)
  const stream = new Response(new ReadableStream())
  expect(await ask(() => stream, { headers: {} })).toBe(stream)
})

test.each([
  [404, "missing"],
  [204, null],
])("a late answer of status %d follows a frame for each interval, and arrives whole", async (status, text) => {
  const late = Promise.withResolvers<Response>()
  const framed = (await afterInterval(ask(() => late.promise))) as Response
  const reader = framed.body!.getReader()
  for (let times = 0; times < 3; times++)
    expect(await afterInterval(reader.read())).toEqual({ done: false, value: encodeFrame(FRAME.idle) })
  reader.releaseLock()
  late.resolve(new Response(text, { status, headers: { "X-Consul-Index": "7" } }))
  const real = await unframed(new Response(framed.body!.pipeThrough(new TransformStream()), framed))
  expect([real.status, real.headers.get("x-consul-index"), await real.text()]).toEqual([status, "7", text ?? ""])
})

test("frames are read across any division, and a body that is cut off fails wherever it ends", async () => {
  const framed = await ask(() => new Response("one\ntwo\n"))
  const bytes = await framed.bytes()
  const textOf = async (length: number) => {
    const start = (stream: ReadableStreamDefaultController) => {
      for (const byte of bytes.subarray(0, length)) stream.enqueue(Uint8Array.of(byte))
      stream.close()
    }
    return (await unframed(new Response(new ReadableStream({ start }), framed))).text()
  }
  expect(await textOf(bytes.length)).toBe("one\ntwo\n")
  for (let length = 0; length < bytes.length; length++) expect(await textOf(length).catch(() => null)).toBeNull()
})

test("a quiet stream is kept alive, and is cancelled with its reader", async () => {
  const cancelled = Promise.withResolvers<string>()
  const framed = await ask(() => new Response(new ReadableStream({ cancel: () => cancelled.resolve("cancelled") })))
  const reader = framed.body!.getReader()
  await reader.read()
  expect((await reader.read()).value![0]).toBe(FRAME.head)
  expect(await afterInterval(reader.read())).toEqual({ done: false, value: encodeFrame(FRAME.idle) })
  await reader.cancel()
  expect(await afterInterval(cancelled.promise)).toBe("cancelled")
})

test("the response does not begin during an upload", async () => {
  const upload = new TransformStream()
  const never = async (request: Request) => request.text().then(() => new Promise<Response>(() => {}))
  const answer = ask(never, { method: "PUT", body: upload.readable })
  expect(await afterInterval(answer)).toBe("waiting")
  await upload.writable.close()
  expect(await afterInterval(answer)).toBeInstanceOf(Response)
})
