/**
 * The table `inet ovl-keep`, which has what must hold between an `nft flush ruleset` and the repair of ovl's rules. It
 * belongs to the keeper's socket, so it also lasts while no daemon runs.
 */
import { tryOr } from "../../base/errors.ts"
import { isErrno, LinuxError, nullOnErrno } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { FirewallState } from "../../model/kernel/firewall.ts"
import { FAMILY_INET, NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { transitMarkChains } from "../services/ports/rules.ts"
import { compareContents, contentChanges, type Contents, NO_CONTENTS } from "../tables/contents.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import { type Chain, creationOf, deletionIfExists, deletionOf, hasTable, type Table } from "../tables/table.ts"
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
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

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

/** `Kernel.keepThroughFlush` describes `closedBridges`. */
export interface KeepOptions {
  closedBridges: readonly string[]
  /** True if ovl's chains of every family are in iptables-legacy, which a flush leaves in place. */
  usesOnlyLegacy: boolean
}

function wantedTable(state: FirewallState, { closedBridges, usesOnlyLegacy }: KeepOptions): Table {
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
  return { ...TABLE, ...bridged, chains, sets: NODE_SETS }
}

function isIntact(socket: NetfilterSocket): boolean {
  return compareContents(socket, UNMARK_TABLE, NO_CONTENTS)?.chains.length === 0
}

export class KeptTable {
  #installed: { text: string; nodes: Contents } | null = null
  /** The rules that this kernel does not support. They are not sent again, because a refused transaction is slow. */
  #refusedText: string | null = null
  #hasFailed = false
  /** True from `beginWrite` until the rules are written. */
  #isWriting = false

  constructor(private readonly keeper: Keeper) {}

  /**
   * Implements `Kernel.beginFirewallWrite`. It creates `UNMARK_TABLE` without chains, and `set` fills only a table that
   * still exists. So a flush between the two calls leaves the drops in force.
   */
  beginWrite(state: FirewallState, options: KeepOptions): boolean {
    this.#isWriting = this.#installed !== null || (!this.#hasFailed && wantedTable(state, options).chains.length > 0)
    if (!this.#isWriting) return false
    const begin = (socket: NetfilterSocket) => {
      if (isIntact(socket)) return false
      if (!hasTable(socket, UNMARK_TABLE)) socket.commit(creationOf({ ...UNMARK_TABLE, chains: [] }), FAMILY_INET)
      return true
    }
    return NetfilterSocket.useIfSupported(HOST_NAMESPACE, begin) ?? false
  }

  /** Writes the table, or removes it if it would be empty. A kernel that refuses the table causes no error. */
  set(state: FirewallState, options: KeepOptions, areRulesWritten: boolean): void {
    const table = wantedTable(state, options)
    const text = JSON.stringify([state.servicePorts?.transits, table.chains.map(({ rules }) => rules.map(toText))])
    const isFirst = this.#installed === null && !this.#isWriting
    if (areRulesWritten) this.#isWriting = false
    this.#hasFailed = text === this.#refusedText
    if (this.#hasFailed || table.chains.length === 0) return this.remove()
    const write = () => this.#write(table, text, nodeElements(state.vxlan), { areRulesWritten, isFirst })
    try {
      // A flush between the reading and the transaction fails the transaction, and must not cost the table.
      if (nullOnErrno(["ENOENT"], write) === null) write()
    } catch (error) {
      this.#hasFailed = true
      this.remove()
      if (!(error instanceof LinuxError)) throw error
      if (isErrno(error, "EINVAL", "EOPNOTSUPP")) this.#refusedText = text
    }
  }

  /** `isFirst` means that no table and no `beginWrite` precede this write. */
  #write(table: Table, text: string, nodes: Contents, when: { areRulesWritten: boolean; isFirst: boolean }): void {
    const before = this.#installed
    const owner = this.keeper.socket()
    const changes =
      text === before?.text
        ? contentChanges(table, before.nodes, nodes)
        : [...deletionIfExists(owner, table), ...creationOf(table, true), ...contentChanges(table, NO_CONTENTS, nodes)]
    // Both tables share a transaction, so that a kernel which refuses the kept table gets neither.
    if ((when.areRulesWritten || when.isFirst) && !isIntact(owner)) {
      const ofExisting = deletionIfExists(owner, UNMARK_TABLE)
      if (ofExisting.length > 0 || when.isFirst) changes.unshift(...ofExisting, ...creationOf(UNMARK_TABLE))
    }
    if (before === null) changes.unshift(...deletionIfExists(owner, FORMER_UNMARK_TABLE))
    if (changes.length > 0) owner.commit(changes, FAMILY_INET)
    this.#installed = { text, nodes }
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
