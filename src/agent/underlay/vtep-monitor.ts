/**
 * Watches this node's underlay address. A missing address is reported and waited for. If the host was renumbered, the
 * node takes the new address and reports it to the cluster, and the other nodes follow.
 */
import { Timer } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import type { HostFacts } from "../../model/observed.ts"
import type { AgentContext } from "../components.ts"
import { deviceWithAddress, replacementAddress, VTEP_RETRY_MS, VTEP_SETTLE_MS } from "./choose-vtep.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { Problem } from "../../model/node.ts"

export interface VtepMonitorOptions extends Pick<AgentContext, "clock" | "log"> {
  kernel: Pick<Kernel, "hostFacts">
  /** Null: chosen by the node. */
  advertise: string | null
  /** Current address. */
  address: string
  /** Connections from the old address are dead. */
  onRenumbered: () => void
  /** Records the address in the cluster and on disk. */
  report: (address: string) => Promise<void>
}

export class VtepMonitor {
  readonly #o: VtepMonitorOptions
  #address: string
  /** Device that has the address, or had it last; null: never seen. */
  #device: string | null = null
  #missing = false
  /** The cluster has the current address. */
  #reported = true
  #reporting = false
  readonly #timer: Timer

  constructor(options: VtepMonitorOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.check())
    this.#address = options.address
  }

  start(): void {
    this.check()
  }

  problems(): Problem[] {
    if (!this.#missing) return []
    return [
      {
        code: "vtep_missing",
        message: `no interface of this host has this node's address ${this.#address}`,
        hint: "add the address to an interface, or restart the daemon with another --advertise",
        level: "error",
      },
    ]
  }

  /** Call when the host's addresses may have changed. Never throws. */
  check(): void {
    if (this.#timer.isClosed) return
    let facts: HostFacts
    try {
      facts = this.#o.kernel.hostFacts()
    } catch (error) {
      this.#o.log.warn("cannot read this host's addresses", { why: asOvlError(error).message })
      return this.#timer.set(VTEP_RETRY_MS)
    }
    const { advertise } = this.#o
    // The advertised address may appear late; it then replaces the current one.
    if (advertise !== null && advertise !== this.#address && deviceWithAddress(facts, advertise) !== null)
      this.#changeAddress(advertise)
    const device = deviceWithAddress(facts, this.#address)
    if (device === null) return this.#addressMissing(facts)
    if (this.#missing) this.#o.log.info("this node's address is available", { address: this.#address, device })
    this.#device = device
    this.#missing = false
    this.#report()
  }

  close(): void {
    this.#timer.close()
  }

  /** Renumbering removes one address before, or after, it adds the other. */
  #addressMissing(facts: HostFacts): void {
    if (!this.#missing) {
      this.#missing = true
      this.#o.log.warn("this node's address is missing on this host", { address: this.#address })
      return this.#timer.set(VTEP_SETTLE_MS)
    }
    const next = replacementAddress(facts, this.#address, this.#device)
    if (next === null) return this.#timer.set(VTEP_RETRY_MS)
    this.#changeAddress(next)
    this.check()
  }

  #changeAddress(address: string): void {
    this.#o.log.info("this node's address has changed", { before: this.#address, address })
    this.#address = address
    this.#reported = false
    this.#o.onRenumbered()
  }

  #report(): void {
    if (this.#reported || this.#reporting) return
    const address = this.#address
    this.#reporting = true
    this.#o
      .report(address)
      .then(() => {
        this.#reported = address === this.#address
      })
      .catch((error) =>
        this.#o.log.warn("cannot report this node's address, will retry", { why: asOvlError(error).message }),
      )
      .finally(() => {
        this.#reporting = false
        if (!this.#reported) this.#timer.set(VTEP_RETRY_MS)
      })
  }
}
