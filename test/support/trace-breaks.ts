/**
 * The kinds of break that `ovl trace` must name. They are made on n1, between `web` there and `db` on n2, unless a row says
 * otherwise. `$RED` is the network's namespace.
 */
import { OUTSIDE } from "./cluster.ts"

export interface Break {
  what: string
  harm: string
  /** The machine on which `harm` and `undo` run. */
  on?: "n2" | "underlay"
  to?: string
  port?: number
  /** `CODE AT@NODE` of the broken hop, or `warning CODE` if the packet passes. */
  named: string
  /** Runs after the hint was tried. */
  undo?: string
  /** The hint only shows more: the cause is out of the node's reach, or the remedy is the user's choice. */
  isAdvice?: true
}

const DB_ROW = "02:42:0a:41:0a:03 dev vxlan1"
const WEB = "ip -n ovl-web"
const VXLAN = "-p udp --dport 4789"
const nftChain = (family: string, hook: string, body: string) =>
  `nft 'table ${family} theirs { chain ${hook} { type filter hook ${hook} priority 0; ${body}; }; }'`

/** What the daemon repairs by itself (test/netns/repair-kernel.test.ts). */
export const OWN_OBJECTS: Break[] = [
  { what: "a deleted FDB row", harm: `bridge -n $RED fdb del ${DB_ROW} self`, named: "trace_row vxlan1@n1" },
  {
    what: "an FDB row to elsewhere",
    harm: `bridge -n $RED fdb replace ${DB_ROW} dst 192.168.1.1 self permanent`,
    named: "trace_row vxlan1@n1",
  },
  {
    what: "a deleted FDB row on the way back",
    on: "n2",
    harm: "bridge -n $RED fdb del 02:42:0a:41:0a:02 dev vxlan1 self",
    named: "trace_row vxlan1@n2",
  },
  {
    what: "an FDB row of no endpoint",
    harm: "bridge -n $RED fdb add 02:42:0a:41:0a:77 dev vxlan1 dst 192.168.1.99 self permanent",
    named: "warning trace_row",
  },
  {
    what: "a deleted neighbour row",
    harm: "ip -n $RED neigh del 10.65.10.3 dev vxlan1",
    named: "trace_neighbour vxlan1@n1",
  },
  {
    what: "both rows deleted",
    harm: `bridge -n $RED fdb del ${DB_ROW} self; ip -n $RED neigh del 10.65.10.3 dev vxlan1`,
    named: "trace_row vxlan1@n1",
  },
  {
    what: "a neighbour row for a local address",
    harm: "ip -n $RED neigh replace 10.65.10.2 lladdr 02:00:00:00:00:01 dev vxlan1 nud permanent",
    named: "warning trace_neighbour",
  },
  {
    what: "a port without its static row",
    harm: "bridge -n $RED fdb del 02:42:0a:41:0a:02 dev veth2 master",
    named: "trace_row veth2@n1",
  },
  { what: "vxlan1 deleted", harm: "ip -n $RED link del vxlan1", named: "trace_row vxlan1@n1" },
  { what: "br0 deleted", harm: "ip -n $RED link del br0", named: "trace_row br0@n1" },
  { what: "a port deleted, or eth0", harm: "ip -n $RED link del veth2", named: "trace_row veth2@n1" },
  { what: "a port out of its bridge", harm: "ip -n $RED link set veth2 nomaster", named: "trace_row veth2@n1" },
  { what: "a port that is down", harm: "ip -n $RED link set veth2 down", named: "trace_row veth2@n1" },
  { what: "the other port down", on: "n2", harm: "ip -n $RED link set veth3 down", named: "trace_row veth3@n2" },
  { what: "another MAC of br0", harm: "ip -n $RED link set br0 address 02:00:00:00:00:99", named: "warning trace_row" },
  { what: "a small MTU of vxlan1", harm: "ip -n $RED link set vxlan1 mtu 1300", named: "trace_row vxlan1@n1" },
  {
    what: "the gateway's address deleted",
    harm: "ip -n $RED addr del 10.65.10.1/24 dev br0",
    to: "10.65.10.1",
    named: "trace_row br0@n1",
  },
  { what: "the network's namespace deleted or unmounted", harm: "ip netns del $RED", named: "trace_row br0@n1" },
  { what: "another MAC of eth0", harm: `${WEB} link set eth0 address 02:00:00:00:00:98`, named: "trace_row eth0@n1" },
  { what: "eth0 down", harm: `${WEB} link set eth0 down`, named: "trace_row eth0@n1" },
  { what: "eth0 without its address", harm: `${WEB} addr flush dev eth0`, named: "trace_row eth0@n1" },
  {
    what: "an emptied anti-spoofing set",
    harm: "ip netns exec $RED nft flush set bridge ovl ipv4",
    named: "trace_dropped veth2@n1",
  },
  { what: "the default route deleted", harm: `${WEB} route del default`, to: OUTSIDE, named: "trace_route eth1@n1" },
  {
    what: "the egress bridge deleted",
    harm: "ip link del ovl_gwbridge",
    to: OUTSIDE,
    named: "trace_row ovl_gwbridge@n1",
  },
  {
    what: "an egress port that is not isolated",
    harm: "bridge link set dev $PORT isolated off",
    to: OUTSIDE,
    named: "warning trace_row",
  },
  {
    what: "forwarding switched off",
    harm: "sysctl -qw net.ipv4.conf.eth0.forwarding=0",
    to: OUTSIDE,
    named: "trace_row firewall@n1",
  },
  {
    what: "the jump to ovl's rules deleted",
    harm: "iptables -D FORWARD 1",
    to: OUTSIDE,
    named: "trace_row firewall@n1",
  },
  { what: "the filter table flushed", harm: "iptables -F", to: OUTSIDE, named: "warning trace_row" },
  { what: "the nat table deleted", harm: "nft delete table ip nat", to: OUTSIDE, named: "trace_row firewall@n1" },
  { what: "the whole ruleset flushed", harm: "nft flush ruleset", to: OUTSIDE, named: "trace_row firewall@n1" },
]

/** What the daemon leaves alone. `db` listens on port 80, published as 8080, and on 127.0.0.1:81; `twin` is on green. */
export const SURROUNDINGS: Break[] = [
  {
    what: "a wrong route in the workload",
    harm: `${WEB} route add 10.65.10.3 via 10.65.10.1`,
    undo: `${WEB} route del 10.65.10.3`,
    named: "trace_route eth0@n1",
  },
  {
    what: "no route back in the other workload",
    on: "n2",
    harm: "ip -n ovl-db route add unreachable 10.65.10.2",
    undo: "ip -n ovl-db route del 10.65.10.2",
    named: "trace_route eth0@n2",
  },
  {
    what: "a wrong neighbour in the workload",
    harm: `${WEB} neigh replace 10.65.10.3 lladdr 02:00:00:00:00:07 dev eth0`,
    named: "trace_neighbour eth0@n1",
  },
  {
    what: "a source address that is not the workload's",
    harm: `${WEB} addr add 10.65.10.99/32 dev eth0; ${WEB} route add 10.65.10.3 dev eth0 src 10.65.10.99`,
    undo: `${WEB} route del 10.65.10.3; ${WEB} addr del 10.65.10.99/32 dev eth0`,
    named: "trace_dropped veth2@n1",
  },
  {
    what: "iptables on the own host",
    harm: `iptables -I OUTPUT ${VXLAN} -j DROP`,
    undo: "iptables -F OUTPUT",
    named: "path_blocked firewall@n1",
  },
  {
    what: "iptables on the other host",
    on: "n2",
    harm: `iptables -I INPUT ${VXLAN} -j REJECT`,
    undo: "iptables -D INPUT 1; iptables -D INPUT 1",
    named: "path_blocked firewall@n2",
  },
  {
    what: "an nftables policy on the way back",
    harm: nftChain("inet", "input", "policy drop; meta l4proto tcp accept"),
    undo: "nft delete table inet theirs",
    named: "path_blocked firewall@n1",
  },
  {
    what: "a firewall in the other workload",
    on: "n2",
    port: 80,
    harm: "ip netns exec ovl-db iptables -A INPUT -p tcp -j DROP",
    undo: "ip netns exec ovl-db iptables -F",
    named: "trace_no_answer eth0@n2",
  },
  {
    what: "a firewall in the workload that drops the answer",
    harm: "ip netns exec ovl-web iptables -A INPUT -j DROP",
    undo: "ip netns exec ovl-web iptables -F",
    named: "trace_no_answer eth0@n1",
  },
  {
    what: "a firewall between the hosts",
    on: "underlay",
    harm: nftChain("bridge", "forward", "udp dport 4789 drop"),
    undo: "nft delete table bridge theirs",
    named: "path_blocked underlay@n2",
    isAdvice: true,
  },
  {
    what: "a rule against the way out",
    harm: "iptables -A OVL-USER -i ovl_gwbridge -j DROP",
    undo: "iptables -F OVL-USER",
    to: OUTSIDE,
    named: "path_blocked firewall@n1",
  },
  {
    what: "an address outside that does not answer",
    harm: "",
    to: "203.0.113.9",
    named: "trace_no_answer outside@n1",
    isAdvice: true,
  },
  { what: "a port without a program", harm: "", port: 5432, named: "trace_port_closed eth0@n2", isAdvice: true },
  {
    what: "a program that listens on 127.0.0.1",
    harm: "",
    port: 81,
    named: "trace_port_closed eth0@n2",
    isAdvice: true,
  },
  {
    what: "a published port that another program holds",
    on: "n2",
    harm: "nft 'table ip theirs { chain nat_in { type nat hook prerouting priority -150; tcp dport 8080 redirect to :9090; }; }'",
    undo: "nft delete table ip theirs",
    to: "192.168.1.52",
    port: 8080,
    named: "port_taken firewall@n2",
  },
  { what: "two networks with one subnet", harm: "", to: "twin", named: "no_shared_network br0@n1", isAdvice: true },
  { what: "an address of no endpoint", harm: "", to: "10.65.10.77", named: "trace_neighbour br0@n1", isAdvice: true },
  {
    what: "a full conntrack table",
    on: "n2",
    // Filling begins with a flush, after which the connection between the daemons would get no entry.
    // Nothing is tracked meanwhile: the kernel evicts unassured entries of a full table, which would make room.
    harm: `nft 'table ip peers {
      chain in { type filter hook prerouting priority raw; notrack; }
      chain out { type filter hook output priority raw; notrack; }
      chain state { type filter hook input priority 0; udp dport 4789 ct state new accept; }
    }' && $CONNTRACK fill && nft 'flush chain ip peers in; add rule ip peers in tcp dport 8300 notrack
      flush chain ip peers out; add rule ip peers out tcp sport 8300 notrack'`,
    undo: "$CONNTRACK flush; nft delete table ip peers",
    named: "conntrack_full firewall@n2",
    isAdvice: true,
  },
  {
    what: "an underlay that drops large packets",
    on: "underlay",
    harm: nftChain("bridge", "forward", "udp dport 4789 ip length > 1400 drop"),
    named: "path_mtu underlay@n2",
  },
]

/** In the lab of test/e2e/trace-routers.test.ts. Each line of `harm` and `undo` is `WORKLOAD: COMMAND`. */
export interface RoutedBreak extends Pick<Break, "what" | "harm" | "to" | "port" | "named" | "isAdvice"> {
  from?: string
  undo: string
}

export const ROUTED_BREAKS: RoutedBreak[] = [
  {
    what: "no route at the source",
    to: "10.2.0.2",
    harm: "pc1: ip route del 10.0.0.0/8",
    undo: "pc1: ip route flush 10.2.0.2; ip route add 10.0.0.0/8 via 10.1.0.254",
    named: "trace_route eth1@n1",
  },
  {
    what: "no route at a router",
    harm: "r1: ip route add unreachable 10.2.0.2",
    undo: "r1: ip route del 10.2.0.2",
    named: "trace_route eth0@n2",
  },
  {
    what: "no route back",
    harm: "pc2: ip route del 10.0.0.0/8",
    undo: "pc2: ip route flush 10.1.0.2; ip route add 10.0.0.0/8 via 10.2.0.254",
    named: "trace_route eth1@n2",
  },
  {
    what: "forwarding is off",
    harm: "r2: sysctl -w net.ipv4.ip_forward=0",
    undo: "r2: sysctl -w net.ipv4.ip_forward=1",
    named: "trace_dropped eth1@n1",
  },
  {
    what: "a router's firewall",
    port: 80,
    harm: "r1: iptables -P FORWARD DROP; iptables -A FORWARD -m conntrack --ctstate ESTABLISHED -j ACCEPT",
    undo: "r1: iptables -P FORWARD ACCEPT; iptables -F",
    named: "trace_dropped eth1@n2",
  },
  {
    what: "the source's firewall drops the answer",
    harm: "pc1: iptables -P INPUT DROP",
    undo: "pc1: iptables -P INPUT ACCEPT; iptables -F",
    named: "trace_dropped eth0@n1",
  },
  {
    what: "a routing rule",
    harm: "r1: ip rule add from 10.1.0.2 prohibit",
    undo: "r1: ip rule del from 10.1.0.2",
    named: "trace_route eth0@n2",
    isAdvice: true,
  },
  {
    what: "rp_filter and another way back",
    harm: "r2: ip route add 10.1.0.2 via 10.2.0.253; sysctl -w net.ipv4.conf.all.rp_filter=1",
    undo: "r2: ip route del 10.1.0.2; sysctl -w net.ipv4.conf.all.rp_filter=0\npc2: ip route flush cache",
    named: "trace_dropped eth1@n1",
  },
  {
    what: "a next hop that nobody has",
    harm: "pc1: ip route add 10.2.0.2 via 10.1.0.77",
    undo: "pc1: ip route del 10.2.0.2",
    named: "trace_neighbour eth0@n1",
  },
  {
    what: "a loop",
    to: "10.1.1.1",
    harm: "r2: ip route add 10.1.1.1 via 10.9.0.0",
    undo: "r2: ip route del 10.1.1.1",
    named: "trace_route eth1@n2",
    isAdvice: true,
  },
  {
    what: "a network without `--allow-spoof`",
    to: "pc3",
    harm: "",
    undo: "",
    named: "trace_dropped veth254@n1",
    isAdvice: true,
  },
  {
    what: "no source NAT to the outside",
    from: "pc4",
    to: OUTSIDE,
    harm: "",
    undo: "r1: iptables -t nat -F",
    named: "trace_dropped ovlID@n2",
  },
  { what: "a closed port", port: 5432, harm: "", undo: "", named: "trace_port_closed eth0@n2", isAdvice: true },
  {
    what: "no route to the outside",
    from: "pc4",
    to: OUTSIDE,
    harm: "pc4: ip route add unreachable 203.0.113.0/24",
    undo: "pc4: ip route del 203.0.113.0/24",
    named: "trace_route eth0@n1",
    isAdvice: true,
  },
  {
    what: "a floating address without `--multicast`",
    from: "pc2",
    to: "10.2.0.100",
    harm: "r2: ip addr add 10.2.0.100/24 dev eth0",
    undo: "r2: ip addr del 10.2.0.100/24 dev eth0",
    named: "trace_neighbour eth0@n2",
  },
  {
    what: "the next hop's interface is down",
    harm: "r1: ip link set eth0 down",
    undo: "r1: ip link set eth0 up",
    named: "trace_row eth0@n2",
  },
  {
    what: "a router's interface is down",
    harm: "r2: ip link set eth0 down",
    undo: "r2: ip link set eth0 up",
    named: "trace_route eth3@n1",
  },
]
