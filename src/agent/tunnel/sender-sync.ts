/** Maintains the filter of source addresses on the tunnel. The kernel is accessed only for a change or a recheck. */
import type { TunnelDriver } from "../../kernel/kernel.ts"
import type { TunnelSenders } from "../../model/tunnel/senders.ts"
import type { PassOptions } from "./tunnel.ts"

export class SenderSync {
  /** The filter last written to the kernel. Null means no filter, and undefined that the kernel's state is unknown. */
  #written: TunnelSenders | null | undefined

  constructor(
    private readonly driver: Pick<TunnelDriver, "filterSenders">,
    private readonly onRepair: (objects: readonly string[]) => void,
  ) {}

  /**
   * Writes the filter. Stale cluster state must not undo a tightened limit, so until `isSynced` a filter left by an
   * earlier run is kept, and only a missing filter is written. Errors: tunnel_failed.
   */
  ensure(senders: TunnelSenders, { recheck, isSynced }: PassOptions): void {
    const isSame = Bun.deepEquals(senders, this.#written)
    if (isSame && !recheck) return
    const keepsPresent = !isSynced && this.#written === undefined
    this.#written = undefined
    const changed = this.driver.filterSenders(senders, keepsPresent)
    if (!keepsPresent || changed.length > 0) this.#written = senders
    if (isSame) this.onRepair(changed)
  }

  /** Removes the filter. Call when no peer of the devices is limited to tenants. Errors: tunnel_failed. */
  remove(): void {
    if (this.#written !== null) this.driver.filterSenders(null)
    this.#written = null
  }
}
