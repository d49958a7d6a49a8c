/**
 * Watches this node's underlay address. A missing address is reported and waited for. If the host was renumbered, the
 * node takes the new address and reports it to the cluster, and the other nodes follow. In a network that has only the
 * other address family, the node uses that family until its own family is back.
 */
import { Timer } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { restartWith } from "../../linux/host/installed-service.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import type { AgentContext } from "../components.ts"
import type { UnderlayDevice } from "../../model/nodes/underlay-device.ts"
import { describeDevice, deviceWithAddress, replacementAddress, VTEP_RETRY_MS, VTEP_SETTLE_MS } from "./choose-vtep.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/**
 * How long the node's address family must be missing before it takes the other family. DHCP is often slower than SLAAC.
 */
export const VTEP_FAMILY_WAIT_MS = 10_000

export interface VtepMonitorOptions extends Pick<AgentContext, "clock" | "log"> {
  kernel: Pick<Kernel, "hostFacts">
  /** The device of this node's address, which is kept over restarts. `save` throws the disk's error. */
  underlayDevice: { load(): UnderlayDevice | undefined; save(device: UnderlayDevice): void }
  /** The address that the user gave, or null if the node chooses its address. */
  advertise: string | null
  /** The node's address when the monitor starts. */
  address: string
  /** Whether the cluster can serve this node with an address of the other family. */
  canUseFamily: (family: Family) => boolean
  /** Called when the node's address has changed, which kills the connections from the old address. */
  onRenumbered: () => void
  /** Records the address in the cluster and on disk. */
  report: (address: string) => Promise<void>
}

export class VtepMonitor {
  #address: string
  /** The device that has the address, or had it last. Undefined if no address was ever seen. */
  #underlay: UnderlayDevice | undefined
  #missingSince: number | null = null
  /** The family of the address at the start. */
  readonly #ownFamily: Family
  /** Whether the cluster has recorded the current address. */
  #reported = true
  #reporting = false
  readonly #timer: Timer

  constructor(private readonly deps: VtepMonitorOptions) {
    this.#timer = new Timer(deps.clock, () => this.check())
    this.#address = deps.address
    this.#underlay = deps.underlayDevice.load()
    this.#ownFamily = familyOf(deps.address)
  }

  start(): void {
    this.check()
  }

  problems(): Problem[] {
    if (this.#missingSince === null) return []
    const remedy = this.#underlay?.isSeparate
      ? `bring up ${this.#underlay.device}, which had the address`
      : "add the address to an interface"
    return [
      newProblem("vtep_missing", {
        message: `no interface of this host has this node's address ${this.#address}`,
        hint: `${remedy}, or ${restartWith("advertise", "ADDR")}`,
      }),
    ]
  }

  /**
   * Checks that the host still has the node's address, and switches to another where that is due. Call when the host's
   * addresses may have changed. Never throws.
   */
  check(): void {
    if (this.#timer.isClosed) return
    let facts: HostFacts
    try {
      facts = this.deps.kernel.hostFacts()
    } catch (error) {
      this.deps.log.warn("cannot read this host's addresses", { why: asOvlError(error).message })
      return this.#timer.set(VTEP_RETRY_MS)
    }
    const preferred = this.#preferredAddress(facts)
    if (preferred !== null && preferred !== this.#address) this.#changeAddress(preferred)
    const device = deviceWithAddress(facts, this.#address)
    if (device === null) return this.#addressMissing(facts)
    if (this.#missingSince !== null)
      this.deps.log.info("this node's address is available", { address: this.#address, device })
    this.#noteDevice(facts, device)
    this.#missingSince = null
    this.#report()
  }

  close(): void {
    this.#timer.close()
  }

  /** Judges the device once for each address, so that a default route that moves later changes nothing. */
  #noteDevice(facts: HostFacts, device: string): void {
    if (this.#underlay?.address === this.#address && this.#underlay.device === device) return
    const { advertise, underlayDevice, log } = this.deps
    this.#underlay = describeDevice(facts, this.#address, device, advertise !== null)
    try {
      underlayDevice.save(this.#underlay)
    } catch (error) {
      log.warn("cannot save the device of this node's address", { why: asOvlError(error).message })
    }
  }

  /**
   * Returns an address to switch to, or null: the advertised address, which may appear late, or an address of the
   * node's original family when that family is back.
   */
  #preferredAddress(facts: HostFacts): string | null {
    const { advertise } = this.deps
    if (advertise !== null) return deviceWithAddress(facts, advertise) === null ? null : advertise
    if (familyOf(this.#address) === this.#ownFamily) return null
    return replacementAddress(facts, this.#ownFamily, this.#underlay)
  }

  /**
   * Handles a missing address. It waits before choosing a replacement, because renumbering may remove the old address
   * before it adds the new address.
   */
  #addressMissing(facts: HostFacts): void {
    const { advertise, canUseFamily, clock } = this.deps
    if (this.#missingSince === null) {
      this.#missingSince = clock.monotonic()
      this.deps.log.warn("this node's address is missing on this host", { address: this.#address })
      return this.#timer.set(VTEP_SETTLE_MS)
    }
    const family = familyOf(this.#address)
    const other = family === 4 ? 6 : 4
    const isOverdue = advertise === null && clock.monotonic() - this.#missingSince >= VTEP_FAMILY_WAIT_MS
    const next =
      replacementAddress(facts, family, this.#underlay) ??
      (isOverdue && canUseFamily(other) ? replacementAddress(facts, other, this.#underlay) : null)
    if (next === null) return this.#timer.set(VTEP_RETRY_MS)
    this.#changeAddress(next)
    this.check()
  }

  #changeAddress(address: string): void {
    this.deps.log.info("this node's address has changed", { before: this.#address, address })
    this.#address = address
    this.#reported = false
    this.deps.onRenumbered()
  }

  #report(): void {
    if (this.#reported || this.#reporting) return
    const address = this.#address
    this.#reporting = true
    this.deps
      .report(address)
      .then(() => {
        this.#reported = address === this.#address
      })
      .catch((error) =>
        this.deps.log.warn("cannot report this node's address, will retry", { why: asOvlError(error).message }),
      )
      .finally(() => {
        this.#reporting = false
        if (!this.#reported) this.#timer.set(VTEP_RETRY_MS)
      })
  }
}
