/**
 * Decides whether the host with the founder's name may found a cluster. The host may be a rebuilt one whose cluster still
 * exists, or one of two with that name. Neither a caller nor an unproven server can be verified, so they delay the
 * founding only for as long as they are observed.
 */
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { hostOf } from "../../transport/address.ts"
import { type Finding, failuresOf } from "./survey.ts"

/** How long the founder watches for a cluster. A node that has lost its server calls it every few seconds. */
export const WATCH_MS = 10_000
/** How long a node's call delays the founding, so that a restart of that node does not end the delay. */
export const CALL_REMEMBERED_MS = 60_000

const IF_REBUILT =
  "if this host was rebuilt, remove its former node on a server, and join with --server and a token of `ovl token create --role server`, or restore a backup"

export class FoundingGuard {
  readonly #clock: Pick<Clock, "monotonic">
  /** The start of the present series of surveys without another server, on the monotonic clock. */
  #aloneSince: number | null = null
  #lastCall: { caller: string; at: number } | null = null

  constructor(clock: Pick<Clock, "monotonic">) {
    this.#clock = clock
  }

  /** Records that a node with a certificate has connected to this host's peer port. */
  called(name: string, address: string): void {
    // The first caller stays in the message, which would otherwise change, and be logged again, at each call.
    const caller = this.#recentCaller() ?? `${name} (${hostOf(address)})`
    this.#lastCall = { caller, at: this.#clock.monotonic() }
  }

  /**
   * Throws `founding_delayed` unless the host may found now. `self.key` is the hash of the key of this host's listener.
   * `self.isListed` says that SERVER has this host's public address, which the host may be unable to reach itself.
   */
  check(findings: readonly Finding[], self: { key: string; isListed: boolean }): void {
    const now = this.#clock.monotonic()
    const others = findings.filter(({ serverKey }) => serverKey !== undefined && serverKey !== self.key)
    if (others.length > 0) {
      this.#aloneSince = null
      throw delayed(`another server answers: ${failuresOf(others)}`, `${IF_REBUILT}; otherwise stop that server`)
    }
    this.#aloneSince ??= now
    const caller = this.#recentCaller()
    if (caller !== null)
      throw delayed(
        `node ${caller} of an existing cluster calls this host as its server`,
        `${IF_REBUILT}; otherwise stop the nodes of that cluster`,
      )
    if (!self.isListed && !findings.some(({ serverKey }) => serverKey === self.key))
      throw delayed(
        `no address of SERVER leads to this host: ${failuresOf(findings)}`,
        "check that no other host has this name, and that SERVER has this host's name, address or --public-address",
      )
    if (now - this.#aloneSince < WATCH_MS)
      throw delayed(`watching for an existing cluster for ${WATCH_MS / 1_000} s first`, "no action is needed")
  }

  #recentCaller(): string | null {
    const call = this.#lastCall
    return call !== null && this.#clock.monotonic() - call.at < CALL_REMEMBERED_MS ? call.caller : null
  }
}

function delayed(why: string, hint: string): OvlError {
  return new OvlError("founding_delayed", `not founding a cluster yet: ${why}`, { hint })
}
