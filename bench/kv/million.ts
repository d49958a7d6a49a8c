/** A store with a million keys: memory of the daemon, and time to list the folders. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { mebibytesOf } from "../nodes.ts"
import { medianRow } from "../rows.ts"
import { FOLDERS, VALUE_BYTES } from "./filled-keys.ts"
import { OVL_PORT, runProgram, withStore } from "./store.ts"

const KEYS = 1_000_000
const SETTLE_MS = 2_000

function run(context: Context): Promise<Row[]> {
  return withStore(context, { etcd: false }, async (measured) => {
    const fillMs = await runProgram<number>(measured, "fill", OVL_PORT, KEYS)
    await Bun.sleep(SETTLE_MS)
    const pid = measured.node.daemon!.pid!
    const filled = mebibytesOf(pid, "RssAnon")
    const listings = await runProgram<number[]>(measured, "folders", OVL_PORT)
    context.say(`bench:   filled in ${(fillMs / 1000).toFixed(1)} s`)
    const keys = `${grouped(KEYS)} keys of ${VALUE_BYTES} bytes`
    const anonymous = Math.max(filled, mebibytesOf(pid, "RssAnon"))
    return [
      medianRow(`\`?keys&separator=/\` over ${keys} in ${FOLDERS} folders`, "ms", listings),
      {
        what: "the daemon's heap and stacks, 2 s after these keys were written or after the listings, the larger",
        unit: "MiB",
        ovl: anonymous,
      },
      { what: "its resident pages of files, LMDB's included", unit: "MiB", ovl: mebibytesOf(pid, "RssFile") },
    ]
  })
}

export const kvMillion: Benchmark = {
  name: "kv-million",
  summary: "a million keys: their folders listed, and the memory kept",
  run,
}
