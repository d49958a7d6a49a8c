/**
 * The TCP and HTTP probes of checks that are registered through Consul's API. They use plain sockets of the host, so no
 * proxy, cookie or credential takes part, and each connection goes to the very address that was allowed.
 */
import { lookup } from "node:dns/promises"
import type { Duplex } from "node:stream"
import { connect as connectTls, createSecureContext, getCACertificates, type SecureContext } from "node:tls"
import { messageOf } from "../../base/errors.ts"
import { errnoText, isErrno, isShortage, LinuxError } from "../../linux/errno.ts"
import { takeTurn } from "../../linux/runtime/slices.ts"
import { TcpClient } from "../../linux/net/tcp-client.ts"
import { ipBytes, parseIp } from "../../model/addresses/ip.ts"
import { type HttpProbe, OUTPUT_MAX_BYTES, type ProbeSettings } from "../../model/registry/records.ts"
import { hostOfUrl, whyNotProbed } from "../../model/registry/targets.ts"
import { parseAddress } from "../../transport/address.ts"
import type { LocalDrops } from "../observations/local-drops.ts"
import type { ProbeResult } from "./checker.ts"
import { type HttpResponse, parseResponse } from "./http-response.ts"
import { streamOf, untilAborted } from "./tcp-stream.ts"

const REDIRECTS_MAX = 5
const REDIRECTS = [301, 302, 303, 307, 308]
/** The request headers that Consul's HTTP checks send by default. */
const DEFAULT_HEADERS = { "User-Agent": "Consul Health Check", Accept: "text/plain, text/*, */*" }

/** Runs one TCP or HTTP probe. Resolves to null if this host lacks the resources for a probe. */
export async function probeRegistered(
  target: ProbeSettings["target"],
  signal: AbortSignal,
  drops?: Pick<LocalDrops, "watch">,
): Promise<ProbeResult | null> {
  const what = typeof target === "string" ? `TCP connect ${target}` : `HTTP ${target.method} ${shown(target.url)}`
  const mayBeDropped = drops?.watch()
  try {
    if (typeof target === "string") {
      const { host, port } = parseAddress(target)
      const client = await connect(host, port, signal)
      client.close()
      return { isPassing: true, output: `${what}: Success` }
    }
    const { status, reason, body } = await followRedirects(target, signal)
    const output = `${what}: ${status} ${reason} Output: ${body}`
    return { isPassing: status >= 200 && status < 300, isWarning: status === 429, output }
  } catch (error) {
    if (isShortage(error) || (error instanceof Unanswered && mayBeDropped?.())) return null
    return { isPassing: false, output: `${what}: ${textOf(error)}` }
  }
}

const textOf = (error: unknown) => (error instanceof LinuxError ? errnoText(error.errno) : messageOf(error))

/** A name lookup or a TCP handshake that got no answer. */
class Unanswered extends Error {}

function connect(host: string, port: number, signal: AbortSignal): Promise<TcpClient> {
  return connectToAny(host, port, signal).catch((cause) => {
    throw signal.aborted || isErrno(cause, "ETIMEOUT", "EAI_AGAIN") ? new Unanswered(textOf(cause), { cause }) : cause
  })
}

/** Returns the URL with its password masked. */
function shown(text: string): string {
  const url = new URL(text)
  if (url.password === "") return text
  url.password = "xxxxx"
  return url.href
}

/** Tries the addresses of a name in turn. Linux connects 0.0.0.0 and :: to the host itself. */
async function connectToAny(host: string, port: number, signal: AbortSignal): Promise<TcpClient> {
  const addresses = parseIp(host) ? [{ address: host }] : await untilAborted(lookup(host, { all: true }), signal)
  const refusal = addresses.map(({ address }) => whyNotProbed(address)).find((why) => why !== null)
  let failure: unknown = new Error(refusal ?? `${host} has no address`)
  for (const { address } of addresses.filter(({ address }) => whyNotProbed(address) === null)) {
    let client: TcpClient | undefined
    try {
      client = new TcpClient(ipBytes(address), port)
      await client.connect(signal)
      return client
    } catch (error) {
      client?.close()
      failure = error
    }
  }
  throw failure
}

const portOf = (url: URL): number => Number(url.port || (url.protocol === "https:" ? 443 : 80))

async function followRedirects(probe: HttpProbe, signal: AbortSignal): Promise<HttpResponse> {
  let url = new URL(probe.url)
  for (let count = 0; ; count++) {
    const response = await exchange(url, probe, signal)
    const { status, location } = response
    if (!probe.followsRedirects || !REDIRECTS.includes(status) || location === undefined) return response
    if (count === REDIRECTS_MAX) throw new Error(`stopped after ${REDIRECTS_MAX} redirects`)
    const next = URL.parse(location, url.href)
    if (!next || !/^https?:$/.test(next.protocol) || next.hostname !== url.hostname || portOf(next) !== portOf(url))
      throw new Error(`redirect to another host or port is not followed: ${next ? next.origin : "invalid URL"}`)
    if (status < 307 && probe.method !== "HEAD") probe = { ...probe, method: "GET", body: "" }
    url = Object.assign(next, { username: url.username, password: url.password })
  }
}

async function exchange(url: URL, probe: HttpProbe, signal: AbortSignal): Promise<HttpResponse> {
  const isTls = url.protocol === "https:"
  if (isTls && !probe.skipVerify) trusted ??= readAuthorities()
  const secureContext = isTls ? await trusted : undefined
  const client = await connect(hostOfUrl(url), portOf(url), signal)
  const plain = streamOf(client, signal)
  const stream = isTls ? withTls(plain, hostOfUrl(url), probe, secureContext) : plain
  const { promise, resolve, reject } = Promise.withResolvers<HttpResponse>()
  let received = Buffer.alloc(0)
  const parse = (isEnded: boolean) => {
    const response = parseResponse(received, { isEnded, isHead: probe.method === "HEAD", bodyMax: OUTPUT_MAX_BYTES })
    if (typeof response === "string") reject(new Error(response))
    else if (response) resolve(response)
  }
  stream.on("data", (chunk: Buffer) => {
    received = Buffer.concat([received, chunk])
    parse(false)
  })
  stream.on("end", () => parse(true))
  for (const each of [plain, stream]) each.on("error", reject)
  // Over TLS, the request is sent only after the certificate has been verified.
  if (stream === plain) stream.write(requestOf(url, probe))
  else stream.once("secureConnect", () => stream.write(requestOf(url, probe)))
  return untilAborted(promise, signal).finally(() => {
    stream.destroy()
    plain.destroy()
  })
}

let trusted: Promise<SecureContext> | undefined

/**
 * Loads the certificate authorities of the runtime and of the host. It yields between steps, which take milliseconds.
 */
async function readAuthorities(): Promise<SecureContext> {
  const bundled = getCACertificates()
  await takeTurn()
  const ca = [...new Set([...bundled, ...getCACertificates("system")])]
  await takeTurn()
  return createSecureContext({ ca })
}

function withTls(socket: Duplex, host: string, probe: HttpProbe, secureContext?: SecureContext): Duplex {
  const { serverName, skipVerify } = probe
  const name = serverName || host
  // RFC 6066, section 3: an address is not sent as the server's name.
  const servername = parseIp(name) ? undefined : name
  return connectTls({ socket, host: name, servername, rejectUnauthorized: !skipVerify, secureContext })
}

function requestOf(url: URL, { method, headers, body }: HttpProbe): string {
  const decoded = (text: string) => Buffer.from(unescape(text), "latin1")
  const credentials = url.username + url.password && decoded(`${url.username}:${url.password}`).toString("base64")
  const defaults = { Host: url.host, ...DEFAULT_HEADERS, ...(credentials && { Authorization: `Basic ${credentials}` }) }
  const hasLength = body !== "" || ["POST", "PUT", "PATCH"].includes(method)
  const framing = { Connection: "close", ...(hasLength && { "Content-Length": String(Buffer.byteLength(body)) }) }
  const given = Object.entries(headers)
    .filter(([name]) => !/^(connection|content-length|transfer-encoding)$/i.test(name))
    .flatMap(([name, values]) => values.map((value) => [name, value] as const))
  const isGiven = (name: string) => given.some(([each]) => each.toLowerCase() === name.toLowerCase())
  const all = [...Object.entries(defaults).filter(([name]) => !isGiven(name)), ...given, ...Object.entries(framing)]
  const lines = all.map(([name, value]) => `${name}: ${value}\r\n`)
  return `${method} ${url.pathname}${url.search} HTTP/1.1\r\n${lines.join("")}\r\n${body}`
}
