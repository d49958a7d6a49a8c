/** Tests the exact message for each mistake in the addresses, links and networks of a lab file. */
import { expect, test } from "bun:test"
import { mistakesOf, withLine } from "./fixture.ts"

const WRONG: [what: string, text: string, expected: string[]][] = [
  [
    "no address",
    withLine(3, "  n1: { address: 192.168.1 }"),
    ["3:18 nodes.n1.address: 192.168.1: not an IPv4 address"],
  ],
  [
    "an address outside",
    withLine(3, "  n1: { address: 192.168.2.1 }"),
    ["3:18 nodes.n1.address: 192.168.2.1: outside the underlay subnet 192.168.1.0/24"],
  ],
  [
    "the network's own",
    withLine(3, "  n1: { address: 192.168.1.0 }"),
    ["3:18 nodes.n1.address: 192.168.1.0: the network address of the subnet"],
  ],
  [
    "broadcast",
    withLine(3, "  n1: { address: 192.168.1.255 }"),
    ["3:18 nodes.n1.address: 192.168.1.255: the broadcast address of the subnet"],
  ],
  ["twice", withLine(4, "  n2: { address: 192.168.1.11 }"), ["4:18 nodes.n2.address: 192.168.1.11 is used by node n1"]],
  [
    "the outside's",
    withLine(4, "  n2: { address: 192.168.1.254 }"),
    ["4:18 nodes.n2.address: 192.168.1.254 is used by the outside host"],
  ],
  [
    "host bits in the subnet",
    withLine(1, "name: lab\nunderlay: { subnet: 192.168.1.1/24 }"),
    ["2:21 underlay.subnet: subnet 192.168.1.1/24: host bits are set: did you mean 192.168.1.0/24?"],
  ],
  [
    "too small a subnet",
    withLine(1, "name: lab\nunderlay: { subnet: 192.168.1.0/30 }"),
    ["2:21 underlay.subnet: the prefix length of the underlay must be from 8 to 29"],
  ],
  [
    "the outside within",
    withLine(1, "name: lab\noutside: { address: 192.168.1.7 }"),
    ["2:21 outside.address: 192.168.1.7: inside the underlay subnet"],
  ],
  [
    "a subnet that is full",
    `name: lab\nunderlay: { subnet: 10.0.0.0/29 }\nnodes: { a: , b: , c: , d: , e: , f: }\n`,
    ["3:35 nodes.f: the underlay subnet 10.0.0.0/29 has no free address"],
  ],
  [
    "a rate without unit",
    withLine(4, "  n2: { rate: 10 }"),
    ["4:15 nodes.n2.rate: 10: must be a rate such as 512kbit, 10mbit or 1gbit"],
  ],
  [
    "a rate in other words",
    withLine(4, "  n2: { rate: 10Mbps }"),
    ["4:15 nodes.n2.rate: 10Mbps: must be a rate such as 512kbit, 10mbit or 1gbit"],
  ],
  [
    "a rate out of range",
    withLine(4, "  n2: { rate: 1kbit }"),
    ["4:15 nodes.n2.rate: 1kbit: a rate must be from 64kbit to 30gbit"],
  ],
  [
    "a link to an unknown node",
    withLine(1, "name: lab\nunderlay: { links: [{ between: [n1, n3], state: down }] }"),
    ["2:37 underlay.links[0].between[1]: unknown node or workload n3: did you mean n1?"],
  ],
  [
    "a link with one end",
    withLine(1, "name: lab\nunderlay: { links: [{ between: [n1] }] }"),
    ["2:23 underlay.links[0].between: must have at least 2 entries"],
  ],
  [
    "a link to itself",
    withLine(1, "name: lab\nunderlay: { links: [{ between: [n1, n1] }] }"),
    ["2:37 underlay.links[0].between[1]: n1 is named twice: a link has two different ends"],
  ],
  [
    "a link twice",
    withLine(1, "name: lab\nunderlay: { links: [{ between: [n1, n2] }, { between: [n2, n1] }] }"),
    ["2:56 underlay.links[1].between[0]: the link of n2 and n1 is listed twice"],
  ],
  // The cases below are mistakes in networks.
  [
    "no subnet",
    withLine(6, "  red: { subnet: 10.65.10 }"),
    ["6:18 networks.red.subnet: subnet 10.65.10: not a subnet: write it as 10.65.10.0/24 or fd00:65:10::/64"],
  ],
  [
    "a subnet with host bits",
    withLine(6, "  red: { subnet: 10.65.10.1/24 }"),
    ["6:18 networks.red.subnet: subnet 10.65.10.1/24: host bits are set: did you mean 10.65.10.0/24?"],
  ],
  [
    "a gateway outside",
    withLine(6, "  red: { subnet: 10.65.10.0/24, gateway: 10.65.11.1 }"),
    ["6:18 networks.red.subnet: gateway 10.65.11.1: outside the subnet 10.65.10.0/24"],
  ],
  [
    "a gateway in none of several",
    withLine(6, "  red: { subnet: [10.65.10.0/24, 10.66.10.0/24], gateway: 10.67.10.1 }"),
    ["6:59 networks.red.gateway: gateway 10.67.10.1: outside the subnets 10.65.10.0/24, 10.66.10.0/24"],
  ],
  [
    "subnets that overlap",
    withLine(6, "  red: { subnet: [10.65.10.0/24, 10.65.0.0/16] }"),
    ["6:10 networks.red.subnet: subnet 10.65.0.0/16: overlaps 10.65.10.0/24 of the same network"],
  ],
  [
    "a network with neither a subnet nor multicast",
    withLine(7, "  blue: { subnet: none, multicast: false }"),
    ["7:36 networks.blue.multicast: always true with subnet: none"],
  ],
  [
    "a router on a network without a subnet",
    withLine(7, "  blue: { subnet: none, router: 10.1.0.1 }"),
    ["7:33 networks.blue.router: router: 10.1.0.1: on none of the subnets"],
  ],
  [
    "DHCP on and off",
    withLine(7, "  blue: { dhcp: true, no-dhcp: true }"),
    ["7:17 networks.blue.dhcp: contradicts no-dhcp"],
  ],
  [
    "a VNI twice",
    withLine(6, "  red: { subnet: 10.65.10.0/24, vni: 300 }").replace("blue: {", "blue: { vni: 300,"),
    ["7:16 networks.blue.vni: VNI 300 is used by network red"],
  ],
  ["a network's name twice", withLine(7, "  RED:"), ["7:3 networks.RED: the name is used by red: case is ignored"]],
]

for (const [what, text, expected] of WRONG) test(`wrong: ${what}`, () => expect(mistakesOf(text)).toEqual(expected))
