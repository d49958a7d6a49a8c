/**
 * Keeps the guard of the host's own endpoints in step with the catalog. It is written at once and apart from the host's
 * other rules, so that neither a slow nor a failing iptables leaves the host open.
 */
import { MEMBER_TABLE } from "../../model/kernel/firewall.ts"
import { hostEndpoints, hostMembers } from "../../overlay/desired-rules.ts"
import type { AgentContext } from "../components.ts"
import type { EndpointPresence } from "./endpoint-presence.ts"
import type { RepairTracker } from "./repair-tracker.ts"

const STEP = "guard of the host"

export interface HostGuardOptions extends Pick<AgentContext, "nodeId" | "catalog" | "kernel"> {
  presence: EndpointPresence
  repairs: RepairTracker
  /** Called when the guard cannot be written any more. A reconcile then removes the interfaces. */
  onFailed: () => void
}

export class HostGuard {
  readonly #o: HostGuardOptions
  /** The members of the last write, as JSON. */
  #written: string | null = null
  /** False once the kernel is known to have no guard, so that a host without such endpoints reads nothing. */
  #mayExist = true

  constructor(options: HostGuardOptions) {
    this.#o = options
  }

  /** Call before an interface of the host is created. Errors: host_guard_refused. */
  write(): void {
    const { catalog, nodeId, kernel, repairs } = this.#o
    const members = hostMembers(catalog, nodeId)
    if (members.length === 0 && !this.#mayExist) return
    const text = JSON.stringify(members)
    const found = kernel.guardMembers(members)
    if (found.hasChanged && found.exists && text === this.#written) {
      const finding = { object: `table inet ${MEMBER_TABLE}`, expected: "as ovl made it", found: "missing or changed" }
      repairs.record({ findings: [finding], plan: `nf_tables: replace table inet ${MEMBER_TABLE}` })
    }
    this.#written = text
    this.#mayExist = found.exists
  }

  /** As `write`, but a failure is kept in `repairs`, and the host's endpoints stay out of the kernel while it lasts. */
  check(): void {
    const { catalog, nodeId, presence, repairs, onFailed } = this.#o
    const hadFailed = presence.unguarded.size > 0
    presence.unguarded.clear()
    try {
      this.write()
      repairs.succeeded(STEP)
    } catch (error) {
      repairs.failed(STEP, error)
      for (const { id } of hostEndpoints(catalog, nodeId)) presence.unguarded.add(id)
      if (!hadFailed && presence.unguarded.size > 0) onFailed()
    }
  }
}
