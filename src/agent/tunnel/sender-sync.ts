/** Keeps the filter of the tunnel's senders as desired. It reaches the kernel only for a change or a recheck. */
import type { TunnelDriver } from "../../kernel/kernel.ts"
import type { TunnelSenders } from "../../model/tunnel/senders.ts"
import type { PassOptions } from "./tunnel.ts"

export class SenderSync {
  readonly #driver: Pick<TunnelDriver, "filterSenders">
  readonly #onRepair: (objects: readonly string[]) => void
  /** Undefined while it is unknown what the kernel has. */
  #written: TunnelSenders | null | undefined

  constructor(driver: Pick<TunnelDriver, "filterSenders">, onRepair: (objects: readonly string[]) => void) {
    this.#driver = driver
    this.#onRepair = onRepair
  }

  /** A stale catalog must not undo a narrowing, so it only replaces a missing filter. Errors: tunnel_failed. */
  ensure(senders: TunnelSenders, { recheck, isSynced }: PassOptions): void {
    const isSame = Bun.deepEquals(senders, this.#written)
    if (isSame && !recheck) return
    const keepsPresent = !isSynced && this.#written === undefined
    this.#written = undefined
    const changed = this.#driver.filterSenders(senders, keepsPresent)
    if (!keepsPresent || changed.length > 0) this.#written = senders
    if (isSame) this.#onRepair(changed)
  }

  /** Call when the devices have no limited peer. Errors: tunnel_failed. */
  remove(): void {
    if (this.#written !== null) this.#driver.filterSenders(null)
    this.#written = null
  }
}
