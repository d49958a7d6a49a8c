/** Reads records and snapshots from etcd, and verifies them. */
import { takeTurn } from "../../linux/slices.ts"
import type { EtcdContext } from "./context.ts"
import { damaged, rewound } from "./errors.ts"
import { decodeChunk, decodeRecord, type LogRecord, type RecordId, type Snapshot } from "./layout.ts"

/** Records of one read. After a page above PAGE_MAX_BYTES the next one is small again. */
const PAGE_MIN_RECORDS = 4
const PAGE_MAX_RECORDS = 64
const PAGE_MAX_BYTES = 524_288

/** The records behind `after`, up to number `last`. Throws `etcd_damaged` and `etcd_rewound`. */
export async function* readRecords({ gateway, keys }: EtcdContext, after: RecordId, last: number) {
  for (let before = after, size = PAGE_MIN_RECORDS; before.record < last; ) {
    const first = before.record + 1
    const count = Math.min(size, last - before.record)
    const { found } = await gateway.range([keys.record(first), keys.record(first + count)])
    const values = new Map(found.map(({ key, value }) => [key, value]))
    for (let number = first; number < first + count; number++) {
      const record: LogRecord | null = decodeRecord(values.get(keys.record(number)) ?? Buffer.alloc(0))
      if (record?.record !== number) throw damaged(keys.record(number))
      if (record.previous !== before.chain) throw rewound(before.record)
      before = record
      if (number > first) await takeTurn()
      yield record
    }
    const bytes = found.reduce((sum, { value }) => sum + value.length, 0)
    size = bytes > PAGE_MAX_BYTES ? PAGE_MIN_RECORDS : Math.min(2 * size, PAGE_MAX_RECORDS)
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
