/**
 * `bun dns-resolver.ts ADDRESS ANSWERS LOG`: a resolver for tests. ANSWERS is an RCODE, or a `Zone` as JSON. It answers every
 * name with 192.0.2.77 for RCODE 0, with the error for another RCODE, and not at all for -1. It logs each query as a line.
 */
import { appendFileSync } from "node:fs"
import { readable, typeNumber, wireName } from "../../src/dns/test-messages.ts"
import { withLengthPrefix, TcpMessageReader } from "../../src/dns/tcp-framing.ts"
import { familyOf, ipBytes } from "../../src/model/addresses/ip.ts"
import { DEAD_DOMAIN, SLOW_DOMAIN, type Zone } from "./dns.ts"
import { simulateLatency } from "./wait.ts"

const [address = "", given = "0", log = ""] = process.argv.slice(2)
const answers = JSON.parse(given) as number | Zone
const NXDOMAIN = 3
const CNAME = 5
const SLOW_MS = 350
const DEFAULT_RECORD = [0xc0, 0x0c, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 77]

function answer(query: Uint8Array, transport: string): Uint8Array | null {
  const [, questionText = ""] = readable(query).split("; ")
  const [name = "", type = ""] = questionText.replace("?", "").split(" ")
  appendFileSync(log, `${name} ${type} ${transport}\n`)
  if (typeof answers !== "number") {
    const known = name.toLowerCase()
    if (known.endsWith(`.${DEAD_DOMAIN}`)) return null
    return replyTo(query, known in answers ? 0 : NXDOMAIN, recordsOf(answers, known, type))
  }
  if (answers < 0) return null
  return replyTo(query, answers, answers === 0 && type === "A" ? [DEFAULT_RECORD] : [])
}

/** Follows the CNAMEs of a name. Every record has a TTL of 0. */
function recordsOf(zone: Zone, name: string, type: string): number[][] {
  const record = (kind: number, data: number[]) => [
    ...wireName(name),
    0,
    kind,
    0,
    1,
    0,
    0,
    0,
    0,
    0,
    data.length,
    ...data,
  ]
  const entry = zone[name] ?? []
  if (typeof entry === "string") return [record(CNAME, wireName(entry)), ...recordsOf(zone, entry, type)]
  if (type !== "A" && type !== "AAAA") return []
  const addresses = entry.filter((each) => familyOf(each) === (type === "A" ? 4 : 6))
  return addresses.map((each) => record(typeNumber(type), [...ipBytes(each)]))
}

function replyTo(query: Uint8Array, rcode: number, records: number[][]): Uint8Array {
  const reply = records.length > 0 ? withRecords(query, records) : new Uint8Array(query)
  reply[2] = 0x81
  reply[3] = 0x80 | rcode
  return reply
}

/** Copies only the question of the query. */
function withRecords(query: Uint8Array, records: number[][]): Uint8Array {
  let end = 12
  while (query[end] !== 0) end += query[end]! + 1
  const bytes = new Uint8Array([...query.subarray(0, end + 5), ...records.flat()])
  bytes[7] = records.length
  bytes[11] = 0
  return bytes
}

Bun.listen({
  hostname: address,
  port: 53,
  socket: {
    data: (socket, data) => {
      for (const each of new TcpMessageReader().take(data) ?? []) {
        const reply = answer(each, "tcp")
        if (reply) socket.write(withLengthPrefix(reply))
      }
    },
  },
})
void Bun.udpSocket({
  hostname: address,
  port: 53,
  socket: {
    data: (socket, data, port, from) => {
      const reply = answer(data, "udp")
      if (!reply) return
      if (readable(data).includes(`.${SLOW_DOMAIN} `))
        void simulateLatency(SLOW_MS).then(() => socket.send(reply, port, from))
      else socket.send(reply, port, from)
    },
  },
}).then(() => console.log("listening"))
