/** A client of etcd's JSON gateway. Keys and values are base64 there, 64-bit numbers strings, and zeros omitted. */
import { asOvlError, messageOf, type OvlError } from "../../base/errors.ts"
import { parseJsonOrNull } from "../../base/json.ts"
import { SharedTasks } from "../../base/keyed-queue.ts"
import { allFailed, isFinal, isOutage, requestFailed } from "./errors.ts"
import type { EtcdCredentials, EtcdSettings } from "./settings.ts"

/** etcd counts as slow when this many reads, or this many writes, in a row each take at least SLOW_REQUEST_MS. */
const SLOW_REQUESTS = 3
export const SLOW_REQUEST_MS = 200
const TIMED = new Set(["kv/range", "kv/txn"])
/** The most characters of an answer that an error message quotes. */
const QUOTE_MAX_CHARS = 200
/** Answers to a request that was not executed because its token is missing or outdated, in etcd 3.4 to 3.6. */
const NEEDS_LOGIN = /invalid auth token|user name is empty|revision (of auth store|in header) is old/
const IS_LEADER = /^etcd_server_is_leader 1$/m

/** One key, or the keys from the first up to but not including the second. */
export type KeyRange = string | readonly [string, string]

export interface KeyValue {
  key: string
  value: Buffer
  modRevision: string
  /** The id of the key's lease; undefined for a key without a lease. */
  lease: string | undefined
}

interface WireKeyValue {
  key: string
  value?: string
  mod_revision: string
  lease?: string
}

interface Answer {
  header: { revision: string }
  kvs?: WireKeyValue[]
  succeeded?: boolean
}

const base64 = (data: string | Uint8Array): string => (typeof data === "string" ? Buffer.from(data) : data).toBase64()
const wireRange = (keys: KeyRange) =>
  typeof keys === "string" ? { key: base64(keys) } : { key: base64(keys[0]), range_end: base64(keys[1]) }

// Compares and operations of a transaction. A missing key has revision 0 and lease 0, and equals no value.
export const valueIs = (key: string, value: string) => ({ ...wireRange(key), target: "VALUE", value: base64(value) })
export const revisionIs = (keys: KeyRange, mod_revision = "0") => ({ ...wireRange(keys), target: "MOD", mod_revision })
export const leaseIs = (key: string, lease: string) => ({ ...wireRange(key), target: "LEASE", lease })
export const not = (compare: object) => ({ ...compare, result: "NOT_EQUAL" })
export const remove = (keys: KeyRange) => ({ request_delete_range: wireRange(keys) })
export const put = (key: string, value: string | Uint8Array, lease?: string) => ({
  request_put: { key: base64(key), value: base64(value), lease },
})

export class Gateway {
  readonly #closed = new AbortController()
  readonly #logins = new SharedTasks<void>()
  /** The number of slow requests in a row, by path. */
  readonly #slowRequests = new Map<string, number>()
  #credentials: EtcdCredentials | null = null
  #token: string | null = null
  /** The index of the etcd member that each request tries first. */
  #current = 0
  /** The member that was last found to be etcd's leader. */
  #preferred = -1

  /** `timeoutMs` is the timeout of one request to one member. */
  constructor(
    private readonly settings: EtcdSettings,
    private readonly timeoutMs: number,
  ) {}

  get isSlow(): boolean {
    return [...this.#slowRequests.values()].some((count) => count >= SLOW_REQUESTS)
  }

  /** Whether etcd has authentication on, and this client has logged in. */
  get hasLogin(): boolean {
    return this.#token !== null
  }

  /** Reads keys linearizably. */
  async range(keys: KeyRange, options: { limit?: number; keys_only?: boolean } = {}) {
    const { header, kvs = [] } = await this.call("kv/range", { ...wireRange(keys), ...options })
    return { revision: header.revision, found: kvs.map(fromWire) }
  }

  /** Runs an etcd transaction, and resolves with whether all its compares held. */
  async transact(compare: object[], success: object[], attempts?: number): Promise<boolean> {
    return (await this.call("kv/txn", { compare, success }, attempts)).succeeded === true
  }

  /**
   * Asks one member after the other, so the request must be safe to repeat. `attempts` limits the members that
   * may have executed it without an answer. Rejects with `etcd_unreachable` or `etcd_no_quorum`; or with
   * `etcd_refused` or `etcd_full`, if that is the answer of every member.
   */
  call<T = Answer>(path: string, body: object, attempts?: number): Promise<T> {
    return this.#failOver(attempts, async (url) => {
      const startedAt = performance.now()
      try {
        return resultOf<T>(url, await (await this.#post(url, path, body, this.timeoutMs)).text())
      } finally {
        const isSlow = performance.now() - startedAt >= SLOW_REQUEST_MS
        if (TIMED.has(path)) this.#slowRequests.set(path, isSlow ? (this.#slowRequests.get(path) ?? 0) + 1 : 0)
      }
    })
  }

  /** Fetches etcd's `/metrics`. Unlike the status call, they have the quota in every version and need no root user. */
  metrics(): Promise<string> {
    return this.#failOver(undefined, (url) => this.#metricsOf(url))
  }

  /**
   * Makes etcd's leader the first member to ask, since the others forward each write to it. A leader that then fails is
   * not preferred again.
   */
  async preferLeader(): Promise<void> {
    const check = async (url: string, at: number) => {
      if (at !== this.#preferred && IS_LEADER.test(await this.#metricsOf(url))) this.#current = this.#preferred = at
    }
    await Promise.allSettled(this.settings.endpoints.map(check))
  }

  /**
   * Yields an empty list once the watch exists, then the keys that are put. Throws after `lifetimeMs` at the latest.
   */
  async *watch(keys: KeyRange, lifetimeMs: number): AsyncGenerator<KeyValue[]> {
    const url = this.settings.endpoints[this.#current]!
    const request = { create_request: { ...wireRange(keys), filters: ["NODELETE"] } }
    const { body } = await this.#post(url, "watch", request, lifetimeMs)
    let rest = ""
    for await (const chunk of body!) {
      const lines = Buffer.from(chunk).toString("latin1").split("\n")
      lines[0] = rest + lines[0]
      rest = lines.pop()!
      for (const line of lines) {
        const { canceled, events = [] } = resultOf<{ canceled?: boolean; events?: { kv: WireKeyValue }[] }>(url, line)
        if (canceled) return
        yield events.map(({ kv }) => fromWire(kv))
      }
    }
  }

  /** Ends all requests. */
  close(): void {
    this.#closed.abort()
  }

  async #metricsOf(url: string): Promise<string> {
    return (await this.#fetch(url, "metrics", null, this.timeoutMs)).text()
  }

  async #failOver<T>(attempts: number | undefined, ask: (url: string) => Promise<T>): Promise<T> {
    const { endpoints } = this.settings
    const errors: OvlError[] = []
    const mayGoOn = () => errors.length < endpoints.length && errors.filter(isOutage).length < (attempts ?? Infinity)
    for (let at = this.#current; mayGoOn(); at = (at + 1) % endpoints.length) {
      try {
        return await ask(endpoints[at]!)
      } catch (thrown) {
        const known = asOvlError(thrown)
        const error = known.code === "internal" ? requestFailed(endpoints[at]!, 0, messageOf(thrown)) : known
        errors.push(error)
        this.#credentials = null
        if (error.code === "etcd_refused") this.#token = null
        if (isFinal(error)) throw error
        if (this.#current === at) this.#current = (at + 1) % endpoints.length
      }
    }
    // The token is dropped: it names an index of etcd's log, for which a request waits forever after a restore of etcd.
    this.#token = null
    throw allFailed(errors)
  }

  async #post(url: string, path: string, body: object, timeoutMs: number): Promise<Response> {
    const send = () => this.#fetch(url, `v3/${path}`, body, timeoutMs)
    try {
      return await send()
    } catch (thrown) {
      if (!NEEDS_LOGIN.test(messageOf(thrown))) throw thrown
      this.#token = null
      const { login } = this.settings.credentials?.() ?? {}
      if (!login) throw thrown
      await this.#logins.run(url, async () => {
        const answer = await this.#fetch(url, "v3/auth/authenticate", login, this.timeoutMs)
        this.#token = resultOf<{ token: string }>(url, await answer.text()).token
      })
      return send()
    }
  }

  async #fetch(url: string, path: string, body: object | null, timeoutMs: number): Promise<Response> {
    this.#credentials ??= this.settings.credentials?.() ?? {}
    const response = await fetch(`${url}/${path}`, {
      ...(body && { method: "POST", body: JSON.stringify(body) }),
      // `hasleader` makes a member without a leader say so instead of letting the request wait.
      headers: { "Grpc-Metadata-hasleader": "true", ...(this.#token && { Authorization: this.#token }) },
      // Neither NODE_TLS_REJECT_UNAUTHORIZED nor HTTP_PROXY may lead the cluster's keys elsewhere.
      tls: { ...this.#credentials.tls, rejectUnauthorized: true },
      proxy: false,
      redirect: "error",
      signal: AbortSignal.any([this.#closed.signal, AbortSignal.timeout(timeoutMs)]),
    })
    if (response.ok) return response
    throw requestFailed(url, response.status, reasonIn(await response.text()))
  }
}

/** Extracts the result from an answer. A streaming call has it in `result`, and may send its error with status 200. */
function resultOf<T>(url: string, text: string): T {
  const json = parseJsonOrNull(text) as { result?: { header?: object }; header?: object } | null
  const result = json?.result ?? json
  if (!result?.header) throw requestFailed(url, 0, reasonIn(text))
  return result as T
}

function reasonIn(text: string): string {
  const json = parseJsonOrNull(text) as { message?: string; error?: { message?: string } } | null
  return json?.message ?? json?.error?.message ?? text.trim().slice(0, QUOTE_MAX_CHARS)
}

function fromWire({ key, value = "", mod_revision, lease }: WireKeyValue): KeyValue {
  const name = Buffer.from(key, "base64").toString()
  return { key: name, value: Buffer.from(value, "base64"), modRevision: mod_revision, lease }
}
