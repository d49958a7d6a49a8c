/**
 * The table `inet ovl-keep`, which has what must hold between an `nft flush ruleset` and the repair of ovl's rules. It
 * belongs to the keeper's socket, so it also lasts while no daemon runs.
 */
import { tryOr } from "../../base/errors.ts"
import { isErrno, LinuxError } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { FirewallState } from "../../model/kernel/firewall.ts"
import { FAMILY_INET } from "../../netlink/nfnetlink.ts"
import { IP_PRIORITY } from "../../netlink/nft-rules.ts"
import { transitMarkChains } from "../services/ports/rules.ts"
import { compareContents, contentChanges, type Contents, NO_CONTENTS } from "../tables/contents.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import { type Chain, creationOf, deletionOf, hasTable, type Table } from "../tables/table.ts"
import { fallbackChains, UNMARK_TABLE } from "./fallback-filter.ts"
import { type Keeper, KEPT_SENDERS_TABLE } from "./keeper.ts"
import { LAST_PRIORITY } from "./forwarding-records.ts"
import { ctState } from "./matches.ts"
import { guardTable } from "./member-guard.ts"
import { ACCEPT, rule, toText } from "./rule.ts"
import { LOOPBACK_GUARD } from "./rules.ts"
import { sourceFilterChain } from "./source-filter.ts"
import { NODE_SETS, nodeElements } from "./vxlan-filter.ts"
import { bridgedMarking } from "./bridged-mark.ts"

const TABLE = { family: "inet", name: "ovl-keep" } as const
/**
 * A killed daemon of 0.6.0 leaves this table. After a downgrade that release deletes it, so `UNMARK_TABLE` has another
 * name: without it, the keeper's table would drop packets.
 */
const FORMER_UNMARK_TABLE: Table = { family: "inet", name: "ovl-unmark", chains: [] }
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
  if (hasPublishedPorts(state)) chains.push(copyOf(LOOPBACK_CHAIN))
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

/** `Kernel.keepThroughFlush` describes the first two fields. */
export interface KeepOptions {
  closedBridges: readonly string[]
  areRulesWritten: boolean
  /** True if ovl's chains of every family are in iptables-legacy, which a flush leaves in place. */
  usesOnlyLegacy: boolean
}

export class KeptTable {
  #installed: { text: string; nodes: Contents } | null = null
  /** The rules that this kernel does not support. They are not sent again, because a refused transaction is slow. */
  #refusedText: string | null = null

  constructor(private readonly keeper: Keeper) {}

  /** Writes the table, or removes it if it would be empty. A kernel that refuses the table causes no error. */
  set(state: FirewallState, { closedBridges, areRulesWritten, usesOnlyLegacy }: KeepOptions): void {
    const hasClosedEgress = closedBridges.length > 0
    const flushable = usesOnlyLegacy ? { ...state, egress: null } : state
    // The fallback keeps connections tracked, so it must keep them translated too.
    const hooks = hasPublishedPorts(state) || flushable.egress || hasClosedEgress ? [HOOKS_CHAIN] : []
    // OVL-GUARD outlasts a flush in iptables-legacy, and would drop bridged packets without their mark.
    const bridged = bridgedMarking({ egress: usesOnlyLegacy ? state.egress : null })
    const chains = [
      ...bridged.chains,
      ...hooks,
      ...keptChains(state, hasClosedEgress),
      ...fallbackChains(flushable, closedBridges),
    ]
    const text = JSON.stringify([state.servicePorts?.transits, chains.map(({ rules }) => rules.map(toText))])
    if (text === this.#refusedText) return this.remove()
    try {
      if (chains.length === 0) this.remove()
      else
        this.#write({ ...TABLE, ...bridged, chains, sets: NODE_SETS }, text, nodeElements(state.vxlan), areRulesWritten)
    } catch (error) {
      this.remove()
      if (!(error instanceof LinuxError)) throw error
      if (isErrno(error, "EINVAL", "EOPNOTSUPP")) this.#refusedText = text
    }
  }

  #write(table: Table, text: string, nodes: Contents, areRulesWritten: boolean): void {
    const before = this.#installed
    const owner = this.keeper.socket()
    this.#installed = { text, nodes }
    const deletion = (each: Table) => (hasTable(owner, each) ? [deletionOf(each)] : [])
    const changes =
      text === before?.text
        ? contentChanges(table, before.nodes, nodes)
        : [...deletion(table), ...creationOf(table, true), ...contentChanges(table, NO_CONTENTS, nodes)]
    // Both tables share a transaction, so that a kernel which refuses the kept table gets neither.
    const mayEndDrops = areRulesWritten || before === null
    if (mayEndDrops && compareContents(owner, UNMARK_TABLE, NO_CONTENTS)?.chains.length !== 0)
      changes.unshift(...deletion(UNMARK_TABLE), ...creationOf(UNMARK_TABLE))
    if (before === null) changes.unshift(...deletion(FORMER_UNMARK_TABLE))
    if (changes.length > 0) owner.commit(changes, FAMILY_INET)
  }

  /** Removes the table, also that of a former daemon, and ends the keeper unless it has another table. */
  remove(): void {
    this.#installed = null
    const owner = this.keeper.existingSocket()
    // The end of the keeper would remove the table too, but only after a grace period.
    if (owner) tryOr(undefined, () => owner.commit([deletionOf(TABLE)], FAMILY_INET))
    if (owner && !hasTable(owner, { family: "inet", name: KEPT_SENDERS_TABLE })) this.keeper.end()
    for (const table of [UNMARK_TABLE, FORMER_UNMARK_TABLE]) new OwnedTable(HOST_NAMESPACE, table).ensure(null)
  }
}
