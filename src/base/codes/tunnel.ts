/** The WireGuard tunnel of secure networks and of nodes behind NAT. */
import type { CodeTable } from "./row.ts"

export const TUNNEL_CODES = {
  tunnel_missing: {
    kinds: ["conflict"],
    problem: "warning",
    means: "A node has no WireGuard tunnel.",
    causes: "It has no WireGuard or an older ovl, or the cluster has neither a secure network nor a node behind NAT.",
    remedy: "`ovl status` on that node names what it lacks.",
  },
  tunnel_key_taken: {
    kinds: ["conflict"],
    means: "Another node has the same WireGuard key.",
    causes: "wireguard.json was copied from the data directory of that node.",
    remedy: "Delete the file and restart the daemon.",
  },
  rotation_refused: {
    kinds: ["conflict"],
    means: "A node's key cannot be changed now.",
    causes: "The node is down, or another node is changing its key.",
    remedy: "Try again in a moment. Start the daemon of a node that is down, or remove the node.",
  },
  nat_unsupported: {
    kinds: ["conflict"],
    means: "This node cannot be behind NAT.",
    causes: "It is a server, which every node must reach, or its address is IPv6.",
    remedy: "Join without --nat, or as a client with an IPv4 address.",
  },
} as const satisfies CodeTable
