import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { ManualClock } from "../../base/manual-clock.ts"
import { close } from "../../linux/libc.ts"
import { AF_UNIX, bind, MSG_DONTWAIT, recv, SOCK_CLOEXEC, SOCK_DGRAM, socket } from "../../linux/net/sockets.ts"
import { serviceManager } from "./sd-notify.ts"

const PID = 4_711
let dir: string
let fd: number
let path: string

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-notify-"))
  path = join(dir, "notify")
  fd = listen(`${path}\0`)
})
afterEach(() => {
  close(fd)
  rmSync(dir, { recursive: true })
})

/** Binds a Unix datagram socket that stands for systemd's NOTIFY_SOCKET, and returns its descriptor. */
function listen(name: string): number {
  const opened = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0)
  const bytes = new TextEncoder().encode(name)
  const address = new Uint8Array(2 + bytes.length)
  new DataView(address.buffer).setUint16(0, AF_UNIX, true)
  address.set(bytes, 2)
  bind(opened, address)
  return opened
}

/** Returns the notifications that are waiting on the socket, without blocking. */
function received(from = fd): string[] {
  const buffer = new Uint8Array(4_096)
  const found: string[] = []
  for (let n = recv(from, buffer, MSG_DONTWAIT); n > 0; n = recv(from, buffer, MSG_DONTWAIT))
    found.push(new TextDecoder().decode(buffer.subarray(0, n)))
  return found
}

test("sends ready with a status line, and stopping", () => {
  const manager = serviceManager({ NOTIFY_SOCKET: path }, PID)
  manager.ready("server swarm-01\nMAINPID=1")
  manager.stopping()
  expect(received()).toEqual([
    "READY=1\nSTATUS=server swarm-01 MAINPID=1\n",
    "STOPPING=1\nSTATUS=stopping; existing traffic continues\n",
  ])
})

test("child processes do not inherit the variables", () => {
  const env: Record<string, string> = { NOTIFY_SOCKET: path, WATCHDOG_USEC: "1", WATCHDOG_PID: "1", PATH: "/bin" }
  serviceManager(env, PID)
  expect(env).toEqual({ PATH: "/bin" })
})

test("a name that begins with @ is an abstract socket", () => {
  const name = `ovl-notify-${process.pid}`
  const abstract = listen(`\0${name}`)
  try {
    serviceManager({ NOTIFY_SOCKET: `@${name}` }, PID).ready("up")
    expect(received(abstract)).toEqual(["READY=1\nSTATUS=up\n"])
  } finally {
    close(abstract)
  }
})

test("sends watchdog notifications at half of the interval, until stopped", () => {
  const clock = new ManualClock()
  const stop = serviceManager({ NOTIFY_SOCKET: path, WATCHDOG_USEC: "3000000", WATCHDOG_PID: `${PID}` }, PID).watch(
    clock,
  )
  clock.advance(4_500)
  expect(received()).toEqual(Array.from({ length: 4 }, () => "WATCHDOG=1\n"))
  stop()
  clock.advance(10_000)
  expect([received(), clock.timers]).toEqual([[], 0])
})

test("a manager that does not read blocks nothing", () => {
  const clock = new ManualClock()
  const manager = serviceManager({ NOTIFY_SOCKET: path, WATCHDOG_USEC: "2000" }, PID)
  manager.watch(clock)
  clock.advance(2_000)
  manager.stopping()
  expect(received().length).toBeLessThan(1_000)
})

test.each([
  [{}],
  [{ WATCHDOG_USEC: "0" }],
  [{ WATCHDOG_USEC: "soon" }],
  [{ WATCHDOG_USEC: "3000000", WATCHDOG_PID: "1" }],
])("sends no watchdog notification unless the manager expects one: %j", (env: Record<string, string>) => {
  const clock = new ManualClock()
  serviceManager({ NOTIFY_SOCKET: path, ...env }, PID).watch(clock)()
  expect([received(), clock.timers]).toEqual([[], 0])
})

test("does nothing without a manager, or after it has gone", () => {
  const clock = new ManualClock()
  for (const env of [{}, { NOTIFY_SOCKET: "" }, { NOTIFY_SOCKET: join(dir, "gone") }]) {
    const manager = serviceManager(env, PID)
    manager.ready("up")
    manager.watch(clock)()
    manager.stopping()
  }
  expect(received()).toEqual([])
})
