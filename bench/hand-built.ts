/** An overlay built with `ip` and `bridge`, with the kernel objects that ovl creates: the reference of several benchmarks. */
import type { TestNode } from "../test/support/cluster.ts"

/** Below 256, where VNIs of ovl begin, so that both can share an underlay. */
const VNI = 42
export const HAND_BUILT_NETNS = "hand"

export interface Peer {
  ip: string
  mac: string
  vtep: string
}

/** Creates the network with static rows for the remote endpoints; learning and flooding are off. */
export function buildNetwork(node: TestNode, peers: readonly Peer[]): void {
  const rows = peers.flatMap(({ ip, mac, vtep }) => [
    `bridge -n ${HAND_BUILT_NETNS} fdb replace ${mac} dev vxlan1 dst ${vtep} self permanent`,
    `ip -n ${HAND_BUILT_NETNS} neigh replace ${ip} lladdr ${mac} dev vxlan1 nud permanent`,
  ])
  node.machine.sh(
    [
      "set -e",
      `ip netns add ${HAND_BUILT_NETNS}`,
      `ip -n ${HAND_BUILT_NETNS} link add br0 mtu 1450 type bridge`,
      `ip -n ${HAND_BUILT_NETNS} addr add 10.65.10.1/24 dev br0`,
      `ip link add vxlan1 mtu 1450 type vxlan id ${VNI} local ${node.address} dstport 4789 nolearning proxy`,
      `ip link set vxlan1 netns ${HAND_BUILT_NETNS}`,
      `ip -n ${HAND_BUILT_NETNS} link set vxlan1 master br0 up`,
      `ip -n ${HAND_BUILT_NETNS} link set br0 up`,
      ...rows,
    ].join("\n"),
  )
}

/** Creates the egress bridge. */
export function buildEgress(node: TestNode): void {
  node.machine.sh(
    "set -e\nip link add gw type bridge\nip addr add 172.18.0.1/16 dev gw\nip link set gw up\nsysctl -qw net.ipv4.ip_forward=1",
  )
}

/**
 * Creates an endpoint as ovl does, with port flags, static rows and marks. Arguments: name, number below 255, two MACs. Every
 * object is created in its final namespace, with as few commands as possible.
 */
export const ATTACH_SCRIPT = `set -e
name=$1 number=$2 mac=$3 egress_mac=$4
ip netns add $name
ip -n $name link set lo up
ip -n ${HAND_BUILT_NETNS} link add veth$number mtu 1450 master br0 type veth peer name eth0 netns $name address $mac mtu 1450
ip -n ${HAND_BUILT_NETNS} link set veth$number alias hand:$name up
bridge -n ${HAND_BUILT_NETNS} link set dev veth$number learning off flood off
bridge -n ${HAND_BUILT_NETNS} fdb replace $mac dev veth$number master static
ip link add gwport$number mtu 1500 master gw type veth peer name eth1 netns $name address $egress_mac mtu 1500
ip link set gwport$number addrgenmode none alias hand:$name up
bridge link set dev gwport$number learning off flood off isolated on
bridge fdb replace $egress_mac dev gwport$number master static
ip -n $name link set eth0 addrgenmode none alias hand:$name up
ip -n $name addr add 10.65.10.$number/24 dev eth0
ip -n $name link set eth1 addrgenmode none alias hand:$name up
ip -n $name addr add 172.18.0.$number/16 dev eth1
ip -n $name route add default via 172.18.0.1
`

/** A namespace with only the overlay interface eth0. */
export function addWorkload(node: TestNode, name: string, { ip, mac }: { ip: string; mac: string }): void {
  node.machine.sh(
    [
      "set -e",
      `ip netns add ${name}`,
      `ip -n ${name} link set lo up`,
      `ip -n ${HAND_BUILT_NETNS} link add veth0 mtu 1450 master br0 type veth peer name eth0 netns ${name} address ${mac} mtu 1450`,
      `ip -n ${HAND_BUILT_NETNS} link set veth0 up`,
      `ip -n ${name} addr add ${ip}/24 dev eth0`,
      `ip -n ${name} link set eth0 up`,
    ].join("\n"),
  )
}
