/** Ends this node's WireGuard clients when their `--ttl` has passed. That needs no server. */
import { steadyTime, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import type { AgentContext, Component } from "../components.ts"

/** The wall clock is read at least this often while a client has an expiry, because timers do not follow its steps. */
export const EXPIRY_CHECK_MS = 10_000

/** Returns the time at which the client expires, in milliseconds since the epoch, or infinity. */
export function expiryOf({ owner }: Pick<EndpointRecord, "owner">): number {
  return owner?.expires === undefined ? Number.POSITIVE_INFINITY : Date.parse(owner.expires)
}

export interface ClientExpiryOptions extends Pick<AgentContext, "clock" | "log"> {
  events: Pick<AgentContext["events"], "emit">
  clientNamespaces: { allClients(): EndpointRecord[]; applyBatch(): void }
  detach(endpointId: string): Promise<unknown>
}

export class ClientExpiry implements Component {
  readonly #timer: Timer
  readonly #steadyNow: () => number
  /** The ids of the endpoints that are being detached. */
  readonly #detaching = new Set<string>()
  /** The time of the last check, in milliseconds since the epoch. */
  #checkedAt = 0

  constructor(private readonly deps: ClientExpiryOptions) {
    this.#timer = new Timer(deps.clock, () => this.#check())
    this.#steadyNow = steadyTime(deps.clock)
  }

  applyBatch(): void {
    this.#schedule()
  }

  close(): void {
    this.#timer.close()
  }

  #schedule(): void {
    const { clientNamespaces, clock } = this.deps
    const expiries = clientNamespaces.allClients().map(expiryOf).filter(Number.isFinite)
    if (expiries.length === 0) return this.#timer.cancel()
    const next = Math.min(this.#checkedAt + EXPIRY_CHECK_MS, ...expiries.filter((each) => each > this.#checkedAt))
    this.#timer.set(Math.min(Math.max(0, next - clock.now()), EXPIRY_CHECK_MS))
  }

  #check(): void {
    const { clientNamespaces, clock } = this.deps
    this.#checkedAt = clock.now()
    // The namespaces leave expired clients out, so the access ends before a server is asked.
    clientNamespaces.applyBatch()
    // A clock that has jumped ahead ends the access, but deletes no client, because the clock may be corrected.
    const limit = Math.min(this.#checkedAt, this.#steadyNow() + EXPIRY_CHECK_MS)
    for (const client of clientNamespaces.allClients())
      if (expiryOf(client) <= limit && !this.#detaching.has(client.id)) void this.#detach(client)
    this.#schedule()
  }

  async #detach(client: EndpointRecord): Promise<void> {
    const { detach, events, log } = this.deps
    const { id, name } = client
    this.#detaching.add(id)
    try {
      await detach(id)
      events.emit("endpoint_expired", `WireGuard client ${name} has expired`, { endpoint: name }, tenantOf(client))
    } catch (error) {
      log.warn("cannot remove an expired WireGuard client, will retry", { endpoint: name, why: messageOf(error) })
    } finally {
      this.#detaching.delete(id)
    }
  }
}
