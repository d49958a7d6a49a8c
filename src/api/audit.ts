/**
 * The audit: one line for every change requested from this node, done or refused. The caller is identified by the listener
 * and the verified token only; lines never contain values, tokens or keys of the cluster.
 * Changes of keys and sessions are recorded only with the scope `all`. Those and refused requests are limited per second;
 * lines beyond the limit are counted, and the count is recorded.
 */
import { type Clock, Timer } from "../base/clock.ts"
import { asOvlError } from "../base/errors.ts"
import type { Bindings } from "./request-context.ts"
import { createHash } from "node:crypto"
import type { Cluster } from "../cluster/cluster.ts"
import { DEFAULT_TENANT } from "../model/tenant.ts"
import { parseToken } from "../transport/tls/join-token.ts"
import { type AccessRequest, presentedToken } from "./access.ts"
import { checkToken } from "./token-watch.ts"

/**
 * Rate limits for changes of keys and sessions, and for refused requests: together below the 10,000 lines in 30 s at which
 * journald starts to drop lines (RateLimitBurst in journald.conf(5)).
 */
export const AUDIT_EVERYDAY_LINES_PER_SECOND_MAX = 250
const AUDIT_REFUSED_LINES_PER_SECOND_MAX = 25
/** Longer object names are truncated. */
export const AUDIT_OBJECT_MAX_CHARS = 256

/** `changes`: changes of the cluster and of this node. `all`: of keys and sessions, too. */
export type AuditScope = "changes" | "all"

/** The requested change. */
export interface AuditedChange {
  /** Noun and verb, as on the command line where there is such a command: `network create`. */
  what: string
  /** The name or id of the changed object; empty without one. */
  object: string
}

/** The result of the change. */
export interface AuditedOutcome {
  /** The store's revision of the change; if unknown, the revision that the node had reached. */
  revision?: number
  /** The error code. */
  error?: string
}

/** One audit line. A type alias, because an interface is not assignable to the fields of a log line. */
export type AuditLine = AuditedChange &
  AuditedOutcome & {
    /** `socket`, `token/<id>`, `node/<name>`, or `nobody`: over TCP without a valid token. */
    who: string
    /** `local`, an address and port, or the node that forwarded the request. */
    from: string
    /** With `who` = `socket`: the user that is connected, if it is certain. */
    user?: string
    /** The tenant of the object, else that of the token. Left out for `default`. */
    tenant?: string
    /** The node that received the request. */
    node: string
  }

/** A target of audit lines. `omitted` records the number of lines dropped by a rate limit. */
export interface AuditSink {
  write(line: AuditLine): void
  omitted(count: number, of: RateLimitedClass): void
}

export interface AuditOptions {
  scope: AuditScope
  node: string
  clock: Clock
  sinks: readonly AuditSink[]
}

/** The verified identity of the caller. */
export interface AuditedCaller {
  who: string
  from: string
  user?: string
  tenant?: string | undefined
}

/**
 * Classes of lines with a rate limit: changes of keys and sessions, and refused requests, which anybody can send. Each
 * class has its own limit, so that one cannot displace the other.
 */
export type RateLimitedClass = "everyday" | "refused"

const SECOND_MS = 1_000

export class Audit {
  readonly scope: AuditScope
  readonly #node: string
  readonly #sinks: readonly AuditSink[]
  readonly #bounds: Record<RateLimitedClass, RateLimit>

  constructor({ scope, node, clock, sinks }: AuditOptions) {
    this.scope = scope
    this.#node = node
    this.#sinks = sinks
    const bound = (limitClass: RateLimitedClass, max: number) =>
      new RateLimit(max, clock, (count) => {
        for (const sink of sinks) sink.omitted(count, limitClass)
      })
    this.#bounds = {
      everyday: bound("everyday", AUDIT_EVERYDAY_LINES_PER_SECOND_MAX),
      refused: bound("refused", AUDIT_REFUSED_LINES_PER_SECOND_MAX),
    }
  }

  /** `limitClass` is null for changes of the cluster, which are always recorded. */
  write(
    caller: AuditedCaller,
    { what, object }: AuditedChange,
    outcome: AuditedOutcome,
    limitClass: RateLimitedClass | null,
  ): void {
    if (limitClass !== null && !this.#bounds[limitClass].allow()) return
    const { who, from, user, tenant = DEFAULT_TENANT } = caller
    const optional = { ...(user && { user }), ...(tenant !== DEFAULT_TENANT && { tenant }) }
    const line = { who, from, node: this.#node, what, object: printable(object), ...outcome, ...optional }
    for (const sink of this.#sinks) sink.write(line)
  }

  /** Records the pending counts of omitted lines. */
  close(): void {
    for (const bound of Object.values(this.#bounds)) bound.close()
  }
}

/** Allows `max` lines per second, and reports the number of the others at most a second after the first of them. */
class RateLimit {
  readonly #max: number
  readonly #clock: Clock
  readonly #onOmitted: (count: number) => void
  #second = Number.NEGATIVE_INFINITY
  #passed = 0
  #leftOut = 0
  readonly #report: Timer

  constructor(max: number, clock: Clock, onOmitted: (count: number) => void) {
    this.#max = max
    this.#clock = clock
    this.#onOmitted = onOmitted
    this.#report = new Timer(clock, () => this.#reportOmitted())
  }

  allow(): boolean {
    const now = this.#clock.monotonic()
    if (now - this.#second >= SECOND_MS) {
      this.#second = now
      this.#passed = 0
    }
    if (++this.#passed <= this.#max) return true
    this.#leftOut++
    this.#report.setUnlessPending(SECOND_MS)
    return false
  }

  close(): void {
    this.#report.cancel()
    this.#reportOmitted()
  }

  #reportOmitted(): void {
    const count = this.#leftOut
    this.#leftOut = 0
    if (count > 0) this.#onOmitted(count)
  }
}

/** The caller as identified by the listener, before a token is checked. */
export function callerOf({ listener, remote, user }: Pick<Bindings, "listener" | "remote" | "user">): AuditedCaller {
  if (listener.kind === "unix") {
    const name = user?.()
    return { who: "socket", from: "local", ...(name === undefined ? {} : { user: name }) }
  }
  if (listener.kind === "peer") return { who: `node/${listener.node}`, from: listener.node }
  return { who: "nobody", from: remote() }
}

/** The audit fields of an error. */
export function outcomeOf(thrown: unknown): { outcome: AuditedOutcome; limitClass: RateLimitedClass | null } {
  const { code, kind } = asOvlError(thrown)
  return { outcome: { error: code }, limitClass: kind === "unauthorized" || kind === "forbidden" ? "refused" : null }
}

/** Untrusted text with a limited length and escaped control characters. */
function printable(object: string): string {
  const truncated = object.length <= AUDIT_OBJECT_MAX_CHARS ? object : `${object.slice(0, AUDIT_OBJECT_MAX_CHARS)}...`
  return truncated.replace(/\p{Cc}/gu, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`)
}

/** Results are cached, because a client node asks a server. */
const CACHED_MS = 10_000
const CACHED_MAX = 256

/**
 * Identifies the caller of a request by its token where the access rules require none. Only for the audit: an invalid token
 * is ignored, as in a Consul without ACLs.
 */
export class TokenIdentifier {
  readonly #cluster: Pick<Cluster, "checkToken">
  /** By the hash of the token. */
  readonly #known = new Map<string, { who: string; until: number }>()

  constructor(cluster: Pick<Cluster, "checkToken">) {
    this.#cluster = cluster
  }

  /** `token/<id>` for a valid token, else `nobody`. */
  async identify(request: Pick<AccessRequest, "target" | "headers">): Promise<string> {
    const token = presentedToken(request)
    if (token === null) return "nobody"
    const hash = createHash("sha256").update(token).digest("base64")
    const known = this.#known.get(hash)
    if (known && known.until > performance.now()) return known.who
    const caller = await this.#check(token)
    if (this.#known.size >= CACHED_MAX) this.#known.clear()
    this.#known.set(hash, { who: caller, until: performance.now() + CACHED_MS })
    return caller
  }

  async #check(token: string): Promise<string> {
    try {
      const { id } = parseToken(token)
      await checkToken(this.#cluster, token)
      return `token/${id}`
    } catch {
      return "nobody"
    }
  }
}
