import { expect, test } from "bun:test"
import { existsSync, readdirSync } from "node:fs"
import { isErrno } from "../errno.ts"
import { close } from "../libc.ts"
import { AF_INET, socketAddress } from "../net/ip-sockets.ts"
import {
  AF_UNIX,
  bind,
  getsockname,
  MSG_DONTWAIT,
  recv,
  SO_RCVBUF,
  SOCK_DGRAM,
  SOL_SOCKET,
  sendto,
  setsockopt,
  socket,
} from "../net/sockets.ts"
import { readDatagrams, TURN_MAX_DATAGRAMS, whenReadable } from "./readable.ts"
import { staysPending } from "../../../test/support/wait.ts"

/** A socket with an abstract address, which sends to itself. */
function loopSocket() {
  const fd = socket(AF_UNIX, SOCK_DGRAM, 0)
  const address = Uint8Array.from([AF_UNIX, 0, 0, ...Buffer.from(crypto.randomUUID())])
  bind(fd, address)
  return { fd, send: () => sendto(fd, Buffer.from("abc"), address), [Symbol.dispose]: () => close(fd) }
}

test("wakes when one of the descriptors is readable, and leaves the data", async () => {
  using silent = loopSocket()
  using loop = loopSocket()
  const woken = new Promise((resolve) => whenReadable([silent.fd, loop.fd], () => resolve("woken")))
  await staysPending(woken, 30)
  loop.send()
  await woken
  expect(recv(loop.fd, new Uint8Array(8), MSG_DONTWAIT)).toBe(3)
})

test("a cancelled wait does not wake, and no wait leaves a descriptor", async () => {
  using loop = loopSocket()
  loop.send()
  const before = readdirSync("/proc/self/fd").length
  let wakes = 0
  for (let round = 0; round < 100; round++) {
    whenReadable([loop.fd], () => wakes++)()
    await new Promise<void>((resolve) => whenReadable([loop.fd], resolve))
  }
  expect(wakes).toBe(0)
  expect(readdirSync("/proc/self/fd").length).toBeLessThan(before + 10)
})

function udpSocket() {
  const fd = socket(AF_INET, SOCK_DGRAM, 0)
  setsockopt(fd, SOL_SOCKET, SO_RCVBUF, 1_048_576)
  bind(fd, socketAddress(Uint8Array.of(127, 0, 0, 1)))
  const address = getsockname(fd, 16)
  return { fd, address, send: (byte: number, to = address) => sendto(fd, Uint8Array.of(byte), to) }
}

/** Calls `holds` once in each turn of the event loop. */
async function turnsUntil(holds: () => boolean): Promise<void> {
  for (let turn = 0; !holds(); turn++) {
    if (turn === 1_000) throw new Error(`did not come true: ${holds}`)
    await new Promise((resolve) => setImmediate(resolve))
  }
}

test("the datagrams that wait are read in one turn, in order and up to a limit", async () => {
  const { fd, send } = udpSocket()
  const sent = Array.from({ length: TURN_MAX_DATAGRAMS + 10 }, (_, index) => index)
  for (const byte of sent) send(byte)
  const received: number[] = []
  const reader = readDatagrams(fd, { onDatagram: (bytes) => received.push(...bytes), onFailed: () => {} })
  const counts = new Set<number>()
  await turnsUntil(() => counts.add(received.length).has(sent.length))
  reader.close()
  expect(received).toEqual(sent)
  expect([...counts]).toEqual([0, TURN_MAX_DATAGRAMS, sent.length])
})

test("a reader that its handler closes delivers nothing more", async () => {
  const { fd, send } = udpSocket()
  for (const byte of [1, 2, 3]) send(byte)
  const received: number[] = []
  const onDatagram = (bytes: Uint8Array) => {
    if (received.push(...bytes) === 2) reader.close()
  }
  const reader = readDatagrams(fd, { onDatagram, onFailed: () => {} })
  await turnsUntil(() => !existsSync(`/proc/self/fd/${fd}`))
  expect(received).toEqual([1, 2])
})

test("an error between two datagrams is reported once, and closes the socket", async () => {
  const IPPROTO_IP = 0
  const IP_RECVERR = 11
  const { fd, send } = udpSocket()
  const gone = udpSocket()
  close(gone.fd)
  setsockopt(fd, IPPROTO_IP, IP_RECVERR, 1)
  for (const byte of [1, 2]) send(byte)
  const events: unknown[] = []
  readDatagrams(fd, {
    onDatagram: (bytes) => {
      events.push(...bytes)
      send(0, gone.address)
    },
    onFailed: (error) => events.push(isErrno(error, "ECONNREFUSED") ? "refused" : error),
  })
  await turnsUntil(() => !existsSync(`/proc/self/fd/${fd}`))
  expect(events).toEqual([1, "refused"])
})

test("a handler that throws ends the reader, and closes the socket", async () => {
  const { fd, send } = udpSocket()
  send(1)
  const failures: unknown[] = []
  const fault = new Error("a fault of the handler")
  const onDatagram = () => {
    throw fault
  }
  readDatagrams(fd, { onDatagram, onFailed: (error) => failures.push(error) })
  await turnsUntil(() => !existsSync(`/proc/self/fd/${fd}`))
  expect(failures).toEqual([fault])
})
