import { expect, test } from "bun:test"
import { readdirSync } from "node:fs"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Shortage } from "../../kernel/kernel.ts"
import type { HttpProbe } from "../../model/registry/records.ts"
import { LocalDrops } from "../observations/local-drops.ts"
import { probe, withoutLocalDrops } from "./probes.ts"
import { probeRegistered } from "./registered-probes.ts"

const address = "127.0.0.1"
const never = () => new AbortController().signal

/** Starts a TCP server on a free port, which calls `answer` with each request. */
function server(answer: (socket: Bun.Socket, request: string) => unknown) {
  const socket = { data: (client: Bun.Socket, bytes: Buffer) => void answer(client, bytes.toString()), error() {} }
  const listener = Bun.listen({ hostname: address, port: 0, socket })
  return { port: listener.port, [Symbol.dispose]: () => listener.stop(true) }
}

test("a TCP probe passes if the connection opens", async () => {
  const { port, ...listening } = server(() => {})
  const what = `tcp ${address}:${port}`
  expect(await probe({ address, port }, never())).toEqual({ isPassing: true, output: `${what}: connected` })
  listening[Symbol.dispose]()
  expect(await probe({ address, port }, never())).toEqual({ isPassing: false, output: `${what}: connection refused` })
})

test.each([
  ["HTTP/1.1 200 OK\r\n\r\nsecret", true, "200 OK"],
  ["HTTP/1.0 204\n\n", true, "204"],
  ["HTTP/1.1 302 Found\r\nLocation: /other\r\n\r\n", true, "302 Found"],
  ["HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", true, "200 OK"],
  ["HTTP/1.1 404 Not Found\r\n\r\n", false, "404 Not Found"],
  [`HTTP/1.1 503 \x1b[2J${"x".repeat(300)}\r\n\r\n`, false, `503 ?[2J${"x".repeat(59)}`],
  ["SSH-2.0-OpenSSH\r\n", false, "no HTTP response"],
  ["", false, "no HTTP response"],
])("the response %j", async (response, isPassing, output) => {
  const requests: string[] = []
  using listening = server((socket, request) => requests.push(request) && socket.end(response))
  const host = `${address}:${listening.port}`
  const result = await probe({ address, port: listening.port, path: "/up?a=1" }, never())
  expect(result).toEqual({ isPassing, output: `http ${host}: ${output}` })
  expect(requests).toEqual([`GET /up?a=1 HTTP/1.1\r\nHost: ${host}\r\nAccept: */*\r\nConnection: close\r\n\r\n`])
})

test.each([
  ["a first line", "x".repeat(20_000), false],
  ["interim responses", "HTTP/1.1 100 Continue\r\n\r\n".repeat(1_000), false],
  ["a body", "HTTP/1.1 200 OK\r\n\r\n", true],
])("%s without an end does not hold the probe", async (_, start, isPassing) => {
  using listening = server((socket) => socket.write(start))
  expect(await probe({ address, port: listening.port, path: "/" }, never())).toMatchObject({ isPassing })
})

test("a silent server fails at the abort, and one that has answered by then passes", async () => {
  for (const response of ["", "HTTP/1.1 200 OK\r\n\r\n"]) {
    const timeout = new AbortController()
    using listening = server((socket) => {
      socket.write(response)
      timeout.abort()
    })
    const result = await probe({ address, port: listening.port, path: "/" }, timeout.signal)
    expect(result!.output).toEndWith(response ? ": 200 OK" : ": connection timed out")
  }
})

test("a missing namespace fails, and probes leave no descriptor open", async () => {
  using listening = server((socket) => socket.end("HTTP/1.1 200 OK\r\n\r\n"))
  const target = { address, port: listening.port, path: "/" }
  expect((await probe({ ...target, namespace: "/missing" }, never()))!.output).toEndWith("in /missing: ENOENT")
  const before = readdirSync("/proc/self/fd").length
  for (let count = 0; count < 50; count++) await probe(target, never())
  expect(readdirSync("/proc/self/fd").length).toBeLessThan(before + 10)
})

test("local drops do not excuse a registered server that accepts the connection and hangs", async () => {
  const timeout = new AbortController()
  using listening = server(() => timeout.abort())
  const target = { url: `http://${address}:${listening.port}`, method: "GET", headers: {}, body: "" } as HttpProbe
  expect(await probeRegistered(target, timeout.signal, { watch: () => () => true })).toMatchObject({ isPassing: false })
})

test("a lasting shortage excuses only the connections during which the kernel refuses neighbours", async () => {
  const clock = new ManualClock()
  const table: Shortage = { code: "neighbours_full", text: "", hint: "", refusals: 1 }
  const shortages = (): Shortage[] => [{ code: "memory_low", text: "", hint: "" }, { ...table }]
  const drops = new LocalDrops({ clock, kernel: { diagnostics: { shortages, sysctl: () => null } } })
  const isExcused = async (refusals: number) => {
    const unanswered = withoutLocalDrops(async () => {
      table.refusals = refusals
      clock.advance(500)
      return { isPassing: false, output: "", awaited: "connection" }
    }, drops)
    return (await unanswered({ address: "", port: 80 }, AbortSignal.abort())) === null
  }
  expect([await isExcused(2), await isExcused(2), await isExcused(3)]).toEqual([true, false, true])
})
