/**
 * `bun watchers.ts PORT ROUNDS WATCHERS`: writes of one client, alternately without watchers and with many on other keys, each a
 * blocking query on a connection of its own. Prints all durations in ms, as pairs of with and without.
 */
import { raiseOpenFilesLimit } from "../../../src/linux/process/process.ts"
import { HttpConnection } from "../../../test/support/http-connection.ts"
import { timeEach } from "../../../test/support/statistics.ts"

const WRITES = 400
/** The server's backlog of connections is bounded. */
const OPENED_AT_ONCE = 100
const KEYS_PER_TRANSACTION = 100
const SETTLE_MS = 500
/** Longer than the wait of the blocking queries. */
const WAIT_MS = 900_000

const port = Number(process.argv[2])
const rounds = Number(process.argv[3])
const WATCHERS = Number(process.argv[4])
raiseOpenFilesLimit()
const writer = new HttpConnection({ namespace: null, port })

let writes = 0
const write = () => writer.ask("PUT", `/v1/kv/written/${writes++ % 100}`, String(writes).padEnd(128, "x"))

async function makeWatchedKeys(): Promise<void> {
  for (let first = 0; first < WATCHERS; first += KEYS_PER_TRANSACTION) {
    const sets = Array.from({ length: KEYS_PER_TRANSACTION }, (_, i) => ({
      KV: { Verb: "set", Key: `watched/${first + i}`, Value: "eA==" },
    }))
    await writer.ask("PUT", "/v1/txn", JSON.stringify(sets))
  }
}

class Watchers {
  readonly #connections: HttpConnection[] = []
  /** Numbers of the answered watchers; -1 for a failed connection. */
  readonly answered: number[] = []

  async open(): Promise<void> {
    // The last written key: its index is at least that of all others.
    await writer.ask("PUT", `/v1/kv/watched/${WATCHERS - 1}`, "last")
    const last = await writer.request({ method: "GET", target: `/v1/kv/watched/${WATCHERS - 1}`, body: "" }, WAIT_MS)
    const index = last.headers.get("x-consul-index")!
    while (this.#connections.length < WATCHERS) {
      const opened = Array.from({ length: OPENED_AT_ONCE }, () => new HttpConnection({ namespace: null, port }))
      // Only a response shows that a connection has left the backlog.
      await Promise.all(opened.map((connection) => connection.ask("GET", "/v1/kv/watched/0")))
      for (const connection of opened) this.#watch(connection, index)
    }
    await Bun.sleep(SETTLE_MS)
  }

  #watch(connection: HttpConnection, index: string): void {
    const number = this.#connections.push(connection) - 1
    const target = `/v1/kv/watched/${number}?index=${index}&wait=10m`
    void connection.request({ method: "GET", target, body: "" }, WAIT_MS).then(
      ({ status }) => this.answered.push(status === 200 ? number : -1),
      () => this.answered.push(-1),
    )
  }

  /** Proves that the watchers wait: a write to one of their keys wakes only that one. */
  async prove(): Promise<void> {
    const one = Math.floor(WATCHERS / 2)
    await writer.ask("PUT", `/v1/kv/watched/${one}`, "woken")
    await Bun.sleep(SETTLE_MS)
    if (this.answered.join() !== String(one)) throw new Error(`${this.answered.length} watchers were answered, not one`)
  }

  async close(): Promise<void> {
    for (const connection of this.#connections) connection.close()
    await Bun.sleep(SETTLE_MS)
  }
}

await makeWatchedKeys()
await timeEach(WRITES, write)
const pairs: [number, number][] = []
for (let round = 0; round < rounds; round++) {
  const without = await timeEach(WRITES, write)
  const watchers = new Watchers()
  await watchers.open()
  const withThem = await timeEach(WRITES, write)
  await watchers.prove()
  await watchers.close()
  pairs.push(...withThem.map((ms, at): [number, number] => [ms, without[at]!]))
}
writer.close()
console.log(JSON.stringify(pairs))
