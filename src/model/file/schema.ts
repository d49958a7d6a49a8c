/**
 * Schema of the file of `ovl apply`. Lab files have the same networks. The keys are the options of the commands that
 * create networks, rules, routes, services and names.
 */
import * as z from "zod"
import { MTU_MAX_BYTES, MTU_MIN_BYTES, SUBNETS_PER_NETWORK_MAX, VNI_MAX } from "../../base/limits.ts"
import { NAME_PATTERN, NAME_RULE } from "../name-rule.ts"
import { originSchema } from "../names.ts"
import { settingKeys } from "../networks/setting-schemas.ts"

const TEXT_MAX_CHARS = 4_096

export const described = <T extends z.ZodType>(schema: T, description: string): T => schema.meta({ description })

export const name = z.string().regex(NAME_PATTERN, NAME_RULE)
export const text = z.string().min(1).max(TEXT_MAX_CHARS)
export const scalar = z.union([z.string().max(TEXT_MAX_CHARS), z.number(), z.boolean()])

/**
 * A text or a number. A wrong number, as in `interval: 2`, passes the schema, so that it gets the later message that
 * shows the right form.
 */
const value = z.union([text, z.int()])
const values = z.union([text, z.int(), z.array(value)])

const serviceEntrySchema = z.strictObject({
  port: values.describe("One port or a list, each PORT[:TARGET][/udp]; a port may be a range"),
  select: text.describe("Members: a name, label:KEY=VALUE, an address or CIDR, or any; default: its name").optional(),
  check: text.describe("tcp, http:/PATH, https:/PATH or none; default tcp, or none without a TCP port").optional(),
  "check-host": text.describe("The name that a check by HTTP sends; default: the member's address").optional(),
  "check-port": z.int().describe("The members' port for checks; default: the target of the first TCP port").optional(),
  "check-timeout": value.describe("How long a check may take; default: the interval, at most 10s").optional(),
  "check-failures": z.int().describe("Failed checks in a row that take a member out; default 1").optional(),
  interval: value.describe("Time between checks; default 2s").optional(),
  affinity: z.enum(["client", "none"]).describe("client: each client address keeps its member").optional(),
  prefer: z.enum(["local", "none"]).describe("local: members of the client's own node first").optional(),
  vip: z
    .union([text, z.array(text).max(2)])
    .describe("Its address, or one of each family; default: the last free one")
    .optional(),
  publish: values.describe("Ports of every node, each [ADDR:]HOSTPORT:PORT[/udp]").optional(),
  "publish-from": z
    .union([text, z.array(text)])
    .describe("The addresses and subnets that may use the published ports; default: any")
    .optional(),
})
export type ServiceEntry = z.infer<typeof serviceEntrySchema>

const ruleEntrySchema = z.strictObject({
  from: text.describe("A name or alias, a service, label:KEY=VALUE, an address or CIDR, net:outside, or any"),
  to: text.describe("The same for the other end, or dns:NAME, dns:*.SUFFIX or net:consul"),
  port: z
    .union([text, z.int(), z.array(value).min(1)])
    .describe("One port or a list, each N[-M][/tcp|udp] or icmp; default: everything")
    .optional(),
})
export type RuleEntry = z.infer<typeof ruleEntrySchema>

const routeEntrySchema = z.strictObject({
  to: text.describe("A subnet, an address, or default for everything in IPv4 and IPv6"),
  from: text
    .describe("The workloads that get the route: a name, label:KEY=VALUE, or an address or CIDR; default: any")
    .optional(),
  via: text.describe("The workload that forwards, by name or alias").optional(),
  node: z
    .union([text, z.array(text).min(1)])
    .describe("Instead of via: the node that forwards; further ones stand by")
    .optional(),
  device: text.describe("With node: no NAT; workloads keep their addresses on the LAN of this interface").optional(),
})
export type RouteEntry = z.infer<typeof routeEntrySchema>

const texts = z.union([text, z.array(text).min(1)])

const nameEntrySchema = z.strictObject({
  to: texts.describe("The answer of a record: addresses, workloads or services").optional(),
  forward: texts.describe("Instead of to: the addresses of the DNS servers for this zone").optional(),
})
export type NameEntry = z.infer<typeof nameEntrySchema>

export const networkEntrySchema = z.strictObject({
  subnet: described(
    z.union([text, z.array(text).min(1).max(SUBNETS_PER_NETWORK_MAX)]),
    "One subnet or several, IPv4 or IPv6; none for a network without a subnet; default: chosen by the cluster",
  ).optional(),
  gateway: described(
    z.union([text, z.array(text).min(1).max(SUBNETS_PER_NETWORK_MAX)]),
    "Gateway address, the same on every node, or none; default: the first address of its subnet",
  ).optional(),
  router: described(
    z.union([text, z.array(text).min(1).max(2)]),
    "Address of the workload that is the default route of the others; one for each family",
  ).optional(),
  "ip-range": described(text, "Part of a subnet from which addresses are assigned").optional(),
  vni: described(
    z.int().min(1).max(VNI_MAX),
    "VXLAN network identifier; default: the next free one from 256",
  ).optional(),
  mtu: described(
    z.int().min(MTU_MIN_BYTES).max(MTU_MAX_BYTES),
    "MTU in bytes; default: that of the underlay minus 50",
  ).optional(),
  ...settingKeys(),
  labels: described(z.record(z.string(), scalar), "Labels of the network").optional(),
  rules: described(z.array(ruleEntrySchema), "Its rules, as `ovl rule add` makes them").optional(),
  routes: described(z.array(routeEntrySchema), "Its routes, as `ovl route add` makes them").optional(),
  services: described(
    z.record(name, serviceEntrySchema),
    "Its services, as `ovl service create` makes them",
  ).optional(),
  names: described(
    z.record(text, nameEntrySchema),
    "Its DNS records and zones, as `ovl name add` makes them",
  ).optional(),
})
export type NetworkEntry = z.infer<typeof networkEntrySchema>

export const clusterFileSchema = z.strictObject({
  name: described(originSchema, "The origin of what the file creates; default: its base name").optional(),
  networks: described(
    z.record(name, networkEntrySchema),
    "The networks, with their rules, routes, services and names",
  ).optional(),
})
export type ClusterFile = z.infer<typeof clusterFileSchema>
