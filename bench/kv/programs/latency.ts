/**
 * `bun latency.ts PORT DIRECTORY VALUE_BYTES`: sequential PUTs of one client, alternating with durable LMDB commits of the
 * same values in this process, on the same disk. Prints all durations in ms, as pairs of PUT and commit.
 */
import { open } from "lmdb"
import { HttpConnection } from "../../../test/support/http-connection.ts"
import { timeEach } from "../../../test/support/statistics.ts"

const BLOCKS = 20
const BLOCK = 100
const WARM_UP_BLOCKS = 2
const KEYS = 1_000

const [port = "", directory = "", valueBytes = ""] = process.argv.slice(2)
const connection = new HttpConnection({ namespace: null, port: Number(port) })
const database = open<Uint8Array, string>({
  path: directory,
  overlappingSync: false,
  eventTurnBatching: false,
  encoding: "binary",
})

let writes = 0
const nextKey = () => `bench/${writes++ % KEYS}`
const nextValue = () => String(writes).padEnd(Number(valueBytes), "x")
const put = () => connection.ask("PUT", `/v1/kv/${nextKey()}`, nextValue())
const commit = () => database.transactionSync(() => void database.put(nextKey(), Buffer.from(nextValue())))

const puts: number[] = []
const commits: number[] = []
for (let block = 0; block < WARM_UP_BLOCKS + BLOCKS; block++) {
  const ovl = await timeEach(BLOCK, put)
  const lmdb = await timeEach(BLOCK, commit)
  if (block < WARM_UP_BLOCKS) continue
  puts.push(...ovl)
  commits.push(...lmdb)
}
connection.close()
await database.close()
console.log(JSON.stringify(puts.map((ms, at) => [ms, commits[at]])))
