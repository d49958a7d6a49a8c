/** Reads records and snapshots from etcd, and verifies them. */
import { takeTurn } from "../../linux/runtime/slices.ts"
import type { EtcdContext } from "./context.ts"
import { damaged, rewound } from "./errors.ts"
import { BYTES_PER_NUMBER, decodeChunk, decodeRecord, type RecordId, type Snapshot } from "./layout.ts"

/** The record numbers that one read covers: at most 512 KiB, plus the rest of a record that began before. */
const PAGE_NUMBERS = 524_288 / BYTES_PER_NUMBER

/** Yields the records that follow `after`, up to number `last`. Throws `etcd_damaged` and `etcd_rewound`. */
export async function* readRecords({ gateway, keys }: EtcdContext, after: RecordId, last: number) {
  for (let before = after; before.record < last;) {
    const first = before.record + 1
    const { found } = await gateway.range([keys.record(first), keys.record(Math.min(first + PAGE_NUMBERS, last + 1))])
    for (const { key, value } of found) {
      const record = decodeRecord(value)
      if (!record || key !== keys.record(record.record)) continue
      if (record.previous.record > before.record) throw damaged(keys.record(record.previous.record))
      if (record.previous.chain !== before.chain) throw rewound(before.record)
      if (before.record >= first) await takeTurn()
      before = record
      yield record
    }
    if (before.record < first) throw damaged(keys.record(first))
  }
}

/** The chunks of a snapshot's state. Throws `etcd_damaged`. */
export async function* readChunks({ gateway, keys }: EtcdContext, { id, chunks }: Snapshot) {
  for (let number = 0; number < chunks; number++) {
    const key = keys.chunk(id, number)
    const [found] = (await gateway.range(key)).found
    const chunk = found && decodeChunk(key, found.value)
    if (!chunk) throw damaged(key)
    yield chunk
  }
}
