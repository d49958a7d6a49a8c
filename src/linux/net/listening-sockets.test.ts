import { expect, test } from "bun:test"
import { type ListeningSocket, parseListeningSockets, readListeningSockets } from "./listening-sockets.ts"

const TCP = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:2134 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1 0 100 0 0 10 0
   1: 00000000:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 2 1 0 100 0 0 10 0
   2: 3301A8C0:8A2C 0101A8C0:01BB 01 00000000:00000000 00:00000000 00000000     0        0 3 1 0 100 0 0 10 0
`
const UDP6 = `   0: 00000000000000000000000000000000:0035 00000000000000000000000000000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 9 2 0
   1: 0000000000000000FFFF00003301A8C0:0036 00000000000000000000000000000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 9 2 0
   2: 000080FE00000000FF565AC6CE0D2AFE:0222 00000000000000000000000000000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 9 2 0
`

test("lists listening sockets without connections", () => {
  expect(parseListeningSockets("tcp", TCP)).toEqual([
    { protocol: "tcp", address: "127.0.0.1", port: 8500, inode: 1 },
    { protocol: "tcp", address: null, port: 22, inode: 2 },
  ])
  expect(parseListeningSockets("udp", UDP6)).toEqual([
    { protocol: "udp", address: null, port: 53, inode: 9 },
    { protocol: "udp", address: "192.168.1.51", port: 54, inode: 9 },
    { protocol: "udp", address: "fe80::c65a:56ff:fe2a:dce", port: 546, inode: 9 },
  ])
})

const portsOf = (sockets: ListeningSocket[]) =>
  sockets.map(({ protocol, address, port }) => ({ protocol, address, port }))

test("lists a socket of this process", () => {
  const server = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data() {} } })
  expect(portsOf(readListeningSockets("tcp"))).toContainEqual({
    protocol: "tcp",
    address: "127.0.0.1",
    port: server.port,
  })
  server.stop(true)
  expect(portsOf(readListeningSockets("tcp"))).not.toContainEqual({
    protocol: "tcp",
    address: "127.0.0.1",
    port: server.port,
  })
})
