/** Tests the exact message for each mistake in the workloads and expectations of a lab file. */
import { expect, test } from "bun:test"
import { mistakesOf, withLine } from "./fixture.ts"

const WRONG: [what: string, text: string, expected: string[]][] = [
  [
    "an unknown node",
    withLine(12, "  b: { node: n3, network: red }"),
    ["12:14 workloads.b.node: unknown node n3: did you mean n1?"],
  ],
  [
    "an unknown network",
    withLine(12, "  b: { node: n2, network: rde }"),
    [
      "12:27 workloads.b.network: unknown network rde: did you mean red? (a new one needs an entry in the file's `networks`)",
    ],
  ],
  ["no node at all", withLine(12, "  b: { network: red }"), ["12:3 workloads.b: node is missing: add `node: n1`"]],
  ["no network at all", withLine(12, "  b: { node: n2 }"), ["12:3 workloads.b: network is missing"]],
  [
    "both forms",
    withLine(12, "  b: { node: n2, network: red, networks: [vault] }"),
    ["12:32 workloads.b.networks: use either network or networks, not both"],
  ],
  [
    "a network twice",
    withLine(12, "  b: { node: n2, networks: [red, red] }"),
    ["12:34 workloads.b.networks[1]: network red is named twice"],
  ],
  [
    "subnets that overlap",
    withLine(12, "  b: { node: n2, networks: [red, blue] }"),
    ["12:34 workloads.b.networks[1]: its subnet overlaps that of red: a workload cannot be on both"],
  ],
  [
    "an address out of the subnet",
    withLine(12, "  b: { node: n2, network: red, ip: 10.65.11.3 }"),
    ["12:36 workloads.b.ip: 10.65.11.3: outside the subnet 10.65.10.0/24"],
  ],
  [
    "the address of the gateway",
    withLine(12, "  b: { node: n2, network: red, ip: 10.65.10.1 }"),
    [
      "12:36 workloads.b.ip: 10.65.10.1 is used by the gateway on red: choose another address, or give the network `gateway: none`",
    ],
  ],
  [
    "an address that another workload has",
    withLine(12, "  b: { node: n2, network: red, ip: 10.65.10.2 }"),
    ["12:36 workloads.b.ip: 10.65.10.2 is used by a on red"],
  ],
  [
    "an address where there is no subnet",
    withLine(12, "  b: { node: n2, network: auto, ip: 10.0.1.2 }"),
    [
      "12:37 workloads.b.ip: 10.0.1.2: network auto has no subnet in this file: give it one, or write the address with its prefix length",
    ],
  ],
  [
    "an address with another prefix length",
    withLine(12, "  b: { node: n2, network: red, ip: 10.65.10.4/25 }"),
    ["12:36 workloads.b.ip: 10.65.10.4/25: the network's subnet is 10.65.10.0/24: write 10.65.10.4/24"],
  ],
  [
    "a subnet that is used up",
    withLine(6, "  red: { subnet: 10.65.10.0/30 }"),
    ["12:3 workloads.b: network red has no free address: choose a larger subnet, or give the network `gateway: none`"],
  ],
  [
    "a bad port",
    withLine(12, '  b: { node: n2, network: red, ports: ["80"] }'),
    [
      "12:40 workloads.b.ports[0]: port 80: malformed: write [ADDR:]HOST:PORT[/udp|tcp], such as 8080:80, 127.0.0.1:5300:53/udp, [::1]:8080:80 or 9000-9009:9000-9009",
    ],
  ],
  [
    "a port twice",
    withLine(12, '  b: { node: n1, network: red, ports: ["80:80"] }').replace("ip: 10.65.10.2", 'ports: ["79-81:1-3"]'),
    ["12:40 workloads.b.ports[0]: 80:80: the port of n1 is already published by a"],
  ],
  [
    "a port on an internal network",
    withLine(12, '  b: { node: n1, network: vault, ports: ["80:80"] }'),
    ["12:34 workloads.b.ports: a workload on internal networks only cannot publish ports"],
  ],
  [
    "a bad MAC",
    withLine(12, "  b: { node: n2, network: red, mac: 1 }"),
    ["12:37 workloads.b.mac: MAC 1: not an Ethernet address: write it as 02:42:0a:41:0a:02"],
  ],
  [
    "a list in a command",
    withLine(12, "  b: { node: n2, network: red, command: [a, [b]] }"),
    ["12:45 workloads.b.command[1]: must be a single value, not a list"],
  ],
  // The cases below are mistakes in the lines of `expect`.
  [
    "other words",
    withLine(14, "  - a pings b"),
    [
      '14:5 expect[0]: not an expectation: the forms are "A reaches B", "A does not reach B", "A reaches B tcp 8080", "A reaches B with 8950 bytes", "A reaches B by tls", "A hears B on 239.1.1.1", "all of NETWORK reach each other"',
    ],
  ],
  [
    "an unknown name",
    withLine(14, "  - a reaches c"),
    ["14:5 expect[0]: unknown workload, node or address c: did you mean a?"],
  ],
  [
    "an unknown address",
    withLine(14, "  - a reaches 10.65.10.99"),
    ["14:5 expect[0]: no host or workload of this lab has the address 10.65.10.99"],
  ],
  ["itself", withLine(14, "  - a reaches a"), ["14:5 expect[0]: source and target are both a"]],
  [
    "no group",
    withLine(14, "  - a hears b on 10.0.0.1"),
    ["14:5 expect[0]: 10.0.0.1 is not an IPv4 multicast address"],
  ],
  [
    "a node that hears",
    withLine(14, "  - n1 hears b on 239.1.1.1"),
    ["14:5 expect[0]: unknown workload n1: known are a, b"],
  ],
  ["no port", withLine(14, "  - a reaches b tcp 70000"), ["14:5 expect[0]: a port must be from 1 to 65535"]],
  [
    "too small a packet",
    withLine(14, "  - a reaches b with 20 bytes"),
    ["14:5 expect[0]: the packet size must be from 200 to 65535 bytes"],
  ],
  [
    "an unknown network of all",
    withLine(14, "  - all of rde reach each other"),
    ["14:5 expect[0]: unknown network rde: did you mean red?"],
  ],
]

for (const [what, text, expected] of WRONG) test(`wrong: ${what}`, () => expect(mistakesOf(text)).toEqual(expected))
