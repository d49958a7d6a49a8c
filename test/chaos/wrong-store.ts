/**
 * A store in one process that looks like a cluster of ovl nodes to clients (keys, transactions, locks and blocking queries, on
 * a port for each node) and has one chosen bug, or none.
 */
import { consulApi } from "./consul-api.ts"
import type { HttpNode } from "./cluster-under-test.ts"
import { becomesTrue, simulateLatency } from "../support/wait.ts"

export type Wrong =
  | "nothing"
  /** One node answers default and consistent reads from an old state. */
  | "stale reads"
  /** Some writes are acknowledged and not carried out. */
  | "lost writes"
  /** Some writes are carried out again after their acknowledgement. */
  | "repeated writes"
  /** Other requests run between the halves of a transaction. */
  | "torn transactions"
  /** Stale reads of one node go back to older states. */
  | "stale reads that go back"
  /** Some sessions get a lock that another session holds. */
  | "two holders"
  /** A blocking query sometimes returns an older index. */
  | "an index that goes back"
  /** The same, but only with `stale`. */
  | "stale queries that go back"

interface Row {
  value: string
  created: number
  modified: number
  session: string | null
}

interface Version {
  revision: number
  row: Row | null
}

interface Step {
  Verb: "set" | "cas" | "delete" | "get-or-empty"
  Key: string
  Value?: string
  Index?: number
}

const WRONG_EVERY = 8
/** In revisions, so that a bug is as large on a slow machine. */
const BEHIND = 20
/** More, as few stale reads of one node have the same key. */
const FAR_BEHIND = 200
const REPEAT_AFTER_MS = 80
const DELAY_MAX_MS = 4
const POLL_MS = 2

export class WrongStore {
  readonly api = consulApi
  readonly nodes: HttpNode[]
  readonly #wrong: Wrong
  readonly #servers: Bun.Server<undefined>[]
  readonly #versions = new Map<string, Version[]>()
  #revision = 1
  #sessions = 0
  #turn = 0

  constructor(wrong: Wrong, nodes = 3) {
    this.#wrong = wrong
    this.#servers = Array.from({ length: nodes }, (_, node) => {
      const fetch = async (request: Request) => {
        await simulateLatency(Math.random() * DELAY_MAX_MS)
        const answer = await this.#serve(request, node)
        await simulateLatency(Math.random() * DELAY_MAX_MS)
        return answer
      }
      return Bun.serve({ hostname: "127.0.0.1", port: 0, fetch })
    })
    this.nodes = this.#servers.map(({ port }, node) => {
      return { name: `node-${node}`, source: `node-${node}#1`, http: { namespace: null, port: port! } }
    })
  }

  async close(): Promise<void> {
    await Promise.all(this.#servers.map((server) => server.stop(true)))
  }

  async #serve(request: Request, node: number): Promise<Response> {
    const { pathname, searchParams } = new URL(request.url)
    const body = await request.text()
    const [, , kind, ...rest] = pathname.split("/")
    if (kind === "txn") return this.#transaction((JSON.parse(body) as { KV: Step }[]).map(({ KV }) => KV))
    if (kind === "session") return this.#session(rest[0]!, rest[1] ?? "")
    const key = rest.join("/")
    if (request.method === "DELETE") this.#write(key, null)
    else if (request.method === "PUT") return this.#put(key, body, searchParams)
    else if (searchParams.has("recurse")) return this.#folder(key, searchParams)
    else return this.#get(key, searchParams.has("stale"), node)
    return Response.json(true)
  }

  #get(key: string, isStale: boolean, node: number): Response {
    const isOld = this.#wrong === "stale reads" && node === 1 && !isStale
    const isBack = this.#wrong === "stale reads that go back" && isStale && this.#isTurn(3)
    const row = this.#read(key, this.#revision - (isOld ? BEHIND : isBack ? FAR_BEHIND : 0))
    const headers = { "X-Consul-Index": String(row?.modified ?? this.#revision) }
    if (row === null) return new Response("", { status: 404, headers })
    return Response.json([shown(key, row)], { headers })
  }

  #put(key: string, value: string, query: URLSearchParams): Response {
    const row = this.#read(key)
    const cas = query.get("cas")
    const acquire = query.get("acquire")
    const release = query.get("release")
    if (cas !== null && Number(cas) !== (row?.modified ?? 0)) return Response.json(false)
    if (acquire !== null && row?.session && row.session !== acquire) {
      if (this.#wrong !== "two holders" || !this.#isTurn(5)) return Response.json(false)
    }
    if (release !== null && row?.session !== release) return Response.json(false)
    if (this.#wrong === "lost writes" && cas === null && this.#isTurn()) return Response.json(true)
    this.#write(key, value, acquire ?? (release === null ? (row?.session ?? null) : null))
    if (this.#wrong === "repeated writes" && this.#isTurn())
      void simulateLatency(REPEAT_AFTER_MS).then(() => this.#write(key, value))
    return Response.json(true)
  }

  async #transaction(steps: Step[]): Promise<Response> {
    const rows: { KV: ReturnType<typeof shown> }[] = []
    const revision = this.#revision + 1
    for (const step of steps) {
      if (this.#wrong === "torn transactions") await simulateLatency(DELAY_MAX_MS)
      const row = this.#read(step.Key)
      if (step.Verb === "cas" && step.Index !== (row?.modified ?? 0)) {
        return Response.json({ Results: null, Errors: [{ What: "index is stale" }] }, { status: 409 })
      }
      if (step.Verb === "delete") this.#write(step.Key, null)
      else if (step.Verb !== "get-or-empty") {
        const value = Buffer.from(step.Value!, "base64").toString()
        this.#write(step.Key, value, row?.session ?? null, this.#wrong === "torn transactions" ? undefined : revision)
      }
      const after = this.#read(step.Key) ?? { value: "", created: 0, modified: 0, session: null }
      if (step.Verb !== "delete") rows.push({ KV: shown(step.Key, after) })
    }
    return Response.json({ Results: rows, Errors: null })
  }

  #session(verb: string, id: string): Response {
    if (verb === "create") return Response.json({ ID: `session-${++this.#sessions}` })
    if (verb === "renew") return Response.json([{ ID: id }])
    for (const key of this.#versions.keys()) {
      const row = this.#read(key)
      if (row?.session === id) this.#write(key, row.value, null)
    }
    return Response.json(true)
  }

  async #folder(prefix: string, query: URLSearchParams): Promise<Response> {
    const isNew = () => this.#newest(prefix) > Number(query.get("index"))
    await becomesTrue(isNew, Number.parseInt(query.get("wait") ?? "0", 10), POLL_MS)
    const rows = [...this.#versions.keys()].filter((key) => key.startsWith(prefix)).map((key) => [key, this.#read(key)])
    const present = rows.flatMap(([key, row]) => (row === null ? [] : [shown(key as string, row as Row)]))
    const isWrong = this.#wrong === (query.has("stale") ? "stale queries that go back" : "an index that goes back")
    const isBack = isWrong && this.#isTurn()
    const newest = this.#newest(prefix) - (isBack ? 10 : 0)
    return Response.json(present, { headers: { "X-Consul-Index": String(Math.max(1, newest)) } })
  }

  #newest(prefix: string): number {
    const keys = [...this.#versions.keys()].filter((key) => key.startsWith(prefix))
    return Math.max(0, ...keys.map((key) => this.#read(key)?.modified ?? 0))
  }

  #read(key: string, revision = this.#revision): Row | null {
    return this.#versions.get(key)?.findLast((version) => version.revision <= revision)?.row ?? null
  }

  #write(key: string, value: string | null, session: string | null = null, revision = this.#revision + 1): void {
    const before = this.#read(key)
    this.#revision = revision
    const row = value === null ? null : { value, created: before?.created ?? revision, modified: revision, session }
    this.#versions.set(key, [...(this.#versions.get(key) ?? []), { revision, row }].slice(-200))
  }

  #isTurn(every = WRONG_EVERY): boolean {
    return ++this.#turn % every === 0
  }
}

function shown(key: string, { value, created, modified, session }: Row) {
  const holder = session === null ? {} : { Session: session }
  const Value = value === "" ? null : Buffer.from(value).toString("base64")
  return { Key: key, Value, CreateIndex: created, ModifyIndex: modified, ...holder }
}
