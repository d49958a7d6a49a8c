/**
 * Carries a response through a proxy that closes idle connections. A request with KEEP_ALIVE_HEADER may be answered
 * with status 200 and frames: the real status and headers, the body in pieces, an end, and empty frames while there is
 * nothing to send. A frame is its kind in one byte, its length in four, and its content. The web page uses this file
 * too.
 */

export const KEEP_ALIVE_HEADER = "X-Ovl-Keep-Alive"
export const FRAMES_TYPE = "application/vnd.ovl.frames"

export const FRAME = { idle: 0, head: 1, body: 2, end: 3 } as const
const FRAME_HEADER_BYTES = 5

/** The content of the frame `head`, as JSON. */
export interface Head {
  status: number
  headers: [string, string][]
}

export function encodeFrame(kind: number, content: Uint8Array = new Uint8Array()): Uint8Array<ArrayBuffer> {
  const frame = new Uint8Array(FRAME_HEADER_BYTES + content.length)
  frame[0] = kind
  new DataView(frame.buffer).setUint32(1, content.length)
  frame.set(content, FRAME_HEADER_BYTES)
  return frame
}

/**
 * Returns the real response inside the frames once its head has arrived, and any other response unchanged. If the
 * frames break off, the promise rejects or the body fails.
 */
export async function unframed(response: Response): Promise<Response> {
  if (response.headers.get("content-type") !== FRAMES_TYPE) return response
  const frames = new FrameReader(response.body!.getReader())
  const head = JSON.parse(new TextDecoder().decode((await frames.next()).content)) as Head
  if (head.status === 204) {
    await frames.cancel()
    return new Response(null, head)
  }
  const body = new ReadableStream<Uint8Array>(
    {
      async pull(stream) {
        const { kind, content } = await frames.next()
        if (kind === FRAME.body) return stream.enqueue(content)
        stream.close()
        await frames.cancel()
      },
      cancel: () => frames.cancel(),
    },
    { highWaterMark: 0 },
  )
  return new Response(body, head)
}

/** Whether a proxy has answered in place of the daemon. The daemon's own errors of these statuses are JSON. */
export function isProxyFailure({ status, headers }: Response): boolean {
  return [502, 503, 504].includes(status) && !headers.get("content-type")?.startsWith("application/json")
}

class FrameReader {
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>
  #unread: Uint8Array = new Uint8Array()

  constructor(reader: ReadableStreamDefaultReader<Uint8Array>) {
    this.#reader = reader
  }

  /** Reads the next frame that is not an idle frame. */
  async next(): Promise<{ kind: number; content: Uint8Array }> {
    for (;;) {
      const header = new DataView((await this.#read(FRAME_HEADER_BYTES)).buffer)
      const frame = { kind: header.getUint8(0), content: await this.#read(header.getUint32(1)) }
      if (frame.kind !== FRAME.idle) return frame
    }
  }

  cancel(): Promise<void> {
    // `cancel` rejects for a stream that has failed, which does not matter here.
    return this.#reader.cancel().catch(() => {})
  }

  async #read(length: number): Promise<Uint8Array> {
    const bytes = new Uint8Array(length)
    for (let filled = 0; filled < length;) {
      if (this.#unread.length === 0) {
        const { done, value } = await this.#reader.read()
        if (done) throw new Error("the response is incomplete")
        this.#unread = value
      }
      const piece = this.#unread.subarray(0, length - filled)
      bytes.set(piece, filled)
      filled += piece.length
      this.#unread = this.#unread.subarray(piece.length)
    }
    return bytes
  }
}
