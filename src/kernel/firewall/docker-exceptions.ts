/**
 * Lets connections to published ports pass Docker's nftables firewall. With `--firewall-backend nftables`, Docker 29
 * drops new connections to a container's unpublished ports, and those between neighbours, in a table of its own
 * (daemon/libnetwork/drivers/bridge/internal/nftabler/network.go). An accept elsewhere does not override that, and the
 * table has no chain like DOCKER-USER. So ovl adds rules to Docker's forward chain, and recognises them by their
 * comments.
 */
import type { Family } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { FirewallState } from "../../model/kernel/firewall.ts"
import { DELETE_RULE, NetfilterSocket, type NftChange } from "../../netlink/nfnetlink.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { FROM_TRANSIT } from "../services/ports/rules.ts"
import { dumpRules } from "../tables/table.ts"
import { hairpinRules } from "./hairpin.ts"
import { ctState } from "./matches.ts"
import { nfFamilyOf, RULE } from "./nft-backend.ts"
import { ACCEPT, rule, toNetlink } from "./rule.ts"
import { bytes, text } from "../../netlink/nf-attributes.ts"
import { commentText, newRule } from "../../netlink/nft-changes.ts"

const TABLE = "docker-bridges"
const CHAIN = "filter-FORWARD"
const COMMENT_PREFIX = "ovl: "
const PLACE = [text(RULE.table, TABLE), text(RULE.chain, CHAIN)]
/**
 * Accepts translated packets from a transit interface. The table `inet ovl-ingress` translates them only to members of
 * services.
 */
const OF_SERVICES = rule([FROM_TRANSIT, ctState("DNAT")], ACCEPT, "port of a service")

type Needs = Pick<FirewallState, "servicePorts" | "gatewayBridge">

export const DOCKER_EXCEPTION = `nf_tables: ovl's rule in the table ${TABLE}`

/** Returns true if ovl's rules are as wanted, and also if Docker has no such table. */
export function dockerExceptionsMatch(needs: Needs): boolean {
  const isRight = (socket: NetfilterSocket) => FAMILIES.every((family) => changesOf(socket, family, needs).length === 0)
  return NetfilterSocket.useIfSupported(HOST_NAMESPACE, isRight) ?? true
}

/** Adds and removes ovl's rules in Docker's table. Returns false if nothing had to change. */
export function applyDockerExceptions(needs: Needs): boolean {
  const apply = (socket: NetfilterSocket, family: Family) => {
    const changes = changesOf(socket, family, needs)
    if (changes.length > 0) socket.commit(changes, nfFamilyOf(family))
    return changes.length > 0
  }
  const applied = NetfilterSocket.useIfSupported(HOST_NAMESPACE, (socket) =>
    FAMILIES.map((each) => apply(socket, each)),
  )
  return applied?.includes(true) ?? false
}

function changesOf(socket: NetfilterSocket, family: Family, { servicePorts, gatewayBridge }: Needs): NftChange[] {
  const installed = dumpRules(socket, nfFamilyOf(family), TABLE, CHAIN)
  if (installed.length === 0) return []
  const wanted = [
    ...(servicePorts ? [OF_SERVICES] : []),
    ...(gatewayBridge?.includes(family) ? hairpinRules(family) : []),
  ]
  const missing = new Map(wanted.map((each) => [COMMENT_PREFIX + each.comment, each]))
  const changes: NftChange[] = []
  for (const each of installed) {
    const comment = commentText(each.get(RULE.comment))
    if (comment.startsWith(COMMENT_PREFIX) && !missing.delete(comment))
      changes.push({ type: DELETE_RULE, attributes: [...PLACE, bytes(RULE.handle, each.get(RULE.handle)!)] })
  }
  for (const [comment, each] of missing)
    changes.push({ ...newRule(TABLE, CHAIN, toNetlink(each, family === 4 ? "ip" : "ip6"), comment), atStart: true })
  return changes
}
