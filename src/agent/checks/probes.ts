/** TCP and HTTP probes from a network namespace. */
import { errnoText, isErrno, LinuxError } from "../../linux/errno.ts"
import { TcpClient } from "../../linux/tcp-client.ts"
import { familyOf, ipBytes } from "../../model/addresses/ip.ts"
import type { ProbeResult } from "./checker.ts"

/** Up to the end of the status line, with any interim responses. */
const HEAD_MAX_BYTES = 8_192
/** The rest of a response is read within these bounds: closing earlier resets the connection, which servers log. */
const REST_MAX_BYTES = 65_536
const REST_MAX_MS = 100
const REASON_MAX_CHARS = 64
/** They say nothing about the target. */
export const OWN_ERRORS = ["EMFILE", "ENFILE", "ENOMEM", "ENOBUFS"]

/** RFC 9110, 15.2. */
const INTERIM_RESPONSE = /^HTTP\/1\.\d 1\d\d/
const STATUS_LINE = /^HTTP\/1\.\d (\d{3})( [^\r\n]*)?\r?\n/

export interface ProbeTarget {
  /** Left out: the host's. */
  namespace?: string
  address: string
  port: number
  /** Of an HTTP GET. Left out: the probe only opens a connection. */
  path?: string
}

/** 2xx and 3xx pass. The output is one line of ASCII. Null if this host lacks the resources for a probe. */
export async function probe(target: ProbeTarget, signal: AbortSignal): Promise<ProbeResult | null> {
  const { namespace, address, port, path } = target
  const host = familyOf(address) === 6 ? `[${address}]:${port}` : `${address}:${port}`
  const what = path === undefined ? `tcp ${host}` : `http ${host}`
  let client: TcpClient | undefined
  try {
    client = new TcpClient(ipBytes(address), port, namespace)
    await client.connect(signal)
    if (path === undefined) return { isPassing: true, output: `${what}: connected` }
    client.write(Buffer.from(`GET ${path} HTTP/1.1\r\nHost: ${host}\r\nAccept: */*\r\nConnection: close\r\n\r\n`))
    const [, status, reason = ""] = STATUS_LINE.exec(await readHead(client, signal)) ?? []
    if (status === undefined) return { isPassing: false, output: `${what}: no HTTP response` }
    await discardRest(client, AbortSignal.any([signal, AbortSignal.timeout(REST_MAX_MS)])).catch(() => {})
    const plainReason = reason.replace(/[^ -~]/g, "?").slice(0, REASON_MAX_CHARS)
    return { isPassing: /^[23]/.test(status), output: `${what}: ${status}${plainReason}`.trimEnd() }
  } catch (error) {
    if (!(error instanceof LinuxError)) throw error
    if (isErrno(error, ...OWN_ERRORS)) return null
    const why = client ? errnoText(error.errno) : `cannot open a socket in ${namespace}: ${error.errnoName}`
    return { isPassing: false, output: `${what}: ${why}` }
  } finally {
    client?.close()
  }
}

/** At least the first line after the interim responses, unless the stream ends or the bound is reached. */
async function readHead(client: TcpClient, signal: AbortSignal): Promise<string> {
  let text = ""
  for (let bytes = 0; bytes < HEAD_MAX_BYTES; ) {
    const chunk = await client.read(signal)
    bytes += chunk.length
    text += chunk.toString("latin1")
    while (INTERIM_RESPONSE.test(text) && text.includes("\r\n\r\n")) text = text.slice(text.indexOf("\r\n\r\n") + 4)
    if (chunk.length === 0 || (text.includes("\n") && !INTERIM_RESPONSE.test(text))) break
  }
  return text
}

async function discardRest(client: TcpClient, signal: AbortSignal): Promise<void> {
  for (let bytes = 0; bytes < REST_MAX_BYTES; ) {
    const { length } = await client.read(signal)
    if (length === 0) return
    bytes += length
  }
}
