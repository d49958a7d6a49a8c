/** Tests the exact message for each mistake in the syntax, keys, types and limits of a lab file. */
import { expect, test } from "bun:test"
import { LAB_FILE_MAX_BYTES, LAB_NODES_MAX } from "../limits.ts"
import { GOOD, mistakesOf, withLine } from "./fixture.ts"

const WRONG: [what: string, text: string, expected: string[]][] = [
  ["nothing", "", ["1:1 : the file is empty"]],
  ["only a comment", "# a lab\n", ["1:1 : the file is empty"]],
  ["no mapping", "- a\n", ["1:1 : the file must be a mapping of keys to values, not a list"]],
  [
    "no YAML",
    "name: [a\n",
    ["1:9 : invalid YAML: flow sequence in block collection must be sufficiently indented and end with a ]"],
  ],
  [
    "a tab, without its consequences",
    "name: lab\nnodes:\n  n1:\n\trole: server\n    mtu: 1400\n  n2:\n",
    ["4:1 : invalid YAML: tabs are not allowed as indentation"],
  ],
  ["a tab", "name: lab\nnodes:\n\tn1:\n", ["3:1 : invalid YAML: tabs are not allowed as indentation"]],
  ["a no-break space", "name:\u00a0lab\nnodes:\n  n1:\n", ["1:6 : a no-break space (U+00A0): write a plain space"]],
  ["no name", "nodes: { n1: }\n", ["1:1 : name is missing; example: `name: mine`"]],
  ["a key twice", withLine(4, "  n1:"), ["4:3 nodes.n1: the key is defined twice"]],
  ["two documents", `${GOOD}---\n${GOOD}`, ["15:1 : the file must have a single YAML document"]],
  [
    "an unknown key, nearly right",
    withLine(3, "  n1: { adress: 192.168.1.7 }"),
    ["3:9 nodes.n1: unknown key adress: did you mean address?"],
  ],
  [
    "an unknown key",
    withLine(1, "name: lab\nzebra: 1"),
    [
      "2:1 : unknown key zebra: known keys: name, description, kv-prefix, underlay, outside, sites, nodes, tenants, networks, workloads, expect",
    ],
  ],
  [
    "a tenant as a key",
    withLine(6, "  red: { subnet: 10.65.10.0/24, tenant: blue }"),
    [
      "6:33 networks.red: unknown key tenant: `ovl apply` takes --tenant, and a lab file names the network <name>.<tenant>",
    ],
  ],
  ["a list for a text", withLine(1, "name: [a]"), ["1:1 name: must be a single value, not a list: write `name: a`"]],
  [
    "a text for a number",
    withLine(6, "  red: { subnet: 10.65.10.0/24, mtu: big }"),
    ["6:38 networks.red.mtu: must be a number, not big"],
  ],
  [
    "half a number",
    withLine(6, "  red: { subnet: 10.65.10.0/24, vni: 1.5 }"),
    ["6:38 networks.red.vni: 1.5 is not an integer"],
  ],
  [
    "too large a number",
    withLine(6, "  red: { subnet: 10.65.10.0/24, vni: 16777216 }"),
    ["6:38 networks.red.vni: must be at most 16777215"],
  ],
  ["too small a number", withLine(1, "name: lab\nunderlay: { mtu: 60 }"), ["2:18 underlay.mtu: must be at least 118"]],
  [
    "neither true nor false",
    withLine(8, "  vault: { internal: yes }"),
    ["8:22 networks.vault.internal: must be true or false, not yes: write `internal: true`"],
  ],
  [
    "a word that is none of those",
    withLine(4, "  n2: { role: sever }"),
    ["4:15 nodes.n2.role: sever is not one of server, client: did you mean server?"],
  ],
  [
    "a list for keys",
    withLine(6, "  red: [1]"),
    [expect.stringContaining("6:3 networks.red: must be a mapping, not a list: known keys: subnet, ")],
  ],
  [
    "a list of names for keys",
    "name: t\nnodes:\n  - n1\n",
    ["2:1 nodes: must be a mapping, not a list: write `n1:` instead of `- n1`"],
  ],
  [
    "a bad name",
    withLine(4, "  n_2!:"),
    ["4:3 nodes.n_2!: n_2!: a name begins with a letter or digit and has letters, digits, '_', '.', '-', at most 63"],
  ],
  [
    "a long node's name",
    withLine(4, "  a-node-with-a-long-name:"),
    ["4:3 nodes.a-node-with-a-long-name: must have at most 15 characters"],
  ],
  ["the switch's name", withLine(4, "  n2:\n  underlay:"), ["5:3 nodes.underlay: underlay is the name of the switch"]],
  [
    "names that cannot be a cable's on the switch",
    withLine(4, "  underlay0:\n  lo:\n  all:\n  n2:\noutside: { name: default }"),
    [
      "4:3 nodes.underlay0: underlay0 is the name of the switch's bridge",
      "5:3 nodes.lo: lo is the name of the loopback interface",
      "6:3 nodes.all: all is reserved by the kernel (/proc/sys/net/ipv4/conf/all)",
      "8:18 outside.name: default is reserved by the kernel (/proc/sys/net/ipv4/conf/default)",
    ],
  ],
  ["names that differ by case only", withLine(4, "  n2:\n  N1:"), ["5:3 nodes.N1: the name is used by node n1"]],
  [
    "a workload called as a node",
    withLine(11, "  n2: { node: n1, network: red }\n  a: { node: n1, network: red }"),
    ["11:3 workloads.n2: the name n2 is used by node n2"],
  ],
  [
    "an alias without an anchor",
    "name: lab\nkv-prefix: *x\nnodes: { n1: }\n",
    ["2:12 kv-prefix: no anchor &x precedes this alias"],
  ],
  ["a tag", "name: !!str lab\nnodes: { n1: }\n", ["1:13 name: the tag tag:yaml.org,2002:str is not supported"]],
  ["a key that is no word", "name: lab\n? [a]\n: b\nnodes: { n1: }\n", ["2:3 : a key must be a scalar"]],
  [
    "__proto__",
    "name: lab\n__proto__: { a: 1 }\nnodes: { __proto__: , n1: }\n",
    ["2:1 : __proto__ is not allowed as a key", "3:10 nodes: __proto__ is not allowed as a key"],
  ],
  [
    "nested too deep",
    `name: lab\nnodes: ${"[".repeat(40)}${"]".repeat(40)}\n`,
    ["2:24 nodes[0][0][0][0][0][0][0][0][0][0][0][0][0][0][0][0]: nested deeper than 16 levels"],
  ],
  [
    "too many nodes",
    `name: lab\nnodes:\n${Array.from({ length: LAB_NODES_MAX + 1 }, (_, n) => `  n${n}:\n`).join("")}`,
    ["2:1 nodes: 33 nodes, more than the limit of 32"],
  ],
  [
    "too long a file",
    `name: lab\n#${"x".repeat(LAB_FILE_MAX_BYTES)}`,
    [`1:1 : the file is larger than ${LAB_FILE_MAX_BYTES} bytes`],
  ],
  ["no node", "name: lab\nnodes: {}\n", ["2:1 nodes: a lab needs at least one node"]],
  [
    "no server",
    withLine(3, "  n1: { role: client }").replace("  n2:\n", "  n2: { role: client }\n"),
    ["2:1 nodes: at least one node must be a server"],
  ],
]

for (const [what, text, expected] of WRONG) test(`wrong: ${what}`, () => expect(mistakesOf(text)).toEqual(expected))
