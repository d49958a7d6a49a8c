/**
 * Listings of Consul's KV API: entries or names below a prefix. A short listing is rendered at once. A long one is
 * streamed from a consistent view of the store, page by page and only as fast as the client reads, so that memory does
 * not depend on the number of keys. Other requests are answered between its pieces.
 */
import { takeSliceOf } from "../../../linux/runtime/slices.ts"
import { kvKey } from "../../../model/store/keys.ts"
import type { KeyScope, StoreReads, Store, View } from "../../../store/store.ts"
import { toLosslessText, toText } from "../decode.ts"
import { indentJson } from "../json.ts"
import { shownKey } from "./key.ts"
import { renderEntry } from "../respond.ts"

/** Approximate size of the pieces of a streamed listing, and the number of keys read from the store at once. */
const LISTING_PIECE_BYTES = 262_144
const LISTING_PAGE_MAX_KEYS = 1_024

export interface Listing {
  prefix: string
  /** True lists only names, each truncated after the first separator that follows the prefix. */
  names: boolean
  separator: string
  /** The listing starts after this key or name. */
  after: string | undefined
  limit: number
  /** True encodes the bytes of keys that are not UTF-8 reversibly, so that such keys stay distinct. */
  lossless: boolean
  pretty: boolean
  /** The keys that the caller may see; undefined for all keys with the prefix. */
  scope: KeyScope | undefined
}

/** The whole listing as JSON, or null when it is longer than one piece and must be streamed. */
export function listing(store: Store, what: Listing): string | null {
  const first = render(store, what).next()
  if (first.done) return "[]"
  // Only the last piece is shorter than LISTING_PIECE_BYTES, so a short first piece is the whole listing.
  return first.value.length < LISTING_PIECE_BYTES ? first.value : null
}

/** Streams the listing. Throws `store_busy` (unavailable) when too many views of the store are open. */
export function listingResponse(store: Store, what: Listing, headers: Record<string, string>, share: string): Response {
  const { view, release } = shareView(store, share)
  const pieces = render(view, what)
  const encoder = new TextEncoder()
  let isCancelled = false
  const body = new ReadableStream<Uint8Array>(
    {
      async pull(stream) {
        await takeSliceOf(share)
        if (isCancelled) return
        try {
          const { done, value } = pieces.next()
          if (!done) return stream.enqueue(encoder.encode(value))
          if (what.pretty) stream.enqueue(encoder.encode("\n"))
        } catch (error) {
          release()
          return stream.error(error)
        }
        release()
        stream.close()
      },
      cancel() {
        isCancelled = true
        release()
      },
    },
    // The high-water mark of 0 makes the stream render a piece only when the client asks for it.
    new CountQueuingStrategy({ highWaterMark: 0 }),
  )
  return new Response(body, { headers })
}

/** Renders the JSON in pieces of about LISTING_PIECE_BYTES; yields nothing for an empty listing. */
function* render(reads: StoreReads, what: Listing): Generator<string, void> {
  const comma = what.pretty ? ",\n    " : ","
  let piece = what.pretty ? "[\n    " : "["
  let isFirst = true
  for (const item of what.names ? names(reads, what) : entries(reads, what)) {
    piece += isFirst ? item : comma + item
    isFirst = false
    if (piece.length >= LISTING_PIECE_BYTES) {
      yield piece
      piece = ""
    }
  }
  if (!isFirst) yield what.pretty ? `${piece}\n]` : `${piece}]`
}

function* names(
  reads: StoreReads,
  { prefix, separator, after, limit, lossless, scope }: Listing,
): Generator<string, void> {
  const keyText = lossless ? toLosslessText : toText
  let last = after === undefined ? undefined : kvKey(after)
  let left = limit
  for (let more = true; more && left > 0;) {
    const page = reads.keys(kvKey(prefix), separator, {
      after: last,
      limit: Math.min(left, LISTING_PAGE_MAX_KEYS),
      scope,
    })
    for (const name of page.names) yield JSON.stringify(keyText(shownKey(name)))
    last = page.names.at(-1)
    left -= page.names.length
    more = page.more && last !== undefined
  }
}

function* entries(
  reads: StoreReads,
  { prefix, after, limit, pretty, lossless, scope }: Listing,
): Generator<string, void> {
  let last = after === undefined ? undefined : kvKey(after)
  let left = limit
  // The first page is small; the next ones are sized by the average entry, because values vary from 0 to 512 KiB.
  let keys = 4
  for (let more = true; more && left > 0;) {
    const page = reads.range(kvKey(prefix), { after: last, limit: Math.min(left, keys), scope })
    let bytes = 0
    for (const entry of page.entries) {
      const json = renderEntry(shownKey(entry.key), entry, lossless ? toLosslessText : toText)
      bytes += json.length
      yield pretty ? indentJson(json, 1) : json
    }
    last = page.entries.at(-1)?.key
    left -= page.entries.length
    more = page.more && last !== undefined
    const average = bytes / Math.max(1, page.entries.length)
    keys = Math.max(
      1,
      Math.min(keys * 4, LISTING_PAGE_MAX_KEYS, Math.floor(LISTING_PIECE_BYTES / Math.max(1, average))),
    )
  }
}

/**
 * The newest read view of the store for each tenant. A tenant's listings that start at one revision share a view,
 * because the number of open views is limited.
 */
const views = new WeakMap<Store, Map<string, SharedView>>()

interface SharedView {
  view: View
  revision: number
  readers: number
}

function shareView(store: Store, share: string): { view: View; release: () => void } {
  const newest = views.getOrInsertComputed(store, () => new Map())
  if (newest.get(share)?.revision !== store.revision)
    newest.set(share, { view: store.view(share), revision: store.revision, readers: 0 })
  const acquired = newest.get(share)!
  acquired.readers++
  let released = false
  const release = () => {
    if (released) return
    released = true
    if (--acquired.readers > 0) return
    acquired.view.close()
    if (newest.get(share) === acquired) newest.delete(share)
  }
  return { view: acquired.view, release }
}
