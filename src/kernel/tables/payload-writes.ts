/**
 * Finds out whether rules may write to a packet's headers. Linux 7.3 refuses that in a user namespace
 * (nft_payload_set_init in net/netfilter/nft_payload.c), where ovl uses NAT instead.
 */
import { isErrno } from "../../linux/errno.ts"
import { hasAllIds } from "../../linux/host/user-namespace.ts"
import { FAMILY_INET, NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { setPayload } from "../../netlink/nft-rules.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { DESTINATION_PORT } from "../firewall/matches.ts"
import { rule } from "../firewall/rule.ts"
import { creationOf, deletionOf, type Table } from "./table.ts"

let isAllowed: boolean | undefined

export function mayWritePayload(): boolean {
  isAllowed ??= hasAllIds() || !isRefused()
  return isAllowed
}

/** Creates and deletes such a rule in one transaction, so that no packet meets it. */
function isRefused(): boolean {
  const write = { text: "th dport set th dport", netlink: () => setPayload(DESTINATION_PORT, DESTINATION_PORT, {}) }
  const chain = { name: "probe", hook: "forward", priority: 0, rules: [rule([], write)] } as const
  const table: Table = { family: "inet", name: "ovl-payload-probe", chains: [chain] }
  const changes = [...creationOf(table), deletionOf(table)]
  try {
    NetfilterSocket.useIfSupported(HOST_NAMESPACE, (socket) => socket.commit(changes, FAMILY_INET))
    return false
  } catch (error) {
    return isErrno(error, "EPERM")
  }
}
