/**
 * Ends open requests when the token that authorised them is removed or expires. Each token with open requests is checked
 * again periodically, by the call that admits new requests, so this works alike on servers and clients.
 */
import { type Clock, Timer } from "../base/clock.ts"
import { asOvlError, type OvlError } from "../base/errors.ts"
import type { Cluster } from "../cluster/cluster.ts"

const CHECK_INTERVAL_MS = 1_000
/** How long requests stay open while no server can confirm their token. Outlasts the restart of a server. */
const UNCONFIRMED_MAX_MS = 60_000
/**
 * A read that took at least this long has its token checked again before the response. The read may have waited for
 * data that was written after the token's removal.
 */
const WAITED_MIN_MS = 50

/** A valid token that a request has presented. */
export interface Grant {
  token: string
  /** The token's expiry time (RFC 3339). */
  expires?: string
}

/** Asks a server to verify a token. A server of 0.6.0 refuses a token with `access` unless `knowsAccess` is set. */
export function checkToken(cluster: Pick<Cluster, "checkToken">, token: string): ReturnType<Cluster["checkToken"]> {
  return cluster.checkToken({ token, knowsAccess: true })
}

interface Watched extends Grant {
  /** The callbacks that end the token's open requests, one for each request. */
  listeners: Set<(error: OvlError) => void>
  confirmedAt: number
  checking: Promise<void> | null
  timer: Timer
}

type Handler = (request: Request) => Promise<Response>

export class TokenWatch {
  readonly #watched = new Map<string, Watched>()

  constructor(
    private readonly cluster: Pick<Cluster, "checkToken">,
    private readonly clock: Clock,
  ) {}

  /**
   * Runs `handle` for as long as the token in `grant` stays valid; `grant` is null for a request that needs no token.
   * When the token ends, a waiting request rejects with the token's error, and a body in either direction breaks off. A
   * change whose body has arrived runs to its end, because a refusal would claim that nothing was done.
   */
  async serve(grant: Grant | null, request: Request, isChange: boolean, handle: Handler): Promise<Response> {
    if (grant === null) return handle(request)
    const revoked = new AbortController()
    const stopped = new AbortController()
    const { watched, release } = this.#watch(grant, (error) => revoked.abort(error))
    const stopWhenRevoked = () => onAbort(revoked.signal, () => stopped.abort())
    onAbort(request.signal, () => {
      release()
      stopped.abort()
    })
    try {
      const { url, method, headers } = request
      const body = request.body && untilAborted(request.body.getReader(), [], revoked.signal, () => {})
      const answer = handle(
        new Request(new URL(url, "http://localhost"), { method, headers, body, signal: stopped.signal }),
      )
      if (!isChange) stopWhenRevoked()
      const response = await (isChange ? answer : this.#unlessRevoked(answer, watched, revoked.signal))
      if (method !== "HEAD" && response.body !== null) {
        const guarded = await guardBody(response.body, revoked.signal, release)
        if (isChange) stopWhenRevoked()
        return new Response(guarded, response)
      }
      release()
      return response
    } catch (error) {
      release()
      throw error
    }
  }

  async #unlessRevoked(answer: Promise<Response>, watched: Watched, revoked: AbortSignal): Promise<Response> {
    const start = this.clock.monotonic()
    await new Promise<unknown>((resolve) => {
      answer.then(resolve, resolve)
      onAbort(revoked, () => resolve(null))
    })
    if (!revoked.aborted && this.clock.monotonic() - start >= WAITED_MIN_MS) await this.#check(watched)
    if (!revoked.aborted) return answer
    answer.then((unsent) => unsent.body?.cancel()).catch(() => {})
    throw revoked.reason
  }

  #watch(grant: Grant, listener: (error: OvlError) => void): { watched: Watched; release: () => void } {
    const watched = this.#watched.get(grant.token) ?? this.#begin(grant)
    watched.confirmedAt = this.clock.monotonic()
    watched.listeners.add(listener)
    const release = () => {
      if (!watched.listeners.delete(listener) || watched.listeners.size > 0) return
      watched.timer.close()
      this.#watched.delete(grant.token)
    }
    return { watched, release }
  }

  #begin(grant: Grant): Watched {
    const timer = new Timer(this.clock, () => void this.#check(watched))
    const watched: Watched = { ...grant, listeners: new Set(), confirmedAt: 0, checking: null, timer }
    timer.repeat(CHECK_INTERVAL_MS)
    this.#watched.set(grant.token, watched)
    return watched
  }

  /**
   * Checks the token again, and ends its requests if it is no longer valid. Never rejects. Concurrent callers share one
   * check.
   */
  #check(watched: Watched): Promise<void> {
    watched.checking ??= checkToken(this.cluster, watched.token).then(
      () => {
        watched.checking = null
        watched.confirmedAt = this.clock.monotonic()
      },
      (thrown) => {
        watched.checking = null
        const error = asOvlError(thrown)
        if (error.kind === "forbidden" || this.#isOverdue(watched)) for (const end of [...watched.listeners]) end(error)
      },
    )
    return watched.checking
  }

  #isOverdue({ expires, confirmedAt }: Watched): boolean {
    const hasExpired = expires !== undefined && Date.parse(expires) <= this.clock.now()
    return hasExpired || this.clock.monotonic() - confirmedAt >= UNCONFIRMED_MAX_MS
  }
}

function onAbort(signal: AbortSignal, act: () => void): void {
  if (signal.aborted) act()
  else signal.addEventListener("abort", act, { once: true })
}

type Reader = ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>
type Read = ReturnType<Reader["read"]>

/**
 * Wraps a response body so that it breaks off when the token is revoked. A body that is complete at once stays a
 * buffer, so that it keeps its Content-Length.
 */
async function guardBody(
  body: ReadableStream<Uint8Array<ArrayBuffer>>,
  revoked: AbortSignal,
  onEnd: () => void,
): Promise<BodyInit | undefined> {
  const reader = body.getReader()
  const ahead = [reader.read(), reader.read()]
  const nextTurn = new Promise<null>((resolve) => setImmediate(resolve, null))
  const [first, second] = (await Promise.race([Promise.all(ahead).catch(() => null), nextTurn])) ?? []
  if (!second?.done) return untilAborted(reader, ahead, revoked, onEnd)
  onEnd()
  return first?.value
}

/**
 * Streams the chunks of `ahead`, then the chunks of `reader`. When `signal` aborts, the stream fails with the signal's
 * reason, so that a partial body never looks complete.
 */
function untilAborted(
  reader: Reader,
  ahead: Read[],
  signal: AbortSignal,
  onEnd: () => void,
): ReadableStream<Uint8Array> {
  const cancel = () => {
    onEnd()
    reader.cancel().catch(() => {})
  }
  return new ReadableStream<Uint8Array>(
    {
      start: (stream) =>
        onAbort(signal, () => {
          stream.error(signal.reason)
          cancel()
        }),
      async pull(stream) {
        const { done, value } = await (ahead.shift() ?? reader.read()).catch((error) => {
          onEnd()
          throw error
        })
        if (signal.aborted) return
        if (!done) return stream.enqueue(value)
        onEnd()
        stream.close()
      },
      cancel,
    },
    new CountQueuingStrategy({ highWaterMark: 0 }),
  )
}
