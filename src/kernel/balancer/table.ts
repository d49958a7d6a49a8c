/** Writes, changes and compares the table of a network's services. `rules.ts` has its contents. */
import type { BalancerState } from "../../model/balancer.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/dataplane.ts"
import { NetfilterSocket, type NftChange } from "../../netlink/nfnetlink.ts"
import { flushConnections } from "../firewall/conntrack.ts"
import { replaceTable } from "../firewall/nft-table.ts"
import { contentChanges, contentDifference, NO_CONTENTS } from "../firewall/table-contents.ts"
import { baseTable, contentsOf } from "./rules.ts"

/** In one transaction; null removes the table. Throws `LinuxError`. */
export function writeBalancerTable(ns: NamespacePath, state: BalancerState | null): void {
  if (state === null) replaceTable(ns, { ...baseTable(), chains: [] })
  else replaceTable(ns, baseTable(), contentChanges(baseTable(), NO_CONTENTS, contentsOf(state)))
}

/** Uses every module that services need. Call it in a temporary namespace. Throws if one is missing. */
export function tryBalancer(): void {
  const members = ["192.0.2.2", "192.0.2.3"].map((ip) => ({ ip, health: "passing" as const }))
  const ports = [{ port: 80, target: 80, protocol: "tcp" as const }]
  writeBalancerTable(HOST_NAMESPACE, { addresses: [{ vip: "192.0.2.1", mac: "", ports, members }], members: [] })
  if (!NetfilterSocket.use(HOST_NAMESPACE, flushConnections)) throw new Error("nf_conntrack_netlink is not available")
}

/** Only what differs. A chain that stays keeps its counters. */
export function balancerChanges(before: BalancerState, after: BalancerState): NftChange[] {
  return contentChanges(baseTable(), contentsOf(before), contentsOf(after))
}

/** As `contentDifference`. */
export function balancerDifference(socket: NetfilterSocket, state: BalancerState): string[] | null {
  return contentDifference(socket, baseTable(), contentsOf(state))
}
