/**
 * Schema of a lab file: the source of its type, its validation and `schemas/lab.schema.json`. References between
 * entries and addresses are checked by `read.ts`.
 */
import * as z from "zod"
import {
  IFNAME_MAX_CHARS,
  MTU_MAX_BYTES,
  MTU_MIN_BYTES,
  NETWORKS_PER_WORKLOAD_MAX,
  PORT_MAPPINGS_PER_WORKLOAD_MAX,
  PORT_MAX,
  ROUTES_PER_WORKLOAD_MAX,
  VXLAN_OVERHEAD_V4_BYTES,
} from "../../base/limits.ts"
import { described, name, networkEntrySchema, scalar, text } from "../../model/file/schema.ts"
import { tenantNameSchema } from "../../model/tenants/tenant.ts"
import { LAB_WORKLOADS_MAX } from "../limits.ts"
import { SITE_BRIDGE_PREFIX } from "../sites/site.ts"

const EXPECTATIONS_MAX = 512
const LINKS_MAX = 256
const TRAFFIC_ENTRIES_MAX = 32
const PLAIN_HOSTS_MAX = 8
const COMMAND_MAX_WORDS = 128
const FILES_MAX = 64
const LOOPBACK_ADDRESSES_MAX = 64
const EXEC_COMMANDS_MAX = 256
/** The longest script, with room for a configuration file in a here-document. A program argument holds 128 KiB. */
const SCRIPT_MAX_CHARS = 32_000

/** A node's name is also the name of its interface on the switch, which limits its length. */
const nodeName = name.max(IFNAME_MAX_CHARS)
const siteName = name.max(IFNAME_MAX_CHARS - SITE_BRIDGE_PREFIX.length)
const underlayMtu = z
  .int()
  .min(MTU_MIN_BYTES + VXLAN_OVERHEAD_V4_BYTES)
  .max(MTU_MAX_BYTES)
const state = z.enum(["up", "down"])
const rate = text
/** A value with a unit. The schema accepts a bare number, so that the parser can refuse it and name the units. */
const quantity = z.union([text, z.number()])
const traffic = z.union([text, z.number(), z.array(quantity).max(TRAFFIC_ENTRIES_MAX)])

const linkEnd = z.string().min(1)
const faultScope = {
  network: described(name, "Only on this network; default: on all that the workloads share").optional(),
  duration: described(quantity, "The fault ends this long after `lab up` has set it, such as 30s").optional(),
}

const linkSchema = z.strictObject({
  between: described(
    z.tuple([linkEnd, linkEnd]),
    "Two hosts (nodes, sites, the outside host), two workloads, or a workload and one of its networks",
  ),
  ...faultScope,
  state: described(state, "down: frames between the two are dropped").optional(),
  carrier: described(state, "down: the interfaces of the two workloads have no carrier").optional(),
  delay: described(quantity, "Delay of each direction, such as 20ms").optional(),
  jitter: described(quantity, "The delay varies by up to this time, such as 5ms").optional(),
  loss: described(quantity, "Frames that each direction loses, such as 1%").optional(),
  rate: described(quantity, "Rate limit of each direction, such as 10mbit").optional(),
  "one-way": described(z.boolean(), "Only from the first to the second").optional(),
})

const partitionSchema = z.strictObject({
  groups: described(
    z.array(z.array(name).min(1)).min(2),
    "Groups of nodes or of workloads; no frame passes between them",
  ),
  ...faultScope,
})

const underlaySchema = z.strictObject({
  subnet: described(
    text,
    "IPv4 subnet of the nodes; default 192.168.1.0/24, in a lab with sites 198.51.100.0/24",
  ).optional(),
  gateway: described(
    text,
    "Address of the outside host on the underlay; default: the last one of the subnet",
  ).optional(),
  mtu: described(underlayMtu, "MTU of every cable in bytes; default 1500").optional(),
  rate: described(rate, "Rate limit of every cable in each direction, such as 10mbit; default: none").optional(),
  links: described(z.array(linkSchema).max(LINKS_MAX), "Faults between two hosts or two workloads").optional(),
  partitions: described(z.array(partitionSchema).max(LINKS_MAX), "Partitions of hosts or of workloads").optional(),
})

const outsideSchema = z.strictObject({
  name: described(nodeName, "Name of the host; default outside").optional(),
  address: described(text, "Its public address; default 203.0.113.1").optional(),
})

const siteSchema = z.strictObject({
  subnet: described(text, "Private IPv4 subnet, whose last address is the router's; default 192.168.1.0/24").optional(),
  "public-address": described(text, "Underlay address of its router; default: the next free one").optional(),
  nat: described(
    z.enum(["keep-ports", "random-ports"]),
    "Whether the router keeps source ports, or picks a random one for each connection; default keep-ports",
  ).optional(),
  block: described(traffic, "What the router drops in both directions: udp, tcp 22, udp 4794-4795, icmp").optional(),
  allow: described(traffic, "The only connections that may leave, such as tcp 443; default: all").optional(),
  hosts: described(
    z
      .record(nodeName, text)
      .refine((hosts) => Object.keys(hosts).length <= PLAIN_HOSTS_MAX, `at most ${PLAIN_HOSTS_MAX} hosts`),
    "Hosts that run no ovl, with their addresses: { printer: 192.168.1.9 }",
  ).optional(),
})

const nodeSchema = z.strictObject({
  role: described(
    z.enum(["server", "client"]),
    "server or client; default client. If no node is a server, the first one is",
  ).optional(),
  port: described(z.int().min(1).max(PORT_MAX), "TCP port of a server (--bind); default 8300").optional(),
  site: described(name, "Site that it is in; default: none, it is on the underlay").optional(),
  address: described(text, "Address on the underlay or in its site (VTEP); default: the next free one").optional(),
  "public-address": described(text, "Underlay address that its site translates 1:1, or auto").optional(),
  forward: described(traffic, "Ports that its site forwards to it: tcp 8300, udp 4794-4795").optional(),
  mtu: described(underlayMtu, "MTU of its cable in bytes; default: that of the underlay").optional(),
  rate: described(
    rate,
    "Rate limit of its cable in each direction, such as 10mbit; default: that of the underlay",
  ).optional(),
  link: described(state, "down: its cable is set down when the lab is up").optional(),
})

const tenantSchema = z.strictObject({
  "max-networks": described(z.int().min(0), "Most networks that it may have; default: no limit").optional(),
  "max-endpoints": described(z.int().min(0), "Most endpoints that it may have; default: no limit").optional(),
})

const interfaceSchema = z.strictObject({
  ip: described(
    text,
    "Address, with its prefix length on a network without a subnet; default: the next free one",
  ).optional(),
  ip6: described(text, "IPv6 address, in addition to an IPv4 one").optional(),
  mac: described(text, "MAC address; default: 02:42 followed by the IPv4 address").optional(),
})

const words = z.array(scalar).min(1).max(COMMAND_MAX_WORDS)
const script = z.string().min(1).max(SCRIPT_MAX_CHARS)

const workloadSchema = z.strictObject({
  node: described(name, "Node that it runs on; required if the lab has several").optional(),
  network: described(name, "Its network").optional(),
  networks: described(
    z.union([
      z.array(name).min(1).max(NETWORKS_PER_WORKLOAD_MAX),
      z.record(name, z.union([text, interfaceSchema]).nullable()),
    ]),
    "Its networks, as eth0, eth1, ...: a list of names, or a mapping of names to an address, or to ip, ip6 and mac",
  ).optional(),
  ip: described(text, "Address on the first network; default: the next free one").optional(),
  ip6: described(text, "IPv6 address on the first network, in addition to an IPv4 one").optional(),
  mac: described(text, "MAC address on the first network; default: 02:42 followed by the IPv4 address").optional(),
  router: described(
    z.boolean(),
    "It forwards packets. Its networks need no options, and it is the default route where it is the only router",
  ).optional(),
  loopback: described(
    z.union([text, z.array(text).max(LOOPBACK_ADDRESSES_MAX)]),
    "One address on lo or a list, each with or without a prefix length",
  ).optional(),
  files: described(
    z.union([text, z.array(text).max(FILES_MAX)]),
    "Paths of its own: SOURCE:/PATH for a copy of a file or directory beside the lab's file, /PATH for an empty directory",
  ).optional(),
  image: described(
    text.regex(/^\w[\w.:/@-]*$/, "not the name of an image, such as alpine:3"),
    "Image that the machine's Docker or Podman runs",
  ).optional(),
  restart: described(text, "Restart policy: no, on-failure[:N], always or unless-stopped; default no").optional(),
  "stop-signal": described(z.union([text, z.int()]), "Signal that stops the command; default TERM").optional(),
  "stop-timeout": described(
    z.union([text, z.int()]),
    "Time between the stop signal and SIGKILL; default 10s",
  ).optional(),
  hostname: described(name, "Host name; default: the name of the workload").optional(),
  labels: described(z.record(z.string(), scalar), "Labels of its endpoints, by which services select").optional(),
  routes: described(
    z.array(text).max(ROUTES_PER_WORKLOAD_MAX),
    "Routes: `default via 10.1.0.254`, `10.2.0.0/24 via 10.1.0.254`",
  ).optional(),
  sysctls: described(z.record(text, scalar), "Values of net.* keys, such as net.ipv4.ip_forward: 1").optional(),
  exec: described(
    z.union([script, z.array(z.union([script, z.boolean(), words])).max(EXEC_COMMANDS_MAX)]),
    "Commands that run once, in order, before `command`: each a string for `sh -c`, or a list of arguments",
  ).optional(),
  command: described(
    z.union([text, words]),
    "Command: a list of arguments, or a string for `sh -c`; default: that of the image, else none",
  ).optional(),
  ready: described(
    z.union([text, z.int(), words]),
    "When it is ready: a port that it listens on (80, 53/udp), a command that succeeds in it, or `exited` for a job",
  ).optional(),
  "ready-timeout": described(z.union([text, z.int()]), "How long to wait for `ready`; default 60s").optional(),
  after: described(
    z.union([name, z.array(name).max(LAB_WORKLOADS_MAX)]),
    "Workloads that must be ready before its `exec` and `command` start",
  ).optional(),
  env: described(
    z.record(z.string().regex(/^[^=\s]+$/, "must not contain = or white space"), scalar),
    "Environment variables",
  ).optional(),
  ports: described(
    z.array(text).max(PORT_MAPPINGS_PER_WORKLOAD_MAX),
    "Published ports: [ADDR:]HOST:PORT[/udp|tcp]",
  ).optional(),
  "publish-from": described(
    z.union([text, z.array(text)]),
    "The addresses and subnets that may use the published ports; default: any",
  ).optional(),
})

/** Sections that map names to entries; an entry may have no value. */
export const SECTIONS = {
  sites: siteSchema,
  nodes: nodeSchema,
  tenants: tenantSchema,
  networks: networkEntrySchema,
  workloads: workloadSchema,
} as const

export const labFileSchema = z.strictObject({
  name: described(name, "Name of the lab; `--name` overrides it"),
  description: described(text, "Description in one line").optional(),
  "kv-prefix": described(
    z.string().regex(/^[a-zA-Z0-9_.-]+$/, "must consist of letters, digits, '_', '.', '-'"),
    "Prefix of the cluster's keys; default ovl",
  ).optional(),
  underlay: described(underlaySchema, "The network between the nodes: a switch, and a cable to each node").optional(),
  outside: described(outsideSchema, "A host that represents the internet").optional(),
  sites: described(z.record(siteName, siteSchema), "Private subnets, each behind a router with NAT").optional(),
  nodes: described(
    z.record(nodeName, nodeSchema),
    "The nodes: a daemon each, in its own namespaces; default: one, n1",
  ).default({ n1: {} }),
  tenants: described(
    z.record(tenantNameSchema, tenantSchema),
    "Tenants. A network or workload named <name>.<tenant> is <name> of that tenant",
  ).optional(),
  networks: described(z.record(name, networkEntrySchema), "The networks of the cluster").optional(),
  workloads: described(z.record(name, workloadSchema), "The workloads, as `ovl run -d` creates them").optional(),
  expect: described(
    z.array(text).max(EXPECTATIONS_MAX),
    "What `ovl lab verify` checks: `a reaches b`, `a does not reach b`, `a reaches b tcp 8080`, `a reaches b with 8950 bytes`, `a reaches b by tls`, `a hears b on 239.1.1.1`, `all of red reach each other`",
  ).optional(),
})
export type LabFile = z.infer<typeof labFileSchema>
export type WorkloadEntry = z.infer<typeof workloadSchema>

/** Returns the entry for `network` in a workload's `networks` mapping. A bare address stands for `ip`. */
export function interfaceEntry({ networks }: WorkloadEntry, network: string): z.infer<typeof interfaceSchema> {
  const entry = Array.isArray(networks) ? null : networks?.[network]
  return typeof entry === "string" ? { ip: entry } : (entry ?? {})
}

/** Examples for the error message about a key that is missing or has a value of the wrong type. */
export const KEY_EXAMPLES = {
  name: "name: mine",
  workloads: "workloads: {a: {network: lan}}",
  env: "env: {STAGE: prod}",
  ports: "ports: [8080:80]",
  files: "files: [r1.conf:/etc/bird/bird.conf]",
  ready: "ready: 8080",
  after: "after: [db]",
  restart: "restart: on-failure",
  routes: "routes: [default via 10.1.0.254]",
}

/** Maps keys of Compose and containerlab, and other likely guesses, to the lab file's key for the same purpose. */
export const KEY_SYNONYMS = {
  binds: "files",
  volumes: "files",
  mounts: "files",
  config: "files",
  "startup-config": "files",
  cmd: "command",
  depends_on: "after",
  "wait-for": "after",
  healthcheck: "ready",
  environment: "env",
  "restart-policy": "restart",
  stop_grace_period: "stop-timeout",
  forward: "router",
  publish: "ports",
  address: "ip",
  lo: "loopback",
  host: "node",
  hosts: "nodes",
  routers: "workloads",
}

// Generates `schemas/lab.schema.json`, with which editors complete and validate lab files.

type JsonSchema = Record<string, unknown> & { properties?: Record<string, JsonSchema> }

const DIALECT = "http://json-schema.org/draft-07/schema#"

/** Returns the content of `schemas/lab.schema.json`. */
export function labJsonSchema(): string {
  const { $schema: _, ...schema } = z.toJSONSchema(labFileSchema, { target: "draft-7", io: "input" }) as JsonSchema
  for (const section of Object.keys(SECTIONS)) {
    const entries = schema.properties?.[section] as { additionalProperties?: JsonSchema }
    // An entry may have no value: `red:`.
    if (entries.additionalProperties) entries.additionalProperties.type = ["object", "null"]
  }
  schema.properties!.$schema = { type: "string", description: "Path or address of this schema, for an editor" }
  // The document has only this `$schema`: the one that zod adds is dropped above.
  const document = { $schema: DIALECT, title: "A lab of ovl", ...schema }
  return `${JSON.stringify(document, null, 2)}\n`
}
