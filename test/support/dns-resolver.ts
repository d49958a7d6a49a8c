/**
 * `bun dns-resolver.ts ADDRESS RCODE LOG`: a resolver for tests. It answers every name with 192.0.2.77 for RCODE 0, with the
 * error for another RCODE, and not at all for -1. It logs each query as a line.
 */
import { appendFileSync } from "node:fs"
import { readable } from "../../src/dns/test-messages.ts"
import { withLengthPrefix, TcpMessageReader } from "../../src/dns/tcp-framing.ts"

const [address = "", rcode = "0", log = ""] = process.argv.slice(2)

function answer(query: Uint8Array, transport: string): Uint8Array | null {
  const [, questionText = ""] = readable(query).split("; ")
  appendFileSync(log, `${questionText.replace("?", "")} ${transport}\n`)
  if (Number(rcode) < 0) return null
  const reply = rcode === "0" && questionText.endsWith(" A?") ? withAddress(query) : new Uint8Array(query)
  reply[2] = 0x81
  reply[3] = 0x80 | Number(rcode)
  return reply
}

/** Copies only the question of the query. */
function withAddress(query: Uint8Array): Uint8Array {
  let end = 12
  while (query[end] !== 0) end += query[end]! + 1
  const record = [0xc0, 0x0c, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 77]
  const bytes = new Uint8Array([...query.subarray(0, end + 5), ...record])
  bytes[7] = 1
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
      if (reply) socket.send(reply, port, from)
    },
  },
}).then(() => console.log("listening"))
