/** Equivalent requests to ovl, by Consul's HTTP API, and to etcd, by gRPC or its JSON gateway. */
import type { TestHost } from "../../test/support/host.ts"
import { HttpConnection } from "../../test/support/http-connection.ts"
import { GrpcConnection } from "./grpc-connection.ts"
import { ETCD_PORT, OVL_PORT } from "./store.ts"

export const VALUE_BYTES = 128
const KEYS = 10_000
const READ_KEY = "one"
const READ_VALUE = "r".repeat(VALUE_BYTES)

/** One connection, on which `request` repeats one kind of request. It rejects unless the request has succeeded. */
export interface Requester {
  request(): Promise<unknown>
  close(): void
}

export type Connect = () => Promise<Requester>

type Entry = readonly [key: string, value: string]

/** The keys repeat; no value does. */
function newEntries(): () => Entry {
  let writes = 0
  return () => [`bench/${String(++writes % KEYS).padStart(6, "0")}`, String(writes).padEnd(VALUE_BYTES, "x")]
}

export function ovlPuts(machine: TestHost, next = newEntries()): Connect {
  return overHttp(machine, async (http) => {
    const [key, value] = next()
    const answer = await http.ask("PUT", `/v1/kv/${key}`, value)
    if (answer.trim() !== "true") throw new Error(`PUT ${key}: ${answer}`)
  })
}

export function etcdPuts(machine: TestHost, next = newEntries()): Connect {
  return overGrpc(machine, "Put", (grpc) => grpc.call(protobuf(next())))
}

export function etcdJsonPuts({ netns }: TestHost, next = newEntries()): Connect {
  return async () => {
    const http = new HttpConnection({ namespace: netns, port: ETCD_PORT })
    await http.ask("GET", "/version")
    const body = ([key, value]: Entry) => `{"key":"${btoa(key)}","value":"${btoa(value)}"}`
    return { request: () => http.ask("POST", "/v3/kv/put", body(next())), close: () => http.close() }
  }
}

/** Writes the key first. Reads are linearizable, as etcd's are by default. */
export async function ovlGets(machine: TestHost): Promise<Connect> {
  await once(ovlPuts(machine, () => [READ_KEY, READ_VALUE]))
  const base64 = btoa(READ_VALUE)
  return overHttp(machine, async (http) => requireValue(await http.ask("GET", `/v1/kv/${READ_KEY}?consistent`), base64))
}

/** Writes the key first. */
export async function etcdGets(machine: TestHost): Promise<Connect> {
  await once(etcdPuts(machine, () => [READ_KEY, READ_VALUE]))
  const range = protobuf([READ_KEY])
  return overGrpc(machine, "Range", async (grpc) => requireValue(await grpc.call(range), READ_VALUE))
}

function requireValue(answer: string | Buffer, value: string): void {
  if (!answer.includes(value)) throw new Error(`GET ${READ_KEY}: the value is not in the answer: ${answer}`)
}

async function once(connect: Connect): Promise<void> {
  const { request, close } = await connect()
  await request().finally(close)
}

function overHttp({ netns }: TestHost, request: (http: HttpConnection) => Promise<unknown>): Connect {
  return async () => {
    const http = new HttpConnection({ namespace: netns, port: OVL_PORT })
    // Connects, which is not part of the measured time.
    await http.ask("GET", "/v1/status/leader")
    return { request: () => request(http), close: () => http.close() }
  }
}

function overGrpc({ netns }: TestHost, method: string, request: (grpc: GrpcConnection) => Promise<unknown>): Connect {
  return async () => {
    const grpc = await GrpcConnection.open({ namespace: netns, port: ETCD_PORT }, `/etcdserverpb.KV/${method}`)
    return { request: () => request(grpc), close: () => grpc.close() }
  }
}

const LENGTH_DELIMITED = 2

/** A message whose fields 1, 2, ... are ASCII texts below 16 KiB: `key` and `value` of etcd's rpc.proto. */
function protobuf(texts: readonly string[]): Buffer {
  const fields = texts.map((text, at) => {
    const varint = text.length < 0x80 ? [text.length] : [(text.length & 0x7f) | 0x80, text.length >> 7]
    return String.fromCharCode(((at + 1) << 3) | LENGTH_DELIMITED, ...varint) + text
  })
  return Buffer.from(fields.join(""), "latin1")
}
