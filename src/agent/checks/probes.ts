/** TCP, HTTP and HTTPS probes from a network namespace. */
import { connect as connectTls } from "node:tls"
import { messageOf } from "../../base/errors.ts"
import { errnoText, isErrno, isShortage, LinuxError } from "../../linux/errno.ts"
import { TcpClient } from "../../linux/net/tcp-client.ts"
import { familyOf, ipBytes, parseIp } from "../../model/addresses/ip.ts"
import type { LocalDrops } from "../observations/local-drops.ts"
import type { ProbeResult } from "./checker.ts"
import { streamOf, untilAborted } from "./tcp-stream.ts"

/** The most bytes that are read up to the end of the status line, including any interim responses. */
const HEAD_MAX_BYTES = 8_192
/** The rest of a response is read within these bounds: closing earlier resets the connection, which servers log. */
const REST_MAX_BYTES = 65_536
const REST_MAX_MS = 100
const REASON_MAX_CHARS = 64

/** Matches the start of an interim (1xx) response (RFC 9110, 15.2). */
const INTERIM_RESPONSE = /^HTTP\/1\.\d 1\d\d/
const STATUS_LINE = /^HTTP\/1\.\d (\d{3})( [^\r\n]*)?\r?\n/

export interface ProbeTarget {
  /** The network namespace to connect from. The default is the host's. */
  namespace?: string
  address: string
  port: number
  /** The path of an HTTP GET request. Without a path, the probe only opens a TCP connection. */
  path?: string
  /**
   * Whether to use HTTPS. The certificate is not verified: a check only asks whether the member serves, at an address
   * that ovl has given it.
   */
  isTls?: boolean
  /** The name for the `Host` header and for the TLS server name. Without it, the header has the address. */
  host?: string
}

type Connection = Pick<TcpClient, "read" | "write" | "close">

/**
 * Probes the target once; HTTP statuses 2xx and 3xx pass. The output is one line of ASCII. Resolves to null if this
 * host lacks the resources for a probe.
 */
export async function probe(target: ProbeTarget, signal: AbortSignal): Promise<ProbeResult | null> {
  const { namespace, address, port, path, isTls } = target
  const place = familyOf(address) === 6 ? `[${address}]:${port}` : `${address}:${port}`
  const what = `${path === undefined ? "tcp" : isTls ? "https" : "http"} ${place}`
  let connection: Connection | undefined
  let awaited: ProbeResult["awaited"] = "connection"
  try {
    const client = new TcpClient(ipBytes(address), port, namespace)
    connection = client
    await client.connect(signal)
    if (path === undefined) return { isPassing: true, output: `${what}: connected` }
    awaited = "answer"
    if (isTls) connection = overTls(client, target.host, signal)
    const headers = `Host: ${target.host ?? place}\r\nAccept: */*\r\nConnection: close`
    connection.write(Buffer.from(`GET ${path} HTTP/1.1\r\n${headers}\r\n\r\n`))
    const [, status, reason = ""] = STATUS_LINE.exec(await readHead(connection, signal)) ?? []
    if (status === undefined) return { isPassing: false, output: `${what}: no HTTP response` }
    await discardRest(connection, AbortSignal.any([signal, AbortSignal.timeout(REST_MAX_MS)])).catch(() => {})
    return { isPassing: /^[23]/.test(status), output: `${what}: ${status}${plainText(reason)}`.trimEnd() }
  } catch (error) {
    if (isShortage(error)) return null
    if (!(error instanceof LinuxError)) {
      if (!isTls) throw error
      return {
        isPassing: false,
        output: `${what}: TLS: ${plainText(messageOf(error))}`,
        ...(signal.aborted && { awaited }),
      }
    }
    const why = connection ? errnoText(error.errno) : `cannot open a socket in ${namespace}: ${error.errnoName}`
    return { isPassing: false, output: `${what}: ${why}`, ...(isErrno(error, "ETIMEDOUT") && { awaited }) }
  } finally {
    connection?.close()
  }
}

/** Returns `probeOnce` without the results that this host may have caused, by dropping the probe's connection itself. */
export function withoutLocalDrops(probeOnce: typeof probe, drops: Pick<LocalDrops, "watch">): typeof probe {
  return async (target, signal) => {
    const mayBeDropped = drops.watch(target.namespace)
    const result = await probeOnce(target, signal)
    return result?.awaited === "connection" && mayBeDropped() ? null : result
  }
}

function plainText(text: string): string {
  return text.replace(/[^ -~]/g, "?").slice(0, REASON_MAX_CHARS)
}

/** Wraps the TCP client in TLS. Closing the returned connection closes the client too. */
function overTls(client: TcpClient, host: string | undefined, signal: AbortSignal): Connection {
  const name = host?.replace(/:\d+$/, "")
  // RFC 6066, section 3: an address is not sent as the server's name.
  const servername = name === undefined || parseIp(name) ? undefined : name
  const socket = streamOf(client, signal)
  const stream = connectTls({ socket, servername, rejectUnauthorized: false })
  const { promise: failed, reject } = Promise.withResolvers<never>()
  failed.catch(() => {})
  for (const each of [socket, stream]) each.on("error", reject)
  const chunks: AsyncIterator<Buffer> = stream[Symbol.asyncIterator]()
  return {
    write: (bytes) => void stream.write(bytes),
    read: async (until) => (await untilAborted(Promise.race([chunks.next(), failed]), until)).value ?? Buffer.alloc(0),
    close() {
      stream.destroy()
      socket.destroy()
    },
  }
}

/** Reads at least the first line after any interim responses, unless the stream ends or `HEAD_MAX_BYTES` is reached. */
async function readHead(client: Connection, signal: AbortSignal): Promise<string> {
  let text = ""
  for (let bytes = 0; bytes < HEAD_MAX_BYTES;) {
    const chunk = await client.read(signal)
    bytes += chunk.length
    text += chunk.toString("latin1")
    while (INTERIM_RESPONSE.test(text) && text.includes("\r\n\r\n")) text = text.slice(text.indexOf("\r\n\r\n") + 4)
    if (chunk.length === 0 || (text.includes("\n") && !INTERIM_RESPONSE.test(text))) break
  }
  return text
}

async function discardRest(client: Connection, signal: AbortSignal): Promise<void> {
  for (let bytes = 0; bytes < REST_MAX_BYTES;) {
    const { length } = await client.read(signal)
    if (length === 0) return
    bytes += length
  }
}
