/**
 * Types of Consul endpoints and their requests. `dispatch.ts` has checked method, query and access before a handler
 * runs.
 */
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
  /** The shortest TTL of a session: Consul's `session_ttl_min`. */
  sessionTtlMinMs: number
  /** The size limit of a value: Consul's `limits.kv_max_value_size`. */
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

/** The state that all requests to a node share. */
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
  /** The undecoded query, from which `queryValues` reads parameters that may be repeated. */
  rawQuery: string
  /** The body of a PUT; empty for endpoints that read it as a stream. */
  body: Uint8Array
  pretty: boolean
  /** The read options. A write has the defaults, unless it is a transaction, which may be read-only. */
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
  /** The action as a noun and a verb, as on the command line: `kv put`. */
  what: string
  /** True for a change of keys, sessions or registrations, which the audit records only with the scope `all`. */
  everyday: boolean
}

interface Common {
  /** The endpoint's path. With a trailing slash, it also matches everything below. */
  path: string
  /** The allowed methods, in the order of the Allow header. */
  methods: ConsulMethod[]
  /**
   * The access that a caller needs:
   * - `open`: the requirement `open`; the handler restricts the caller to its tenants.
   * - `registering`: the requirement `open`, and access to the tenant `default`.
   * - `reading`: `open` for GET, and `full` for other methods.
   * - `closed`: the requirement `full`.
   */
  access: "open" | "registering" | "reading" | "closed"
  /**
   * Whether every local user may GET the path that ends in `rest`. Other requests without a token are kept to the users
   * of `local-users.ts`.
   */
  isForAllUsers?(rest: string, kvPrefix: string): boolean
  summary: string
  /** The methods that change something, each with how the audit records it. */
  changes?: Partial<Record<ConsulMethod, ConsulChange>>
  /**
   * The size limit of a PUT's body. `value` is the limit of a KV value; with `streamed` the handler reads the body
   * itself.
   */
  bodyMaxBytes: number | "value" | "streamed"
}

/** One path of Consul's API. `local`: every node answers it itself; otherwise a client forwards it to a server. */
export type ConsulEndpoint = Common &
  (
    | { local: true; handle(call: LocalCall): Response | Promise<Response> }
    | { local?: false; handle(call: ConsulCall): Response | Promise<Response> }
  )
