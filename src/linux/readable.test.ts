import { expect, test } from "bun:test"
import { readdirSync } from "node:fs"
import { close } from "./libc.ts"
import { AF_UNIX, bind, MSG_DONTWAIT, recv, SOCK_DGRAM, sendto, socket } from "./sockets.ts"
import { whenReadable } from "./readable.ts"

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
  expect(await Promise.race([woken, Bun.sleep(30)])).toBeUndefined()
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
