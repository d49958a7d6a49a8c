/** This server's lease in etcd, and the key that shows it to the others. A leader leads only as long as both exist. */
import { Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { EtcdContext } from "./context.ts"
import { put } from "./gateway.ts"

const RENEWALS_PER_TTL = 10

export class ServerLease {
  /** The lease's id; null without a lease, and from the moment at which etcd may have let it expire. */
  id: string | null = null
  /** The last lease that etcd has granted. It may still hold this server's key while `id` is null. */
  #granted: string | null = null
  readonly #renewal: Timer
  readonly #expiry: Timer

  constructor(
    private readonly context: EtcdContext,
    private readonly onLost: () => void,
  ) {
    this.#renewal = new Timer(context.clock, () => this.#renew())
    this.#expiry = new Timer(context.clock, () => this.drop())
    this.#renewal.repeat(context.leaseMs / RENEWALS_PER_TTL)
  }

  /**
   * Takes a new lease. It revokes `earlier`, the lease that this server's key has now, so that nobody awaits its
   * expiry.
   */
  async acquire(earlier: string | undefined): Promise<void> {
    const { gateway, keys, self, leaseMs, clock, log } = this.context
    this.drop()
    if (earlier) await this.#revoke(earlier)
    const startedAt = clock.monotonic()
    const { ID, TTL } = await gateway.call<{ ID: string; TTL: string }>("lease/grant", { TTL: leaseMs / 1_000 })
    if (this.#renewal.isClosed) return
    // The granted TTL may exceed the requested one: etcd grants at least 1.5 times its election timeout.
    const grantedMs = 1_000 * Number(TTL)
    if (grantedMs > leaseMs) log.info("etcd has granted a longer lease, which delays a failover", { seconds: TTL })
    this.#granted = ID
    await gateway.transact([], [put(keys.server(self), "", ID)])
    this.id = ID
    this.#expiry.set(startedAt + grantedMs - clock.monotonic())
  }

  /** Stops using and renewing the lease. */
  drop(): void {
    if (this.id === null) return
    this.id = null
    this.#expiry.cancel()
    this.onLost()
  }

  async close(): Promise<void> {
    const id = this.#granted
    this.#granted = null
    this.#renewal.close()
    this.#expiry.close()
    this.drop()
    if (id) await this.#revoke(id)
  }

  /** Revokes a lease. A failure is only logged, because the lease then expires by itself. */
  async #revoke(id: string): Promise<void> {
    const { gateway, log } = this.context
    await gateway
      .call("lease/revoke", { ID: id })
      .catch((why) => log.debug("lease not revoked", { why: messageOf(why) }))
  }

  async #renew(): Promise<void> {
    const { gateway, clock } = this.context
    const { id } = this
    if (id === null) return
    const startedAt = clock.monotonic()
    const answer = await gateway.call<{ TTL?: string }>("lease/keepalive", { ID: id }).catch(() => null)
    if (answer === null || id !== this.id) return
    const grantedMs = 1_000 * Number(answer.TTL ?? 0)
    if (grantedMs > 0) this.#expiry.set(startedAt + grantedMs - clock.monotonic())
    else this.drop()
  }
}
