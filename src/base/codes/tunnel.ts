/** Error and problem codes for the WireGuard tunnel of secure networks and of nodes behind NAT. */
import type { CodeTable } from "./row.ts"

export const TUNNEL_CODES = {
  wireguard_missing: {
    kinds: ["failed"],
    problem: "warning",
    means:
      "This host has no WireGuard, which secure networks, nodes behind NAT and the encryption of public paths need.",
    causes: "The kernel lacks the module wireguard, and wireguard-go is not in the daemon's PATH.",
    remedy: "Install the package wireguard-go. The daemon needs no restart.",
  },
  tunnel_failed: {
    kinds: ["failed"],
    problem: "error",
    means: "The WireGuard device of this node is not up, or refuses limited nodes. Frames that need it are dropped.",
    causes:
      "UDP port 4794 or the name ovl-wg is taken, /dev/net/tun is missing, no leader recorded the key, or the frames of limited nodes cannot be filtered.",
    remedy: "Remove the cause that the message names. ovl retries automatically.",
  },
  handshake_failed: {
    kinds: [],
    problem: "warning",
    means:
      "No packets pass through the tunnel to another node. It is an error if that node shares a network with this one and its daemon runs.",
    causes: "A firewall drops UDP port 4794, or the relay does not reach a node behind NAT.",
    remedy: "Allow the port in the direction that the message names.",
  },
  path_relayed: {
    kinds: [],
    problem: "warning",
    means: "Frames to another node take a slower path through a server, by UDP or over TLS.",
    causes: "A firewall drops UDP port 4794 between the nodes or to the server, or a router does not forward it.",
    remedy: "Open the port that the hint names. The direct path is taken up within seconds.",
  },
  tunnel_mtu: {
    kinds: [],
    problem: "warning",
    means: "Full-size frames are lost in the tunnel to another node, while small ones pass. ovl sends smaller ones.",
    causes: "The network between the hosts has a smaller MTU than their devices.",
    remedy: "Lower the MTU of the hosts' network interfaces. The networks follow.",
  },
  tunnel_slow: {
    kinds: [],
    problem: "warning",
    means:
      "The kernel has refused a part that makes the tunnel faster. Packets still arrive, but cost more processor time.",
    causes:
      "A module of nf_tables is missing, or another program has taken the name of one of ovl's devices or tables.",
    remedy: "Remove the cause that the message names. ovl retries automatically.",
  },
  tunnel_missing: {
    kinds: ["conflict"],
    problem: "warning",
    means: "A node has no WireGuard tunnel. It is an error of the status if a shared network needs one.",
    causes:
      "It has no WireGuard, or the cluster has neither a secure network nor a node behind NAT. Or the tunnel fails before `network update --secure`.",
    remedy: "`ovl status` on that node names what it lacks.",
  },
  network_not_secure: {
    kinds: ["conflict"],
    problem: "warning",
    means: "A workload or container stays disconnected: its network was secure, and the one of that name is not.",
    causes:
      "The network was created again without --secure, or a restored backup or another cluster has an unencrypted one.",
    remedy: "Run `ovl network update NET --secure`, or accept unencrypted traffic with the command in the hint.",
  },
  network_stays_secure: {
    kinds: ["conflict"],
    means: "A secure network cannot become unencrypted.",
    causes: "`ovl network update --no-secure`, or `secure: false` in a file for a network that was made secure.",
    remedy: "Create another network with --no-secure, and connect the workloads to it.",
  },
  encryption_removed: {
    kinds: [],
    problem: "warning",
    means: "The file or command that has created a removed network may create it unencrypted again.",
    causes: "`ovl network rm` of a network that was made secure later.",
    remedy: "Ask for encryption where the network is defined.",
  },
  tunnel_key_taken: {
    kinds: ["conflict"],
    means: "Another node has the same WireGuard key.",
    causes: "wireguard.json was copied from the data directory of that node.",
    remedy: "Delete the file and restart the daemon.",
  },
  rotation_refused: {
    kinds: ["conflict"],
    means: "A node's WireGuard key, or the cluster's authority, cannot be changed now. Nothing was changed.",
    causes:
      "A node is down, or another live node is changing its key. Or `--without` names the leader, or half of the servers.",
    remedy:
      "Try again in a moment. Start the daemon of a node that is down, or remove the node. `ovl authority rotate --without NODE` leaves it out.",
  },
  rotation_unfinished: {
    kinds: ["unavailable"],
    problem: "warning",
    means:
      "A node has not finished changing its key in time. Or the authority is being replaced, and no token or backup can be made until that has ended.",
    causes: "A daemon has stopped, or the cluster has no leader.",
    remedy:
      "The rotation continues automatically. `ovl node inspect` shows a node's WireGuard key. `ovl authority rotate` names the nodes that it waits for.",
  },
  nat_unsupported: {
    kinds: ["conflict"],
    means: "This node cannot be behind NAT.",
    causes: "It is a server or is to become one, which every node must reach, or its address is IPv6.",
    remedy: "Join without --nat, or as a client with an IPv4 address. Forward the TCP port of --bind to a server.",
  },
} as const satisfies CodeTable
