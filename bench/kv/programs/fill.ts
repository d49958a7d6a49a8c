/**
 * `bun fill.ts PORT KEYS`: writes keys with values of 100 bytes into ten folders, in transactions over a few parallel
 * connections. Prints the duration in ms.
 */
import { HttpConnection } from "../../../test/support/http-connection.ts"
import { FOLDERS, VALUE_BYTES } from "../filled-keys.ts"

const KEYS_PER_TRANSACTION = 125
const CONNECTIONS = 8

const port = Number(process.argv[2])
const keys = Number(process.argv[3])
const start = performance.now()
let next = 0

function set(number: number): object {
  const value = Buffer.from(String(number).padEnd(VALUE_BYTES, "x")).toString("base64")
  return { KV: { Verb: "set", Key: `folder${number % FOLDERS}/${String(number).padStart(7, "0")}`, Value: value } }
}

async function fill(): Promise<void> {
  const connection = new HttpConnection({ namespace: null, port })
  while (next < keys) {
    const sets = Array.from({ length: KEYS_PER_TRANSACTION }, () => set(next++))
    await connection.ask("PUT", "/v1/txn", JSON.stringify(sets))
  }
  connection.close()
}

await Promise.all(Array.from({ length: CONNECTIONS }, fill))
console.log(JSON.stringify(performance.now() - start))
