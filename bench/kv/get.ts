/** Reads of one key per second on one server, beside etcd. */
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { ETCD_PORT, type Measured, OVL_PORT, withStore } from "./store.ts"
import { rateRows, VALUE_BYTES } from "./wrk.ts"

const VALUE = "x".repeat(VALUE_BYTES)

function run(context: Context): Promise<Row[]> {
  return withStore(context, { etcd: true }, async (measured) => {
    writeKey(measured)
    const machines = { ovl: measured.node.machine, etcd: measured.node.machine }
    return rateRows(context, {
      what: "GETs of one key on one server",
      script: "get",
      ovl: "ovl",
      etcd: ["etcd-v3"],
      machines,
    })
  })
}

/** Writes the key that get.lua reads to both stores, and reads it back. */
function writeKey({ node: { machine } }: Measured): void {
  const base64 = Buffer.from(VALUE).toString("base64")
  const [ovl, etcd] = [`http://127.0.0.1:${OVL_PORT}/v1/kv/one`, `http://127.0.0.1:${ETCD_PORT}/v3/kv`]
  const curl = (...args: string[]) => machine.run(["curl", "-sf", ...args])
  curl("-X", "PUT", "-d", VALUE, ovl)
  curl("-d", JSON.stringify({ key: btoa("one"), value: base64 }), `${etcd}/put`)
  const answers = [curl(ovl), curl("-d", JSON.stringify({ key: btoa("one") }), `${etcd}/range`)]
  if (!answers.every((answer) => answer.includes(base64))) throw new Error(`the key is not there: ${answers.join(" ")}`)
}

export const kvGet: Benchmark = { name: "kv-get", summary: "GET/s of one key, beside etcd's v3 JSON API", run }
