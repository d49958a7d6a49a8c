/** A DNS client that works in any network namespace, and a resolver that records its queries. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { withLengthPrefix, TcpMessageReader } from "../../src/dns/tcp-framing.ts"
import { type QuestionOptions, question, readable, type TypeName } from "../../src/dns/test-messages.ts"
import { withNamespace } from "../../src/linux/namespaces.ts"
import { waitAtMost } from "../../src/base/clock.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import type { TestHost } from "./host.ts"

export interface AskOptions extends QuestionOptions {
  way?: "udp" | "tcp"
  timeoutMs?: number
  /** The source port by UDP. To the kernel, queries from one port are those of a client that keeps its socket. */
  port?: number
}

/** Sends a query from a namespace; returns the response as text (`readable`), or `silence` after a timeout. */
export async function ask(
  netns: string,
  server: string,
  name: string,
  type: TypeName = "A",
  options: AskOptions = {},
): Promise<string> {
  const answer = await exchange(netns, server, question(name, type, options), options)
  return answer === null ? "silence" : readable(answer)
}

/** Sends raw bytes; returns the response, or null without one or if the connection is refused or closed. */
export async function exchange(
  netns: string,
  server: string,
  message: Uint8Array,
  { way = "udp", timeoutMs = 5_000, port = 0 }: Pick<AskOptions, "way" | "timeoutMs" | "port"> = {},
): Promise<Uint8Array | null> {
  const { promise, resolve } = Promise.withResolvers<Uint8Array | null>()
  const timer = setTimeout(() => resolve(null), timeoutMs)
  const close =
    way === "udp" ? await sendByUdp(netns, server, port, message, resolve) : sendByTcp(netns, server, message, resolve)
  const answer = await promise
  clearTimeout(timer)
  close()
  return answer
}

type OnResponse = (message: Uint8Array | null) => void

async function sendByUdp(
  netns: string,
  server: string,
  port: number,
  message: Uint8Array,
  onResponse: OnResponse,
): Promise<() => void> {
  const socket = await withNamespace(netns, () =>
    Bun.udpSocket({
      hostname: server.includes(":") ? "::" : "0.0.0.0",
      port,
      connect: { hostname: server, port: 53 },
      socket: { data: (_, data) => onResponse(data), error: () => onResponse(null) },
    }),
  )
  socket.send(message)
  return () => socket.close()
}

function sendByTcp(netns: string, server: string, message: Uint8Array, onResponse: OnResponse): () => void {
  const unframer = new TcpMessageReader()
  const connecting = withNamespace(netns, () =>
    Bun.connect({
      hostname: server,
      port: 53,
      socket: {
        open: (socket) => void socket.write(withLengthPrefix(message)),
        data: (_, data) => {
          for (const each of unframer.take(data) ?? []) onResponse(each)
        },
        error: () => onResponse(null),
        close: () => onResponse(null),
      },
    }),
  )
  connecting.catch(() => onResponse(null))
  return () => void connecting.then((socket) => socket.terminate()).catch(() => {})
}

/** A resolver with a `Zone` is silent for the names in the first domain, and answers those in the second late by UDP. */
export const DEAD_DOMAIN = "dead.test"
export const SLOW_DOMAIN = "slow.test"

/** Each name has a list of addresses, or another name as its CNAME. */
export type Zone = Readonly<Record<string, readonly string[] | string>>

export interface TestResolver {
  /** `NAME TYPE PROTOCOL` of each query so far. */
  queries(): string[]
  close(): Promise<void>
}

const RESOLVER_PROGRAM = join(import.meta.dir, "dns-resolver.ts")

/** Starts a resolver on a machine (dns-resolver.ts describes `answers`). Its log is in `directory`. */
export async function startResolver(
  machine: TestHost,
  directory: string,
  address: string,
  answers: number | Zone = 0,
): Promise<TestResolver> {
  const log = join(directory, `asked-${machine.name}-${address}`)
  writeFileSync(log, "")
  const program = machine.start([process.execPath, RESOLVER_PROGRAM, address, JSON.stringify(answers), log])
  await program.waitForOutput("listening")
  return {
    queries: () => readFileSync(log, "utf8").split("\n").filter(Boolean),
    close: async () => {
      program.signal("SIGKILL")
      await program.ended
    },
  }
}

/** Tells a refusal from silence: `answered`, `refused` or `silence`, for each server by UDP and by TCP. */
export function probeServers(netns: string, servers: string[], name: string, waitMs: number): Promise<string[]> {
  const probe = async (server: string, way: "udp" | "tcp") => {
    const answer = exchange(netns, server, question(name, "A"), { way, timeoutMs: 2 * waitMs }).catch(() => null)
    const outcome = answer.then((bytes) => (bytes ? "answered" : "refused"))
    return (await waitAtMost(systemClock, waitMs, outcome)) ?? "silence"
  }
  return Promise.all(servers.flatMap((server) => [probe(server, "udp"), probe(server, "tcp")]))
}

/** The addresses of an answer as `ask` returns it, in their order. */
export function addressesIn(answer: string): string[] {
  return [...answer.matchAll(/ \d+ A+ ([^;, ]+)/g)].map((match) => match[1]!)
}
