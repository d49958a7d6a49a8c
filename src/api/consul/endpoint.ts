/** Types of Consul endpoints and their requests. `dispatch.ts` has checked method, query and access before a handler runs. */
import type { LocalNode } from "../../agent/node-api.ts"
import type { Store } from "../../store/store.ts"
import type { Caller } from "../access.ts"
import type { TenantQueues } from "../fair-use.ts"
import type { TokenWatch } from "../token-watch.ts"
import type { IgnoredFieldsLog } from "./ignored-fields.ts"
import type { ReadOptions } from "./read-options.ts"
import type { BlockingQueries } from "./blocking-queries.ts"
import { KV_VALUE_MAX_BYTES, SESSION_TTL_MIN_MS, TXN_OPERATIONS_MAX } from "../../base/limits.ts"

// Settings of the Consul-compatible API, with Consul's defaults.

export interface ConsulSettings {
  /** Consul's `session_ttl_min`. */
  sessionTtlMinMs: number
  /** Consul's `limits.kv_max_value_size`. */
  valueMaxBytes: number
  txnOperationsMax: number
  /** The address of `--dns`. */
  dns?: string
}

export const DEFAULT_SETTINGS: ConsulSettings = {
  sessionTtlMinMs: SESSION_TTL_MIN_MS,
  valueMaxBytes: KV_VALUE_MAX_BYTES,
  txnOperationsMax: TXN_OPERATIONS_MAX,
}

/** Shared by all requests to a node. */
export interface ConsulContext {
  node: LocalNode
  settings: ConsulSettings
  blocking: BlockingQueries
  queues: TenantQueues
  tokenWatch: TokenWatch
  ignoredFields: IgnoredFieldsLog
}

/** A request that every node can answer. */
export interface LocalCall extends Omit<ConsulContext, "tokenWatch" | "ignoredFields"> {
  request: Request
  caller: Caller
  method: string
  /** The rest of the path after the endpoint's prefix, still encoded: a key or a session id. */
  rest: string
  query: Map<string, string>
  /** For parameters that may be repeated: `queryValues`. */
  rawQuery: string
  /** The body of a PUT; empty for endpoints that read it as a stream. */
  body: Uint8Array
  pretty: boolean
  /** Defaults for writes, except for transactions, which may be read-only. */
  read: ReadOptions
  /** The name of the node that received the request, which may have forwarded it to this one. */
  askedNode: string
  disableIdleTimeout(): void
}

/** A request that requires the store. */
export interface ConsulCall extends LocalCall {
  store: Store
}

export type ConsulMethod = "GET" | "PUT" | "POST" | "DELETE"

/** How the audit records a request. */
export interface ConsulChange {
  /** Noun and verb, as on the command line: `kv put`. */
  what: string
  /** A change of keys, sessions or registrations, recorded only with the scope `all`. */
  everyday: boolean
}

interface Common {
  /** A trailing slash includes everything below the path. */
  path: string
  /** In the order of the Allow header. */
  methods: ConsulMethod[]
  /**
   * `open`: the requirement of that name; the handler keeps to the caller's tenants. `registering`: the same, for callers
   * that reach `default`. `closed`: `full`. `reading`: `open` for GET, else `full`.
   */
  access: "open" | "registering" | "reading" | "closed"
  summary: string
  /** The methods that change something. */
  changes?: Partial<Record<ConsulMethod, ConsulChange>>
  /** Size limit of a PUT's body; `value`: that of a KV value; `streamed`: the handler reads the body itself. */
  bodyMaxBytes: number | "value" | "streamed"
}

/** One path of Consul's API. `local`: every node answers it itself; otherwise a client forwards it to a server. */
export type ConsulEndpoint = Common &
  (
    | { local: true; handle(call: LocalCall): Response | Promise<Response> }
    | { local?: false; handle(call: ConsulCall): Response | Promise<Response> }
  )
