/**
 * Watches this node's underlay address. A missing address is reported and waited for. If the host was renumbered, the
 * node takes the new address and reports it to the cluster, and the other nodes follow. In a network that has only the
 * other address family, it uses that one until its own is back.
 */
import { Timer } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import type { AgentContext } from "../components.ts"
import { deviceWithAddress, replacementAddress, VTEP_RETRY_MS, VTEP_SETTLE_MS } from "./choose-vtep.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { Problem } from "../../model/node.ts"

/** How long the node's family must be missing before it takes the other one: DHCP is often slower than SLAAC. */
export const VTEP_FAMILY_WAIT_MS = 10_000

export interface VtepMonitorOptions extends Pick<AgentContext, "clock" | "log"> {
  kernel: Pick<Kernel, "hostFacts">
  /** Null: chosen by the node. */
  advertise: string | null
  /** Current address. */
  address: string
  /** Whether the cluster can serve this node with an address of the other family. */
  canUseFamily: (family: Family) => boolean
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
  #missingSince: number | null = null
  /** The family of the address at the start. */
  readonly #ownFamily: Family
  /** The cluster has the current address. */
  #reported = true
  #reporting = false
  readonly #timer: Timer

  constructor(options: VtepMonitorOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.check())
    this.#address = options.address
    this.#ownFamily = familyOf(options.address)
  }

  start(): void {
    this.check()
  }

  problems(): Problem[] {
    if (this.#missingSince === null) return []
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
    const preferred = this.#preferredAddress(facts)
    if (preferred !== null && preferred !== this.#address) this.#changeAddress(preferred)
    const device = deviceWithAddress(facts, this.#address)
    if (device === null) return this.#addressMissing(facts)
    if (this.#missingSince !== null)
      this.#o.log.info("this node's address is available", { address: this.#address, device })
    this.#device = device
    this.#missingSince = null
    this.#report()
  }

  close(): void {
    this.#timer.close()
  }

  /** The advertised address may appear late, and the node's own family may return. */
  #preferredAddress(facts: HostFacts): string | null {
    const { advertise } = this.#o
    if (advertise !== null) return deviceWithAddress(facts, advertise) === null ? null : advertise
    return familyOf(this.#address) === this.#ownFamily ? null : replacementAddress(facts, this.#ownFamily, null)
  }

  /** Renumbering removes one address before, or after, it adds the other. */
  #addressMissing(facts: HostFacts): void {
    const { advertise, canUseFamily, clock } = this.#o
    if (this.#missingSince === null) {
      this.#missingSince = clock.monotonic()
      this.#o.log.warn("this node's address is missing on this host", { address: this.#address })
      return this.#timer.set(VTEP_SETTLE_MS)
    }
    const family = familyOf(this.#address)
    const other = family === 4 ? 6 : 4
    const isOverdue = advertise === null && clock.monotonic() - this.#missingSince >= VTEP_FAMILY_WAIT_MS
    const next =
      replacementAddress(facts, family, this.#device) ??
      (isOverdue && canUseFamily(other) ? replacementAddress(facts, other, null) : null)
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
