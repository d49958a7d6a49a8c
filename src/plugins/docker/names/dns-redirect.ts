/**
 * The nf_tables table `ip ovl-dns` in a container's namespace, which sends queries for Docker's resolver to ovl first.
 * The table belongs to a netlink socket: the kernel removes it when the daemon ends, even by SIGKILL, and Docker's
 * resolver answers alone again.
 */
import { daddr, dport, not, saddr } from "../../../kernel/firewall/matches.ts"
import { type Chain, creationOf } from "../../../kernel/firewall/nft-table.ts"
import { dnat, type Rule, rule } from "../../../kernel/firewall/rule.ts"
import { FAMILY_IPV4, NetfilterSocket } from "../../../netlink/nfnetlink.ts"

export const DOCKER_RESOLVER = { hostname: "127.0.0.11", port: 53 }
/**
 * Not port 53, which a container may bind on all addresses, and above the ephemeral ports. It is fixed, so that
 * tracked connections stay valid over a restart of the daemon.
 */
export const LISTENER = { address: "127.0.0.12", port: 61_053 }

const TABLE = "ovl-dns"
/** Before Docker's own translation, at NF_IP_PRI_NAT_DST (-100). */
const PRIORITY = -110

/** Throws `LinuxError`, such as before Linux 5.12, which has no owned tables. */
export function redirectDns(netns: string): { close: () => Promise<void> } {
  const rules = [redirectRule("udp"), redirectRule("tcp")]
  const chain: Chain = { name: "output", type: "nat", hook: "output", priority: PRIORITY, rules }
  const changes = creationOf({ family: "ip", name: TABLE, chains: [chain] }, true)
  return NetfilterSocket.commitOwned(netns, changes, FAMILY_IPV4)
}

/** Queries from the listener's address are those that ovl passes on. */
function redirectRule(protocol: "udp" | "tcp"): Rule {
  const { hostname, port } = DOCKER_RESOLVER
  const matches = [not(saddr(LISTENER.address)), daddr(hostname), dport(protocol, port)]
  const comment = `ip saddr != ${LISTENER.address} ip daddr ${hostname} ${protocol} dport ${port} dnat`
  return rule(matches, dnat(LISTENER.address, LISTENER.port), comment)
}
