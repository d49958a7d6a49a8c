/**
 * Waits for a new node's address, because at boot the daemon may start before the network. A cluster cannot be created
 * or joined with an address that does not answer.
 */
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { VTEP_RETRY_MS, VTEP_SETTLE_MS } from "./limits.ts"
import type { Log } from "../../base/log.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { chooseVtep, type Vtep } from "./choose-vtep.ts"

/** A new node that has no address after this time exits; the service manager may start it again. */
export const VTEP_NEW_WAIT_MS = 60_000

export interface WaitForVtepOptions {
  kernel: Pick<Kernel, "hostFacts">
  /** Null: chosen by the node. */
  advertise: string | null
  /** Address of an existing node, which does not wait here; null for a new node. */
  known: string | null
  clock: Clock
  log: Log
  /** Resolves when the daemon should stop, which ends the wait. */
  stopped: Promise<unknown>
}

/** As `chooseVtep`, but throws `address_unknown` only after VTEP_NEW_WAIT_MS or when the daemon should stop. */
export async function waitForVtep(options: WaitForVtepOptions): Promise<Vtep> {
  const { kernel, advertise, known, clock, log } = options
  const until = clock.monotonic() + VTEP_NEW_WAIT_MS
  let stopped = false
  void options.stopped.then(() => {
    stopped = true
  })
  for (let waited = false; ; waited = true) {
    try {
      const vtep = chooseVtep(kernel.hostFacts(), advertise, known)
      if (!waited) return vtep
      log.info("the advertised address is available", { address: vtep.address })
      // Allow time for the rest of the network configuration, such as routes to the servers.
      await pause(VTEP_SETTLE_MS, options)
      return vtep
    } catch (error) {
      if (!isAddressUnknown(error) || stopped || clock.monotonic() >= until) throw error
      if (!waited)
        log.warn("waiting for the advertised address", {
          why: error.message,
          hint: error.hint,
          seconds: VTEP_NEW_WAIT_MS / 1_000,
        })
    }
    await pause(VTEP_RETRY_MS, options)
  }
}

function isAddressUnknown(error: unknown): error is OvlError {
  return error instanceof OvlError && error.code === "address_unknown"
}

function pause(ms: number, { clock, stopped }: WaitForVtepOptions): Promise<unknown> {
  let cancel = () => {}
  const elapsed = new Promise<void>((resolve) => {
    cancel = clock.after(ms, resolve)
  })
  return Promise.race([elapsed, stopped]).finally(() => cancel())
}
