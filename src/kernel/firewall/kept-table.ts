/**
 * The table `inet ovl-keep`, which has what must hold between an `nft flush ruleset` and the repair of ovl's rules. A
 * flush skips a table that belongs to a socket (Linux 5.12), so the table lasts as long as the daemon.
 */
import { tryOr } from "../../base/errors.ts"
import { LinuxError } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { FirewallState } from "../../model/kernel/firewall.ts"
import { FAMILY_INET, NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { IP_PRIORITY } from "../../netlink/nft-rules.ts"
import { transitMarkChains } from "../services/ports/rules.ts"
import { type Chain, creationOf, deletionOf } from "../tables/table.ts"
import { LAST_PRIORITY } from "./forwarding-records.ts"
import { ctState } from "./matches.ts"
import { guardTable } from "./member-guard.ts"
import { ACCEPT, rule, toText } from "./rule.ts"
import { LOOPBACK_GUARD } from "./rules.ts"
import { sourceFilterChain } from "./source-filter.ts"

const TABLE = { family: "inet", name: "ovl-keep" } as const
const DELETION = deletionOf(TABLE)
/**
 * This chain changes no packet, and keeps the open connections of published ports alive. The kernel unregisters the
 * conntrack hooks with the last rule that uses them, and the NAT hooks with the last NAT chain. A client's next packet
 * would then reach the host's own stack, which resets the connection. A single NAT chain registers NAT at all hooks of
 * both families (nf_nat_register_fn).
 */
const HOOKS_CHAIN: Chain = {
  name: "hooks",
  type: "nat",
  hook: "prerouting",
  priority: IP_PRIORITY.dnat + 1,
  rules: [rule([ctState("NEW")], ACCEPT)],
}
const LOOPBACK_CHAIN: Chain = {
  name: "loopback",
  hook: "prerouting",
  priority: IP_PRIORITY.raw,
  rules: [LOOPBACK_GUARD],
}

function keptChains(state: FirewallState, hasClosedEgress: boolean): Chain[] {
  const { egress, hostMembers = [] } = state
  const transits = state.servicePorts?.transits ?? []
  const chains: Chain[] = []
  if (hasPublishedPorts(state)) chains.push(HOOKS_CHAIN, copyOf(LOOPBACK_CHAIN))
  if (transits.length > 0) chains.push(...transitMarkChains(transits))
  // A flush removes source NAT with the filter of egress, and the repair restores the filter first.
  if (egress && hasClosedEgress) chains.push(copyOf({ ...sourceFilterChain(egress), priority: LAST_PRIORITY }))
  if (hostMembers.length > 0) chains.push(...guardTable(hostMembers).chains.map(copyOf))
  return chains
}

/** Returns a copy that runs after its original, so that it drops packets only while the original is missing. */
function copyOf(chain: Chain): Chain {
  return { ...chain, name: `guard-${chain.name}`, priority: chain.priority + 1 }
}

export function hasPublishedPorts({ servicePorts, egress }: FirewallState): boolean {
  return servicePorts !== undefined || (egress?.published.length ?? 0) > 0
}

export class KeptTable {
  #installed: { text: string; owner: NetfilterSocket } | null = null

  /** Writes the table, or removes it if it would be empty. A kernel that refuses the table causes no error. */
  set(state: FirewallState | null, hasClosedEgress = false): void {
    const chains = state ? keptChains(state, hasClosedEgress) : []
    if (chains.length === 0) return this.#remove()
    const text = JSON.stringify([state?.servicePorts?.transits, chains.map(({ rules }) => rules.map(toText))])
    if (text === this.#installed?.text) return
    try {
      const deletion = this.#installed ? [DELETION] : []
      const owner = this.#installed?.owner ?? NetfilterSocket.open(HOST_NAMESPACE)
      this.#installed = { text, owner }
      owner.commit([...deletion, ...creationOf({ ...TABLE, chains }, true)], FAMILY_INET)
    } catch (error) {
      this.#remove()
      if (!(error instanceof LinuxError)) throw error
    }
  }

  #remove(): void {
    if (this.#installed === null) return
    const { owner } = this.#installed
    this.#installed = null
    // Closing the socket would remove the table too, but only after a grace period.
    tryOr(undefined, () => owner.commit([DELETION], FAMILY_INET))
    owner.release()
  }
}
