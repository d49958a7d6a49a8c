/**
 * `fill` or `flush` the table of tracked connections of this network namespace. The limit can only be set for the whole
 * machine, but each namespace counts its own entries. They are marked as assured, or the kernel would evict them.
 * `hold` keeps the table full until its standard input closes, and then deletes only its own entries.
 */
import { readFileSync } from "node:fs"
import { close } from "../../src/linux/libc.ts"
import { FAMILY_IPV4, NetfilterSocket, SUBSYSTEM_CONNTRACK } from "../../src/netlink/nfnetlink.ts"
import { forceReceiveBuffer, MSG_DONTWAIT, recv, send } from "../../src/linux/net/sockets.ts"
import { NETLINK_NETFILTER, NLM_F_CREATE, NLM_F_REQUEST } from "../../src/netlink/constants.ts"
import { openNetlink } from "../../src/netlink/socket.ts"
import { bytes, encodeAttributes, nested, number } from "../../src/netlink/nf-attributes.ts"

const NEW = SUBSYSTEM_CONNTRACK << 8
const DELETE = (SUBSYSTEM_CONNTRACK << 8) | 2
/** IPS_SEEN_REPLY, IPS_ASSURED and IPS_CONFIRMED. */
const STATUS = 14
const TIMEOUT_S = 120
/** The connection mark of this program's entries. */
const MARK = 0x5
const REFILL_MS = 20
const SERVER = 0xc0000201
const FIRST_CLIENT = 0x0b000000
const ENTRIES_PER_SEND = 512

/** A request for one UDP connection (enum ctattr_type), and the places of its client's address. */
function template(): { request: Buffer; places: number[] } {
  const port = Buffer.from([0, 9])
  const udp = nested(2, [bytes(1, Buffer.from([17])), bytes(2, port), bytes(3, port)])
  const tuple = (type: number, from: number, to: number) =>
    nested(type, [nested(1, [number(1, from), number(2, to)]), udp])
  const request = encodeAttributes([
    Buffer.alloc(20),
    tuple(1, -1, SERVER),
    tuple(2, SERVER, -1),
    number(3, STATUS),
    number(7, TIMEOUT_S),
    number(8, MARK),
  ])
  request.writeUInt32LE(request.length, 0)
  request.writeUInt16LE(NEW, 4)
  request.writeUInt16LE(NLM_F_REQUEST | NLM_F_CREATE, 6)
  request[16] = FAMILY_IPV4
  const client = Buffer.alloc(4, 0xff)
  return { request, places: [request.indexOf(client), request.lastIndexOf(client)] }
}

let nextClient = FIRST_CLIENT

/** Adds entries until the kernel refuses one. */
function fill(): void {
  const fd = openNetlink(NETLINK_NETFILTER, undefined, (opened) => opened)
  forceReceiveBuffer(fd, 4_194_304)
  const { request, places } = template()
  const batch = Buffer.alloc(request.length * ENTRIES_PER_SEND, request)
  for (; recv(fd, Buffer.alloc(64), MSG_DONTWAIT) < 0; send(fd, batch, batch.length))
    for (let at = 0; at < batch.length; at += request.length, nextClient++)
      for (const place of places) batch.writeUInt32BE(nextClient, at + place)
  close(fd)
}

async function hold(): Promise<void> {
  const read = (name: string) => Number(readFileSync(`/proc/sys/net/netfilter/nf_conntrack_${name}`, "utf8"))
  fill()
  console.log("full")
  const refill = setInterval(() => read("count") < read("max") && fill(), REFILL_MS)
  await Bun.stdin.text()
  clearInterval(refill)
  NetfilterSocket.use("", (socket) => socket.request(DELETE, 0, [number(8, MARK)]))
}

if (process.argv[2] === "hold") await hold()
else NetfilterSocket.use("", (socket) => socket.request(DELETE, 0, []))
if (process.argv[2] === "fill") fill()
