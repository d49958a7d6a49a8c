/** `bun folders.ts PORT`: lists the ten folders repeatedly; prints the duration of each listing in ms. */
import { HttpConnection } from "../../../test/support/http-connection.ts"
import { timeEach } from "../../../test/support/statistics.ts"
import { FOLDERS } from "../filled-keys.ts"

const LISTINGS = 21
const NAMES = Array.from({ length: FOLDERS }, (_, n) => `folder${n}/`)

const connection = new HttpConnection({ namespace: null, port: Number(process.argv[2]) })
const taken = await timeEach(LISTINGS, async () => {
  const text = await connection.ask("GET", "/v1/kv/?keys&separator=/")
  if (!text.includes(JSON.stringify(NAMES))) throw new Error(`not the ten folders: ${text}`)
})
connection.close()
console.log(JSON.stringify(taken))
