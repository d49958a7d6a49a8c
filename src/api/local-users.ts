/**
 * Decides which users of this host may use Consul's API on a loopback address without a token. The kernel is asked for
 * the owner of the client's socket at each request, because another user may get the same port a moment later. Only
 * the rights of a uid are cached.
 */
import type { Clock } from "../base/clock.ts"
import { OvlError } from "../base/errors.ts"
import { listOf } from "../base/name-list.ts"
import * as systemAccounts from "../linux/host/accounts.ts"
import { daemonAction, restartWith } from "../linux/host/installed-service.ts"
import { newProblem, type Problem } from "../model/problem.ts"

/** Users in this group may use the Unix socket, just as users in the group `docker` may use Docker's socket. */
export const ADMIN_GROUP = "ovl"

/** A change in the host's user databases shows after these times. */
export const ADMITTED_KEPT_MS = 10_000
export const REFUSED_KEPT_MS = 2_000
/** `ovl status` names a user for this long after the last refusal. */
export const REPORTED_MS = 600_000
/** These limits hold against a user with thousands of subordinate uids (subuid(5)). */
export const REFUSED_USERS_MAX = 64
const LOOKUPS_MAX = 8

type TokenAccess = "read" | "write"

interface Rights {
  /** The user's name, or else the uid. */
  name: string
  isAdmitted: boolean
  /** The end of this entry's validity, on the monotonic clock. */
  until: number
}

export class LocalUsers {
  /** The uids that need no lookup. */
  readonly #fixed: ReadonlySet<number | undefined>
  readonly #names: readonly string[]
  readonly #rights = new Map<number, Rights>()
  readonly #lookups = new Map<number, Promise<unknown>>()

  /** `listed` has the names and uids of `--http-users`. */
  constructor(
    private readonly listed: readonly string[],
    private readonly clock: Pick<Clock, "monotonic">,
    private readonly accounts: typeof systemAccounts = systemAccounts,
  ) {
    const { uids = [], names = [] } = Object.groupBy(listed, (user) => (/^\d+$/.test(user) ? "uids" : "names"))
    this.#fixed = new Set([0, process.geteuid?.(), ...uids.map(Number)])
    this.#names = names
  }

  /** Returns true if the user is admitted and no lookup is due. `uid` is null for a socket without a known owner. */
  admitsNow(uid: number | null): boolean {
    return uid !== null && (this.#fixed.has(uid) || (this.#current(uid)?.isAdmitted ?? false))
  }

  /** Returns null if the user is admitted, and otherwise the error `http_user_refused`, which advises a token with `access`. */
  async refusalOf(uid: number | null, access: TokenAccess): Promise<OvlError | null> {
    if (uid === null) return refusal("a caller whose socket is closed or not found (sock_diag)", access)
    if (this.#fixed.has(uid)) return null
    if (!this.#current(uid)) await this.#refresh(uid)
    const rights = this.#rights.get(uid)
    return rights?.isAdmitted ? null : refusal(`the local user ${rights?.name ?? uid}`, access)
  }

  problems(): Problem[] {
    const since = this.clock.monotonic() - REPORTED_MS
    const refused = this.#refused().flatMap(([, { name, until }]) => (until > since ? name : []))
    if (refused.length === 0) return []
    const message = `local users were refused at Consul's API, because they have no token: ${listOf(refused.sort())}`
    const users = [...this.listed, refused.length === 1 ? refused[0] : "USER"].join()
    // The variable overrides the configuration file.
    const step = process.env.OVL_HTTP_USERS
      ? `set OVL_HTTP_USERS=${users} for the daemon, and ${daemonAction("restart")}`
      : restartWith("http-users", users)
    const hint = `if you trust a user with all keys and the catalog, ${step}`
    return [newProblem("http_user_refused", { message, hint })]
  }

  #current(uid: number): Rights | undefined {
    const rights = this.#rights.get(uid)
    return rights && this.clock.monotonic() < rights.until ? rights : undefined
  }

  #refused(): [number, Rights][] {
    return [...this.#rights].filter(([, { isAdmitted }]) => !isAdmitted)
  }

  /** Renews the user's rights. Concurrent requests share one lookup, and beyond LOOKUPS_MAX the former rights stay. */
  #refresh(uid: number): Promise<unknown> | undefined {
    if (!this.#lookups.has(uid) && this.#lookups.size < LOOKUPS_MAX) {
      const lookup = this.#lookUp(uid)
        // The former rights also stay if the lookup fails, so that a slow directory service causes no failover.
        .catch(() => this.#rights.get(uid) ?? { name: String(uid), isAdmitted: false })
        .then((rights) => this.#store(uid, rights))
      this.#lookups.set(uid, lookup)
    }
    return this.#lookups.get(uid)
  }

  async #lookUp(uid: number): Promise<Omit<Rights, "until">> {
    if ((await this.accounts.uidsOf(this.#names)).includes(uid)) return { name: String(uid), isAdmitted: true }
    const { name = String(uid), groups } = await this.accounts.accountOf(uid)
    return { name, isAdmitted: groups.includes(ADMIN_GROUP) }
  }

  #store(uid: number, { name, isAdmitted }: Omit<Rights, "until">): void {
    const until = this.clock.monotonic() + (isAdmitted ? ADMITTED_KEPT_MS : REFUSED_KEPT_MS)
    this.#lookups.delete(uid)
    // The entry moves to the end of the map, so that the oldest refusals are dropped first.
    this.#rights.delete(uid)
    this.#rights.set(uid, { name, isAdmitted, until })
    for (const [oldest] of this.#refused().slice(0, -REFUSED_USERS_MAX)) this.#rights.delete(oldest)
  }
}

function refusal(caller: string, access: TokenAccess): OvlError {
  return new OvlError("http_user_refused", `${caller} needs a token for this request`, {
    hint: `add the user to the daemon's --http-users, or send a token of \`ovl token create --access ${access}\``,
  })
}
