import { afterAll, expect, test } from "bun:test"
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { createServer, type Socket } from "node:net"
import { selfSigned } from "./api-certificate.ts"
import type { HttpProbe } from "../../src/model/registry/records.ts"
import { probe } from "../../src/agent/checks/probes.ts"
import { probeRegistered } from "../../src/agent/checks/registered-probes.ts"

const seen: { method: string; path: string; headers: Record<string, string>; body: string }[] = []

async function answer(request: Request): Promise<Response> {
  const { pathname, search, searchParams } = new URL(request.url)
  const { method, headers } = request
  seen.push({ method, path: pathname + search, headers: headers.toJSON(), body: await request.text() })
  const status = Number(searchParams.get("status") ?? 200)
  const to = pathname === "/loop" ? "/loop?status=302" : searchParams.get("to")
  return new Response("fine", { status, headers: to ? { Location: to } : {} })
}

const hostname = "127.0.0.1"
const [web, other] = [0, 1].map(() => Bun.serve({ hostname, port: 0, fetch: answer })) as Bun.Server<never>[]
const tls = await selfSigned()
const secure = Bun.serve({ hostname, port: 0, fetch: answer, tls })
afterAll(() => Promise.all([web, other, secure].map((server) => server!.stop(true))))

const DEFAULTS = { method: "GET", headers: {}, body: "", skipVerify: false, serverName: "", followsRedirects: true }

async function http(url: string, settings: Partial<HttpProbe> = {}, signal = new AbortController().signal) {
  seen.length = 0
  const target = { url: url.startsWith("/") ? `${web!.url.origin}${url}` : url, ...DEFAULTS, ...settings }
  const { isPassing, isWarning, output } = (await probeRegistered(target, signal))!
  return `${isPassing ? "passing" : isWarning ? "warning" : "critical"} ${output.replace(/^HTTP \S+ \S+: /, "")}`
}

/** Probes a server that answers by hand. */
async function raw(onRequest: (socket: Socket, abort: () => void) => void): Promise<string> {
  const timeout = new AbortController()
  const server = createServer((socket) => {
    socket.on("error", () => {}).once("data", () => onRequest(socket, () => timeout.abort()))
  })
  await new Promise<void>((resolve) => server.listen(0, hostname, resolve))
  const { port } = server.address() as { port: number }
  // Closing waits until the probe has closed its connection.
  return http(`http://${hostname}:${port}/`, {}, timeout.signal).finally(
    () => new Promise((done) => server.close(done)),
  )
}

test("2xx passes, 429 warns, and any other status is critical", async () => {
  expect(await http("/")).toBe("passing 200 OK Output: fine")
  expect(await http("/", { method: "HEAD" })).toBe("passing 200 OK Output: ")
  expect(await http("/?status=429")).toStartWith("warning 429")
  for (const status of [302, 404, 500]) expect(await http(`/?status=${status}`)).toStartWith(`critical ${status}`)
})

test("the request is sent as given, and the output has no password", async () => {
  const body = "é".repeat(30_000)
  const url = `http://me:s%40cret@${hostname}:${web!.port}/a?b=c`
  const target = { ...DEFAULTS, url, method: "POST", body, headers: { host: ["web"], "X-A": ["1", "2"] } }
  seen.length = 0
  const { output } = (await probeRegistered(target, new AbortController().signal))!
  expect(output).toBe(`HTTP POST ${url.replace("s%40cret", "xxxxx")}: 200 OK Output: fine`)
  const headers = {
    host: "web",
    "x-a": "1, 2",
    authorization: `Basic ${btoa("me:s@cret")}`,
    "content-length": "60000",
    "user-agent": "Consul Health Check",
    accept: "text/plain, text/*, */*",
    connection: "close",
  }
  expect(seen).toEqual([{ method: "POST", path: "/a?b=c", headers, body }])
})

test("up to five redirects are followed, on the same host and port", async () => {
  const post = { method: "POST", body: "x" }
  expect(await http("/?status=303&to=/b", post)).toStartWith("passing")
  expect(seen[1]).toMatchObject({ method: "GET", path: "/b", body: "" })
  await http("/?status=307&to=/b", post)
  expect(seen[1]).toMatchObject(post)
  expect(await http("/?status=302&to=/b", { followsRedirects: false })).toStartWith("critical 302")
  expect([await http("/loop?status=302"), seen.length]).toEqual(["critical stopped after 5 redirects", 6])
  for (const to of [other!.url.href, `http://localhost:${web!.port}/`])
    expect([await http(`/?status=302&to=${to}`), seen.length]).toEqual([expect.stringContaining("not followed"), 1])
})

test("nothing is sent to a server whose certificate is unknown, unless that is asked for", async () => {
  expect([await http(secure.url.href), seen.length]).toEqual([expect.stringMatching(/^critical .*certificate/), 0])
  expect(await http(secure.url.href, { skipVerify: true })).toBe("passing 200 OK Output: fine")
  expect(await http(`https://${hostname}:${web!.port}/`, { skipVerify: true })).toStartWith("critical")
})

test("the host's authorities count, the certificate must have the name, and a proxy is not used", async () => {
  const dir = mkdtempSync(join(tmpdir(), "ovl-probes-"))
  writeFileSync(join(dir, "ca.pem"), tls.cert)
  const targets = [{}, { serverName: "other.example" }, { url: `https://localhost:${secure.port}/` }]
  const script = `
    import { probeRegistered } from ${JSON.stringify(join(import.meta.dir, "../../src/agent/checks/registered-probes.ts"))}
    for (const target of ${JSON.stringify(targets.map((each) => ({ ...DEFAULTS, url: secure.url.href, ...each })))})
      console.log((await probeRegistered(target, new AbortController().signal)).output)`
  const env = { SSL_CERT_FILE: join(dir, "ca.pem"), HTTPS_PROXY: other!.url.href, https_proxy: other!.url.href }
  seen.length = 0
  const output = await new Response(Bun.spawn([process.execPath, "-e", script], { env }).stdout).text()
  rmSync(dir, { recursive: true })
  const wrongName = expect.stringContaining("does not match")
  expect(output.trim().split("\n")).toEqual([expect.stringContaining("200 OK"), wrongName, wrongName])
  expect(seen).toHaveLength(1)
})

test("a response is read only as far as needed, whatever its framing", async () => {
  const sends = (text: string) => raw((socket) => socket.write(text))
  const chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
  expect(await sends(`HTTP/1.1 103 Hints\r\n\r\n${chunked}2\r\nab\r\n1;x\r\nc\r\n0\r\n\r\n`)).toEndWith("Output: abc")
  expect(await sends(`${chunked}ffffff\r\n${"x".repeat(200_000)}`)).toMatch(/^passing 200 OK Output: x{4096,8192}$/)
  expect(await raw((socket) => socket.end("HTTP/1.0 200 OK\n\nold"))).toBe("passing 200 OK Output: old")
  for (const text of ["SSH-2.0\r\n", `HTTP/1.1 200 OK\r\n${"A: b\r\n".repeat(20_000)}`])
    expect(await sends(text)).toBe("critical no HTTP response")
  expect(await raw((socket) => socket.end())).toBe("critical no HTTP response")
  expect(await raw((_socket, abort) => abort())).toBe("critical timed out")
})

test("a TCP probe passes if the connection opens, and leaves no descriptor", async () => {
  const tcp = async (target: string) => (await probeRegistered(target, new AbortController().signal))!
  const listener = Bun.listen({ hostname, port: 0, socket: { data() {} } })
  const { port } = listener
  for (const host of [hostname, "0.0.0.0", "localhost"])
    expect(await tcp(`${host}:${port}`)).toEqual({ isPassing: true, output: `TCP connect ${host}:${port}: Success` })
  listener.stop(true)
  const before = readdirSync("/proc/self/fd").length
  for (let n = 0; n < 20; n++) expect((await tcp(`${hostname}:${port}`)).output).toMatch(/refused/i)
  expect(readdirSync("/proc/self/fd").length).toBeLessThanOrEqual(before)
})

test("a member's check by HTTPS accepts any certificate, and sends the host that is given", async () => {
  const check = (port: number | undefined, path: string) =>
    probe({ address: hostname, port: port!, path, isTls: true, host: "shop.example" }, AbortSignal.timeout(60_000))
  seen.length = 0
  expect(await check(secure.port, "/up")).toEqual({ isPassing: true, output: `https ${secure.url.host}: 200 OK` })
  expect(seen).toMatchObject([{ path: "/up", headers: { host: "shop.example" } }])
  expect(await check(secure.port, "/?status=503")).toMatchObject({
    isPassing: false,
    output: expect.stringContaining(": 503"),
  })
  expect((await check(web!.port, "/"))?.isPassing).toBe(false)
})
