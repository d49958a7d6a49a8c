/** Problems that `ovl status` and `ovl doctor` report about a running cluster. */
import type { CodeTable } from "./row.ts"

export const HEALTH_CODES = {
  kernel_not_in_sync: {
    kinds: [],
    problem: "error",
    means: "The kernel state of this node differs from the cluster's records and could not be repaired yet.",
    causes: "Another program removed or changed an interface or rule of ovl, or the kernel rejects an operation.",
    remedy: "ovl tries again automatically; `ovl doctor` and the daemon's log show the reason.",
  },
  network_too_wide: {
    kinds: [],
    problem: "warning",
    means: "The MTU of a network is larger than a node supports now.",
    causes: "The MTU of a node's underlay was lowered, or a node with a smaller one joined.",
    remedy: "Raise that node's MTU, or create the network again without --mtu.",
  },
  path_too_narrow: {
    kinds: [],
    problem: "warning",
    means: "The path to another node has a smaller MTU than this host's interface.",
    causes: "A tunnel or router in between.",
    remedy: "Set it with `ip route replace ... mtu N`, or lower the MTU of the interface.",
  },
  endpoint_taken_over: {
    kinds: [],
    problem: "warning",
    means: "A workload of this node is disconnected from a network, because its endpoint was taken over.",
    causes:
      "While this node counted as failed, another one ran `ovl endpoint rm`, or asked for the name and the address.",
    remedy: "Remove the workload here, or confirm with `ovl network disconnect` that it stays off the network.",
  },
  endpoints_unreported: {
    kinds: [],
    problem: "warning",
    means: "Endpoints of this node work here, but the cluster lacks them or has an older version.",
    causes: "Their containers started while no server answered, or the cluster was restored from a backup.",
    remedy: "None: they are reported when a server answers. Until then other hosts may not reach them.",
  },
  node_failed: {
    kinds: [],
    problem: "warning",
    means: "A node has stopped responding.",
    causes: "Its host or daemon is down, or the network to it is interrupted. Its workloads may still run.",
    remedy: "Start its daemon. If it is permanently lost, `ovl node rm NAME` removes it.",
  },
  voter_lost: {
    kinds: [],
    problem: "error",
    means: "A voting server has stopped responding.",
    causes: "Its host or daemon is down, or the network to it is interrupted.",
    remedy:
      "Start it. If it is permanently lost, remove it with `ovl raft rm NAME` and add another with `ovl join --server`.",
  },
  voter_stalled: {
    kinds: [],
    problem: "error",
    means: "A voting server answers, but no longer stores changes, so it does not count for a majority.",
    causes: "The disk of its data directory is full or hangs.",
    remedy: "Free space there, or check the disk. The server then catches up by itself.",
  },
  server_unreachable: {
    kinds: [],
    problem: "warning",
    means:
      "This server cannot connect to another one that runs. That one opens the connections, or a third one relays.",
    causes: "A firewall, NAT without a forwarded port, or no common address family.",
    remedy: "Allow or forward the TCP port of --bind. Until then the two may depend on the server that relays.",
  },
  learner_lagging: {
    kinds: [],
    problem: "warning",
    means: "A new server has no vote yet, because it lacks a large part of the store.",
    causes: "It has just joined, its disk or network is slow, or it is down.",
    remedy: "Start its daemon if it is down. It becomes a voter automatically.",
  },
  single_server: {
    kinds: [],
    problem: "warning",
    means: "The cluster has only one server. If its disk is lost, so is the cluster.",
    causes: "Every cluster begins with one server.",
    remedy: "Add two with `ovl join --server`, or save backups on a schedule: `--backup-every`.",
  },
  even_voters: {
    kinds: [],
    problem: "warning",
    means: "The number of voting servers is even: the cluster tolerates no more failures than with one less.",
    causes: "A server was added or removed.",
    remedy: "Add or remove one.",
  },
  firewall_backend_mismatch: {
    kinds: [],
    problem: "error",
    means: "Your rules in `OVL-USER` have no effect, or keep ovl's rules from outweighing a policy of `DROP`.",
    causes: "A switch between iptables-nft and iptables-legacy, or iptables on a host that had none.",
    remedy: "Move your rules as the hint says.",
  },
  egress_subnet_clash: {
    kinds: [],
    problem: "warning",
    means: "A route of this host overlaps the egress subnet, or a routing rule diverts it.",
    causes: "A VPN, or a network that was added later.",
    remedy:
      "Add the rule of the hint. For a route, end all endpoints with egress on this node: the next bridge takes a free subnet.",
  },
  names_not_served: {
    kinds: [],
    problem: "error",
    means: "The DNS of a network does not work on this node.",
    causes: "The daemon cannot listen on port 53 of the gateway address.",
    remedy: "ovl tries again automatically; the daemon's log has the reason.",
  },
  vtep_missing: {
    kinds: [],
    problem: "error",
    means: "No interface of this host has the address that the node advertises.",
    causes: "DHCP assigned another one, or the interface is gone.",
    remedy: "Assign the address again, or start the daemon with another --advertise.",
  },
  path_blocked: {
    kinds: [],
    problem: "error",
    means:
      "VXLAN packets do not arrive in the direction in the message. It is a warning while WireGuard carries the frames.",
    causes: "A firewall on either host, a security group or the network in between drops UDP port 4789.",
    remedy: "Allow UDP 4789 in that direction; `ovl doctor` checks it again.",
  },
  networks_overlap: {
    kinds: [],
    problem: "warning",
    means: "A workload is on two networks with overlapping subnets, which share one routing table in it.",
    causes: "`ovl run --network red,green`, `ovl network connect` or a second `ovl attach`.",
    remedy: "Use one workload for each network, or create one of the networks again with another --subnet.",
  },
  certificate_expiring: {
    kinds: [],
    problem: "warning",
    means:
      "The cluster's certificates end within a year, or have ended. Afterwards traffic continues, but nodes cannot connect to servers.",
    causes: "This host's clock is wrong, or the cluster is 19 years old.",
    remedy: "Correct the clock. If it is right, run `ovl authority rotate` before the certificates end.",
  },
  versions_differ: {
    kinds: [],
    problem: "warning",
    means: "The nodes of the cluster run different versions of ovl. Features that the older ones lack stay disabled.",
    causes: "The cluster is being upgraded, or a node was forgotten.",
    remedy: "`ovl version --cluster` shows the version of each node. Install the newest one on all.",
  },
  path_mtu: {
    kinds: [],
    problem: "error",
    means: "Full-size VXLAN packets are lost, while small ones arrive. Networks without --mtu get a lower MTU.",
    causes: "The path between the nodes has a smaller MTU than the hosts.",
    remedy: "Raise it, or set the MTU as the hint says.",
  },
  probe_unanswered: {
    kinds: [],
    problem: "error",
    means: "A node answers no probes, and its daemon cannot be reached.",
    causes: "It is down, or all traffic to it is blocked.",
    remedy: "`ovl node ls` shows which nodes respond; start its daemon.",
  },
  probe_busy: {
    kinds: ["conflict"],
    means: "Another check of the paths between nodes is running.",
    causes: "`ovl doctor` on another node, or a node that is joining.",
    remedy: "Try again in a few seconds.",
  },
  probe_too_many: {
    kinds: ["invalid"],
    means: "A check of paths has too many nodes.",
    causes: "A program that uses the API.",
    remedy: "Check fewer nodes at once.",
  },
} as const satisfies CodeTable
