/** Finds the rules of the CNI plugin `portmap` (plugins/meta/portmap of containernetworking/plugins). */
import { runBlocking } from "../../base/steps.ts"
import { familyOf, ipBytes } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { FAMILY_IPV4, FAMILY_IPV6, NetfilterSocket } from "../../netlink/nfnetlink.ts"
import type { CniAttachment } from "../kernel.ts"
import { dumpRules } from "../tables/table.ts"
import { saveRules, usesLegacy } from "./iptables.ts"
import { RULE } from "./nft-backend.ts"
import { commentText } from "../../netlink/nft-changes.ts"

/**
 * In iptables, portmap creates a chain with this prefix for each attachment (MustFormatChainNameWithPrefix in
 * pkg/utils/utils.go).
 */
const CHAIN_PREFIX = "CNI-DN-"
const CHAIN_NAME_CHARS = 28
/** In nftables, portmap writes its rules to this table, each with the container's id as its comment. */
const NATIVE_TABLE = "cni_hostport"

/** Returns true if portmap has rules for this attachment. Errors: iptables_failed. */
export function hasPortmapRules({ configName, containerId, address }: CniAttachment): boolean {
  const family = familyOf(address)
  const rulesOf = (table: string, chain?: string) => readRules(family === 4 ? FAMILY_IPV4 : FAMILY_IPV6, table, chain)
  const native = rulesOf(NATIVE_TABLE).filter((rule) => commentText(rule.get(RULE.comment)) === containerId)
  if (native.some((rule) => rule.get(RULE.expressions)?.includes(ipBytes(address)))) return true
  const chain = (CHAIN_PREFIX + Bun.SHA512.hash(configName + containerId, "hex")).slice(0, CHAIN_NAME_CHARS)
  return usesLegacy(family) ? runBlocking(saveRules(family)).includes(`-A ${chain} `) : rulesOf("nat", chain).length > 0
}

function readRules(family: number, table: string, chain?: string): Map<number, Buffer>[] {
  return NetfilterSocket.useIfSupported(HOST_NAMESPACE, (socket) => dumpRules(socket, family, table, chain)) ?? []
}
