import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { ClientExpiry, EXPIRY_CHECK_MS } from "./client-expiry.ts"

const TTL_MS = 3_600_500

class SteppedClock extends ManualClock {
  stepMs = 0
  override now = () => this.monotonic() + this.stepMs
}

/** Starts the component with one client that expires and one that does not. */
function start() {
  const clock = new SteppedClock()
  const expires = new Date(clock.now() + TTL_MS).toISOString()
  const clients = [{ id: "guest", owner: { expires } }, { id: "phone" }] as EndpointRecord[]
  const seen = { detached: [] as string[], reconciledAt: 0 }
  const applyBatch = () => {
    seen.reconciledAt = clock.now()
  }
  const expiry = new ClientExpiry({
    clock,
    log: silentLog,
    events: { emit() {} },
    clientNamespaces: { allClients: () => clients.filter(({ id }) => !seen.detached.includes(id)), applyBatch },
    detach: async (id) => void seen.detached.push(id),
  })
  expiry.applyBatch()
  return { clock, seen, expiresAt: Date.parse(expires) }
}

test("a client is detached when it expires, and no timer remains for the others", () => {
  const { clock, seen } = start()
  clock.advance(TTL_MS - 1)
  expect(seen.detached).toEqual([])
  clock.advance(1)
  expect({ detached: seen.detached, timers: clock.timers }).toEqual({ detached: ["guest"], timers: 0 })
})

test("a clock that jumps past the expiry has the peers reconciled, but deletes no client", () => {
  const { clock, seen, expiresAt } = start()
  clock.advance(1)
  clock.stepMs = 2 * TTL_MS
  clock.advance(EXPIRY_CHECK_MS)
  expect(seen.reconciledAt).toBeGreaterThan(expiresAt)
  expect(seen.detached).toEqual([])
})
