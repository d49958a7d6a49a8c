/**
 * Queries a resolver of resolv.conf by UDP and TCP, in the namespace of this process, and prints the answers. The resolver is
 * this process too: it returns each message in reverse.
 *
 *   bun resolver-query.ts RESOLV_CONF
 */
import { HostResolvers } from "../../src/agent/dns/host-resolvers.ts"
import { TcpMessageReader, withLengthPrefix } from "../../src/dns/tcp-framing.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"

const PORT = 53
await Bun.udpSocket({
  hostname: "::",
  port: PORT,
  binaryType: "uint8array",
  socket: { data: (socket, message, port, address) => void socket.send(message.toReversed(), port, address) },
})
Bun.listen({
  hostname: "::",
  port: PORT,
  socket: {
    data: (socket, bytes) => {
      for (const message of new TcpMessageReader().take(bytes) ?? [])
        socket.write(withLengthPrefix(message.toReversed()))
    },
  },
})

const resolvers = new HostResolvers(systemClock, process.argv[2])
const [server = ""] = resolvers.servers()
for (const transport of ["udp", "tcp"] as const) {
  const answer = await new Promise<Uint8Array | null>((resolve) =>
    resolvers.query(server, Buffer.from(transport), transport, resolve),
  )
  process.stdout.write(`${server} ${answer && Buffer.from(answer).toString()}\n`)
}
process.exit(0)
