/**
 * The audit writes one line for every change requested from this node, done or refused. The caller is identified by the
 * listener and the verified token only; lines never contain values, tokens or keys of the cluster.
 * Changes of KV keys and sessions are recorded only with the scope `all`. Lines about such changes and about refused
 * requests are limited per second; lines beyond the limit are counted, and the count is recorded. Tenants share each
 * limit fairly.
 */
import { type Clock, Timer } from "../base/clock.ts"
import type { ErrorKind } from "../base/error-kind.ts"
import { asOvlError } from "../base/errors.ts"
import { fieldsWithoutSecrets } from "../base/secrets.ts"
import { ADMINISTRATORS, Shares } from "../base/shares.ts"
import type { Bindings } from "./request-context.ts"
import type { Cluster } from "../cluster/cluster.ts"
import { DEFAULT_TENANT } from "../model/tenants/tenant.ts"
import { parseToken } from "../transport/tls/join-token.ts"
import { type AccessRequest, presentedToken } from "./access.ts"
import { checkToken } from "./token-watch.ts"

/**
 * Rate limits for lines about changes of keys and sessions, and about refused requests. They keep one tenant below the
 * 10,000 lines in 30 s at which journald starts to drop lines (RateLimitBurst in journald.conf(5)).
 */
export const AUDIT_EVERYDAY_LINES_PER_SECOND_MAX = 250
const AUDIT_REFUSED_LINES_PER_SECOND_MAX = 25
/**
 * The same refusal is written at most AUDIT_REPEATS_MAX times per AUDIT_REPEAT_PERIOD_MS. At most
 * REMEMBERED_REFUSALS_MAX different refusals are tracked in one period.
 */
export const AUDIT_REPEATS_MAX = 5
export const AUDIT_REPEAT_PERIOD_MS = 600_000
const REMEMBERED_REFUSALS_MAX = 1_024
/** The name under which callers without a valid token share the rate limits. No tenant has this name. */
const STRANGERS = "-"
/** The audit truncates object names that are longer than this. */
export const AUDIT_OBJECT_MAX_CHARS = 256

/** `changes` records changes of the cluster and of this node. `all` also records changes of keys and sessions. */
export type AuditScope = "changes" | "all"

/** A change that a request asks for, as its audit line names it. */
export interface AuditedChange {
  /** Noun and verb, as on the command line where there is such a command: `network create`. */
  what: string
  /** The name or id of the changed object, or an empty string if the change has no object. */
  object: string
}

/** The result of the change. */
export interface AuditedOutcome {
  /** The store's revision of the change; if unknown, the revision that the node had reached. */
  revision?: number
  /** The error code, if the change failed. */
  error?: string
}

/** One audit line. A type alias, because an interface is not assignable to the fields of a log line. */
export type AuditLine = AuditedChange &
  AuditedOutcome & {
    /** The caller: `socket`, `token/<id>`, `node/<name>`, or `nobody` for a request over TCP without a valid token. */
    who: string
    /** The request's source: `local`, an address and port, or the node that forwarded the request. */
    from: string
    /**
     * The user that is connected to the Unix socket. Set only if `who` is `socket` and the user is known for certain.
     */
    user?: string
    /** The tenant of the object, or else the tenant of the token. The field is omitted for `default`. */
    tenant?: string
    /** The node that received the request. */
    node: string
    /** The line stands for this number of further refusals of the same request. */
    repeated?: number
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
  /** The name under which the caller's lines count against the rate limits. Omitted for a caller without a token. */
  share?: string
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
  readonly #repeats: Repeats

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
    this.#repeats = new Repeats(clock, (line) => this.#record(line))
  }

  /**
   * Writes an audit line, subject to the rate limit of `limitClass`. That class is null for changes of the cluster,
   * which are always recorded.
   */
  write(
    caller: AuditedCaller,
    { what, object }: AuditedChange,
    outcome: AuditedOutcome,
    limitClass: RateLimitedClass | null,
  ): void {
    const { who, from, user, tenant = DEFAULT_TENANT, share = who === "socket" ? ADMINISTRATORS : STRANGERS } = caller
    const optional = { ...(user && { user }), ...(tenant !== DEFAULT_TENANT && { tenant }) }
    // Secrets are masked before the object name is truncated, because a truncated secret would not be recognised.
    const shown = fieldsWithoutSecrets({ who, from, node: this.#node, what, object, ...outcome, ...optional })
    const line = { ...shown, object: printable(shown.object) }
    if (limitClass === "refused" && this.#repeats.absorb(line)) return
    if (limitClass !== null && !this.#bounds[limitClass].allow(share)) return
    if (limitClass === "refused") this.#repeats.remember(line)
    this.#record(line)
  }

  #record(line: AuditLine): void {
    for (const sink of this.#sinks) sink.write(line)
  }

  /** Records the pending counts of omitted lines. */
  close(): void {
    for (const bound of Object.values(this.#bounds)) bound.close()
    this.#repeats.flush()
  }
}

/** Counts the repeats of each refused request, and audits each count when AUDIT_REPEAT_PERIOD_MS has passed. */
class Repeats {
  readonly #seen = new Map<string, { line: AuditLine; count: number }>()
  readonly #record: (line: AuditLine) => void
  readonly #period: Timer

  constructor(clock: Clock, record: (line: AuditLine) => void) {
    this.#record = record
    this.#period = new Timer(clock, () => this.flush())
  }

  /** Counts the line and returns true if the same refusal has already been written AUDIT_REPEATS_MAX times. */
  absorb(line: AuditLine): boolean {
    const seen = this.#seen.get(refusalKey(line))
    if (!seen || seen.count < AUDIT_REPEATS_MAX) return false
    seen.count++
    return true
  }

  /** Counts a refusal that is written to the audit. Call it for each such line. */
  remember(line: AuditLine): void {
    const key = refusalKey(line)
    const count = this.#seen.get(key)?.count ?? 0
    if (count > 0 || this.#seen.size < REMEMBERED_REFUSALS_MAX) this.#seen.set(key, { line, count: count + 1 })
    this.#period.setUnlessPending(AUDIT_REPEAT_PERIOD_MS)
  }

  flush(): void {
    this.#period.cancel()
    for (const { line, count } of this.#seen.values())
      if (count > AUDIT_REPEATS_MAX) this.#record({ ...line, repeated: count - AUDIT_REPEATS_MAX })
    this.#seen.clear()
  }
}

/** Identifies repeats of a refusal. The key omits the client's port, which differs for each connection. */
function refusalKey(line: AuditLine): string {
  return JSON.stringify({ ...line, from: line.from.replace(/:\d+$/, "") })
}

/** Allows `max` lines per second. Reports the number of dropped lines at most a second after the first drop. */
class RateLimit {
  #second = Number.NEGATIVE_INFINITY
  #passed: Shares
  #leftOut = 0
  readonly #report: Timer

  constructor(
    private readonly max: number,
    private readonly clock: Clock,
    private readonly onOmitted: (count: number) => void,
  ) {
    this.#passed = new Shares(max)
    this.#report = new Timer(clock, () => this.#reportOmitted())
  }

  allow(share: string): boolean {
    const now = this.clock.monotonic()
    if (now - this.#second >= SECOND_MS) {
      this.#second = now
      this.#passed = new Shares(this.max)
    }
    if (this.#passed.admits(share)) {
      this.#passed.take(share)
      return true
    }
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
    if (count > 0) this.onOmitted(count)
  }
}

/** The caller as identified by the listener, before a token is checked. */
export function callerOf({ listener, remote, user }: Pick<Bindings, "listener" | "remote" | "user">): AuditedCaller {
  if (listener.kind === "unix") {
    const name = user?.()
    return { who: "socket", from: "local", ...(name === undefined ? {} : { user: name }) }
  }
  if (listener.kind === "peer")
    return {
      who: `node/${listener.node}`,
      from: listener.node,
      share: listener.tenants?.join() ?? `node/${listener.node}`,
    }
  if (listener.kind === "gateway") return { who: `workload/${listener.workload}`, from: remote() }
  return { who: "nobody", from: remote() }
}

/** Errors of requests that have changed nothing, and that a caller can cause at will. */
const REJECTIONS: readonly ErrorKind[] = ["usage", "invalid", "too_large", "not_found", "conflict"]

/**
 * Returns the audit outcome and the rate limit class of an error. If `limitsRejections` is set, as it is for tenants
 * and nodes, the errors in REJECTIONS also count as refused requests.
 */
export function outcomeOf(
  thrown: unknown,
  limitsRejections: boolean,
): { outcome: AuditedOutcome; limitClass: RateLimitedClass | null } {
  const { code, kind } = asOvlError(thrown)
  const isRejected = REJECTIONS.includes(kind) || code === "capture_busy"
  const isRefused = kind === "unauthorized" || kind === "forbidden" || (limitsRejections && isRejected)
  return { outcome: { error: code }, limitClass: isRefused ? "refused" : null }
}

/** Makes untrusted text safe to log: truncates it and escapes control characters. */
function printable(object: string): string {
  const truncated = object.length <= AUDIT_OBJECT_MAX_CHARS ? object : `${object.slice(0, AUDIT_OBJECT_MAX_CHARS)}...`
  return truncated.replace(/\p{Cc}/gu, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`)
}

/**
 * How long `TokenIdentifier` caches a result. The cache exists because a client node must ask a server for each check.
 */
const CACHED_MS = 10_000
const CACHED_MAX = 256

/**
 * Identifies the caller of a request by its token where the access rules require none. Only for the audit: an invalid token
 * is ignored, as in a Consul without ACLs.
 */
export class TokenIdentifier {
  /** The cached identities, keyed by the hash of the token. */
  readonly #known = new Map<string, { who: string; until: number }>()

  constructor(private readonly cluster: Pick<Cluster, "checkToken">) {}

  /** `token/<id>` for a valid token, else `nobody`. */
  async identify(request: Pick<AccessRequest, "target" | "headers">): Promise<string> {
    const token = presentedToken(request)
    if (token === null) return "nobody"
    const hash = Bun.SHA256.hash(token, "base64")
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
      await checkToken(this.cluster, token)
      return `token/${id}`
    } catch {
      return "nobody"
    }
  }
}
