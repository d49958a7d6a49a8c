/**
 * The nf_tables table `ip ovl-dns` in a container's namespace, which sends queries for Docker's resolver to ovl first.
 * The table belongs to a netlink socket: the kernel removes it when the daemon ends, even by SIGKILL, and Docker's
 * resolver answers alone again.
 */
import { ipBytes } from "../../../model/addresses/ip.ts"
import { FAMILY_IPV4, NetfilterSocket } from "../../../netlink/nfnetlink.ts"
import { type NftRule, newChain, newOwnedTable } from "../../../netlink/nft-rules.ts"

export const DOCKER_RESOLVER = { hostname: "127.0.0.11", port: 53 }
/**
 * Not port 53, which a container may bind on all addresses, and above the ephemeral ports. It is fixed, so that
 * tracked connections stay valid over a restart of the daemon.
 */
export const LISTENER = { address: "127.0.0.12", port: 61_053 }

const TABLE = "ovl-dns"
/** Before Docker's own translation, at NF_IP_PRI_NAT_DST (-100). */
const PRIORITY = -110
const PROTOCOLS = { udp: 17, tcp: 6 }
const SOURCE = { base: "network", offset: 12, bytes: 4 } as const
const DESTINATION = { base: "network", offset: 16, bytes: 4 } as const
const DESTINATION_PORT = { base: "transport", offset: 2, bytes: 2 } as const

/** Throws `LinuxError`, such as before Linux 5.12, which has no owned tables. */
export function redirectDns(netns: string): { close: () => Promise<void> } {
  const rules = Object.entries(PROTOCOLS).map(([name, protocol]) => redirectRule(name, protocol))
  const chain = newChain(TABLE, { name: "output", type: "nat", hook: "output", priority: PRIORITY, rules })
  return NetfilterSocket.commitOwned(netns, [newOwnedTable(TABLE), ...chain], FAMILY_IPV4)
}

/** Queries from the listener's address are those that ovl passes on. */
function redirectRule(name: string, protocol: number): NftRule {
  const { hostname, port } = DOCKER_RESOLVER
  return {
    line: `ip saddr != ${LISTENER.address} ip daddr ${hostname} ${name} dport ${port} dnat`,
    matches: [
      { field: SOURCE, is: false, value: ipBytes(LISTENER.address) },
      { field: DESTINATION, is: true, value: ipBytes(hostname) },
      { field: { meta: "l4proto" }, is: true, value: Uint8Array.of(protocol) },
      { field: DESTINATION_PORT, is: true, value: Uint8Array.of(0, port) },
    ],
    verdict: { dnat: ipBytes(LISTENER.address), port: LISTENER.port },
  }
}
