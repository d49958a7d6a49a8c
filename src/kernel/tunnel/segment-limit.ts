/**
 * Manages the table `netdev ovl-mss` in a network's namespace. It lowers the MSS that other nodes' workloads announce, so
 * that this node's workloads send them smaller TCP segments. The table ends with the daemon's process.
 */
import { SEGMENT_LIMIT_TABLE } from "../../model/kernel/firewall.ts"
import { type NamespacePath, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import { link } from "../../netlink/index.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { network, TCP_SYN } from "../firewall/matches.ts"
import { clampMss, rule } from "../firewall/rule.ts"
import { OwnedTable, type TableContext } from "../tables/owned-table.ts"
import type { RulesetHandle } from "../tables/ruleset-handle.ts"
import type { Table } from "../tables/table.ts"

/** The chain runs before that of the fast path, which takes frames past the bridge. */
const PRIORITY = -10

function tableOf(mtu: number | null): Table {
  const rulesOf = (bytes: number) => FAMILIES.map((family) => rule([network(family), TCP_SYN], clampMss(bytes, family)))
  const hook = { name: "from-vxlan", hook: "ingress", device: VXLAN_NAME, priority: PRIORITY } as const
  const chains = mtu === null ? [] : [{ ...hook, rules: rulesOf(mtu) }]
  return { family: "netdev", name: SEGMENT_LIMIT_TABLE, endsWithProcess: true, chains }
}

export class SegmentLimit {
  /** The index of the device to which each namespace's chain is attached. Some kernels keep a chain whose device is gone. */
  readonly #attachedTo = new WeakMap<RulesetHandle, number>()

  constructor(private readonly context: TableContext) {}

  /** Implements `TunnelDriver.limitSegments`. */
  apply(ns: NamespacePath, mtu: number | null): void {
    this.context.namespaces.with(ns, ({ socket, ruleset }) => {
      const index = link.indexOf(socket, VXLAN_NAME)
      const table = new OwnedTable(ns, tableOf(index === null ? null : mtu), { context: this.context })
      if (index === this.#attachedTo.get(ruleset)) table.ensure()
      else table.replace()
      if (index !== null) this.#attachedTo.set(ruleset, index)
    })
  }
}
