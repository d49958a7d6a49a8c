/** Consistent reads per second on three servers, beside three members of etcd. */
import { HttpConnection } from "../../test/support/http-connection.ts"
import type { Benchmark, Context, Row } from "../benchmark.ts"
import { rateRows, VALUE_BYTES } from "../kv/wrk.ts"
import { type Leaders, SERVERS, withBoth } from "./cluster.ts"

const VALUE = "x".repeat(VALUE_BYTES)

function run(context: Context): Promise<Row[]> {
  return withBoth(context, async (leaders) => {
    await writeKey(leaders)
    const what = `consistent GETs of one key from the leader of ${SERVERS} servers`
    const machines = { ovl: leaders.ovl.machine, etcd: leaders.etcd.machine }
    return rateRows(context, { what, script: "get", ovl: "ovl-consistent", etcd: ["etcd-v3"], machines })
  })
}

/** Writes the key that get.lua reads to both stores, and reads it back. */
async function writeKey({ ovl, etcd }: Leaders): Promise<void> {
  const base64 = Buffer.from(VALUE).toString("base64")
  const key = btoa("one")
  const seen = [
    await sendAll(ovl, ["PUT", "/v1/kv/one", VALUE], ["GET", "/v1/kv/one?consistent", ""]),
    await sendAll(
      etcd,
      ["POST", "/v3/kv/put", JSON.stringify({ key, value: base64 })],
      ["POST", "/v3/kv/range", JSON.stringify({ key })],
    ),
  ]
  if (!seen.every((body) => body.includes(base64))) throw new Error(`the key is not there: ${seen.join(" ")}`)
}

/** Sends the requests in sequence; returns the last body. */
async function sendAll(server: Leaders["ovl"], ...requests: [string, string, string][]): Promise<string> {
  const connection = new HttpConnection(server.http)
  let last = ""
  for (const [method, target, body] of requests) last = (await connection.request({ method, target, body }, 5_000)).body
  connection.close()
  return last
}

export const replicatedGet: Benchmark = {
  name: "replicated-get",
  summary: "consistent GET/s on three servers, beside three members of etcd",
  run,
}
