/** The network configuration of a CNI call, and what the runtime asks for in it. */
import * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import { MTU_MAX_BYTES } from "../../base/limits.ts"
import { bareIp, canonicalIp, familyOf } from "../../model/addresses/ip.ts"
import type { Bandwidth, RateLimit } from "../../model/kernel/dataplane.ts"
import { podNames } from "../../model/endpoints/pods.ts"
import type { PortMapping } from "../../model/ports/port-mapping.ts"
import { hostAddress, protocolOf } from "../containers/network-options.ts"
import { CNI_COMMANDS, CNI_VERSIONS } from "./protocol.ts"

/**
 * The most published ports of a container, where a range of consecutive ports counts as one. Each takes two parts of a
 * store transaction, which may have TRANSACTION_PARTS_MAX parts.
 */
export const PORT_RANGES_MAX = 2_000
/**
 * The smallest burst of a bandwidth limit. A burst below the largest frame would drop such frames for ever (tc-tbf(8)).
 */
const BURST_MIN_BYTES = MTU_MAX_BYTES + 14
const ATTACHMENTS_MAX = 16_384

const port = z.int().min(0).max(65_535)
const texts = z.array(z.string()).nullish()

/**
 * Returns an object schema that matches field names in any case, as Go does. go-cni relies on that: containerd, nerdctl
 * and Nomad send `HostPort` and `Servers`.
 */
function goStruct<Shape extends z.ZodRawShape>(shape: Shape) {
  const names = new Map(Object.keys(shape).map((name) => [name.toLowerCase(), name]))
  return z.preprocess((given) => {
    if (typeof given !== "object" || given === null || Array.isArray(given)) return given
    return Object.fromEntries(Object.entries(given).map(([key, value]) => [names.get(key.toLowerCase()) ?? key, value]))
  }, z.object(shape))
}

const portMappingSchema = goStruct({
  hostPort: port.nullish(),
  containerPort: port.min(1),
  protocol: z.string().nullish(),
  hostIP: z.string().nullish(),
})

const dnsSchema = goStruct({
  nameservers: texts,
  servers: texts,
  domain: z.string().nullish(),
  search: texts,
  searches: texts,
  options: texts,
})

/**
 * A burst in bits or a rate in bits per second; 0 means no limit. Runtimes pass the largest integer for an unbounded
 * burst.
 */
const bits = z.number().min(0).nullish()
const BANDWIDTH_FIELDS = {
  ingressRate: bits,
  ingressBurst: bits,
  egressRate: bits,
  egressBurst: bits,
}

/** A result of an earlier plugin, or of ADD. Unknown fields are kept. */
const resultSchema = z.looseObject({
  interfaces: z.array(z.looseObject({ name: z.string(), sandbox: z.string().nullish() })).nullish(),
  ips: z.array(z.looseObject({ address: z.string(), interface: z.int().nullish() })).nullish(),
  routes: z.array(z.looseObject({ dst: z.string() })).nullish(),
  dns: z.looseObject({}).nullish(),
})
export type CniResult = z.infer<typeof resultSchema>

const configSchema = z.object({
  name: z.string().regex(/^[a-zA-Z0-9][a-zA-Z0-9_.-]*$/, "must be letters and digits, and after the first also _ . -"),
  /** The name or id of ovl's network. It defaults to the name of the configuration. */
  network: z.string().min(1).nullish(),
  /** True in the files of the default network, whose `network` is always a name and never an id. */
  default: z.boolean().nullish(),
  dns: dnsSchema.nullish(),
  /** Redirects the container's DNS queries to the gateway. Default: on for runtimes that ignore the result's `dns`. */
  redirectDns: z.boolean().nullish(),
  /** Requested addresses, as defined in the CNI specification's CONVENTIONS.md and passed by `cni-args` of Multus. */
  args: z.object({ cni: z.object({ ips: texts, mac: z.string().nullish() }).nullish() }).nullish(),
  /** Requested addresses, in the format of the IPAM plugin `static`. */
  ipam: z.object({ addresses: z.array(z.object({ address: z.string() })).nullish() }).nullish(),
  ...BANDWIDTH_FIELDS,
  prevResult: resultSchema.nullish(),
  runtimeConfig: z
    .object({
      ips: texts,
      mac: z.string().nullish(),
      portMappings: z.array(portMappingSchema).nullish(),
      dns: dnsSchema.nullish(),
      /** The container's aliases: a list, as in CONVENTIONS.md, or Podman's lists keyed by configuration name. */
      aliases: z.union([z.array(z.string()), z.record(z.string(), texts)]).nullish(),
      bandwidth: goStruct(BANDWIDTH_FIELDS).nullish(),
    })
    .nullish(),
  "cni.dev/valid-attachments": z
    .array(z.object({ containerID: z.string(), ifname: z.string() }))
    .max(ATTACHMENTS_MAX)
    .nullish(),
})
export type CniConfig = z.infer<typeof configSchema>

export const callSchema = z.strictObject({
  command: z.enum(CNI_COMMANDS),
  containerId: z.string(),
  netns: z.string(),
  ifname: z.string(),
  args: z.string(),
  version: z.enum(CNI_VERSIONS),
  config: z.unknown(),
})

/** Validates a network configuration. Errors: cni_config_invalid. */
export function parseConfig(config: unknown): CniConfig {
  const parsed = configSchema.safeParse(config)
  if (parsed.success) return parsed.data
  const issue = parsed.error.issues[0]!
  throw configInvalid(`${issue.path.join(".") || "configuration"}: ${issue.message}`)
}

/**
 * Returns the network that a configuration names, even if the configuration is otherwise invalid. Returns undefined for
 * the default network, which may have changed since ADD.
 */
export function networkNamedIn(config: unknown): string | undefined {
  const { network, name, default: isDefault } = Object(config) as Record<string, unknown>
  return isDefault === true ? undefined : [network, name].find((each) => typeof each === "string")
}

function configInvalid(why: string): OvlError {
  return new OvlError("cni_config_invalid", `network configuration: ${why}`, {
    hint: "correct the file in /etc/cni/net.d; `ovl install cni` writes one for each network",
  })
}

/** Parses CNI_ARGS, which has the form `KEY=VALUE;...`. A part without `=` is ignored. */
export function parseArgs(text: string): Map<string, string> {
  const pairs = text.split(";").flatMap((pair): [string, string][] => {
    const equals = pair.indexOf("=")
    return equals > 0 ? [[pair.slice(0, equals), pair.slice(equals + 1)]] : []
  })
  return new Map(pairs)
}

/** Addresses and MAC that the runtime asks for, in its configuration or as arguments. Errors: cni_config_invalid. */
export function requestedAddresses(config: CniConfig, args: ReadonlyMap<string, string>) {
  const capabilities = config.runtimeConfig
  const conventional = config.args?.cni
  const mac = capabilities?.mac || conventional?.mac || args.get("MAC")
  // nerdctl passes --ip as an argument and --ip6 as a capability.
  return {
    ...byFamily(config.ipam?.addresses?.map(({ address }) => address)),
    ...byFamily(args.get("IP")?.split(",")),
    ...byFamily(conventional?.ips),
    ...byFamily(capabilities?.ips),
    ...(mac ? { mac } : {}),
  }
}

function byFamily(given: readonly string[] | null | undefined): { ip?: string; ip6?: string } {
  const wanted: { ip?: string; ip6?: string } = {}
  for (const text of (given ?? []).filter((each) => each !== "")) {
    const address = canonicalIp(bareIp(text))
    if (address === null) throw configInvalid(`ips: ${JSON.stringify(text)} is not an IP address`)
    const field = familyOf(address) === 6 ? "ip6" : "ip"
    if (wanted[field] !== undefined) throw configInvalid(`ips: two addresses of IPv${familyOf(address)}`)
    wanted[field] = address
  }
  return wanted
}

export function requestedAliases({ name, runtimeConfig }: CniConfig): string[] {
  const aliases = runtimeConfig?.aliases ?? []
  return Array.isArray(aliases) ? aliases : (new Map(Object.entries(aliases)).get(name) ?? [])
}

/**
 * Returns the requested bandwidth limits. As in the bandwidth plugin, the configuration's limits replace the runtime's.
 */
export function requestedBandwidth(config: CniConfig): Bandwidth | undefined {
  const given = config.ingressRate || config.egressRate ? config : config.runtimeConfig?.bandwidth
  if (!given?.ingressRate && !given?.egressRate) return undefined
  return {
    ...(given.ingressRate ? { ingress: rateLimit(given.ingressRate, given.ingressBurst) } : {}),
    ...(given.egressRate ? { egress: rateLimit(given.egressRate, given.egressBurst) } : {}),
  }
}

function rateLimit(rateBits: number, burstBits: number | null | undefined): RateLimit {
  const bytes = (count: number) => Math.ceil(Math.min(count, Number.MAX_SAFE_INTEGER) / 8)
  return { rateBytes: bytes(rateBits), burstBytes: Math.max(bytes(burstBits ?? 0), BURST_MIN_BYTES) }
}

/** Returns the ports that the runtime wants published. Errors: container_option_unsupported, cni_config_invalid. */
export function publishedPorts({ runtimeConfig }: CniConfig): PortMapping[] {
  const mappings = (runtimeConfig?.portMappings ?? []).flatMap(({ hostPort, containerPort, protocol, hostIP }) => {
    // Skip ports without a host port, which Kubernetes lists too.
    if (!hostPort) return []
    return [{ protocol: protocolOf(protocol), address: hostAddress(hostIP), hostPort, port: containerPort, count: 1 }]
  })
  const ranges = joinRanges(mappings)
  if (ranges.length <= PORT_RANGES_MAX) return ranges
  throw configInvalid(`portMappings: ${ranges.length} separate ports or ranges: the maximum is ${PORT_RANGES_MAX}`)
}

/**
 * Joins consecutive ports into ranges. Runtimes list each port of a range, in any order, and some list a port twice.
 */
function joinRanges(mappings: readonly PortMapping[]): PortMapping[] {
  const joined: PortMapping[] = []
  const groups = Map.groupBy(mappings, (each) => `${each.protocol} ${each.address} ${each.hostPort - each.port}`)
  for (const group of groups.values()) {
    let last: PortMapping | undefined
    for (const mapping of group.sort((a, b) => a.hostPort - b.hostPort)) {
      if (last && mapping.hostPort <= last.hostPort + last.count) last.count = mapping.hostPort - last.hostPort + 1
      else {
        last = { ...mapping }
        joined.push(last)
      }
    }
  }
  return joined
}

const NOMAD_ID_CHARS = 8
/** The CNI argument with the container's host name, which only nerdctl passes. */
export const NERDCTL_HOSTNAME = "NERDCTL_CNI_DHCP_HOSTNAME"
/** ctr puts containerd's namespace before the name of a container. */
const DEFAULT_NAMESPACE = /^default-/

/** Names of a container for DNS, from the arguments that runtimes pass to CNI plugins. */
export interface ContainerNames {
  /** Candidates for the workload's name, in order of preference. */
  names: string[]
  /** A pod's name together with its Kubernetes namespace. */
  uniqueName?: string
  /**
   * Names that other containers may have too. For example, all allocations of a Nomad group answer to the group's name.
   */
  aliases: string[]
}

/**
 * Returns a container's names. A pod of Kubernetes or Podman is `<pod>`, and also `<pod>.<namespace>`. A Nomad
 * allocation is `<group>-<allocation>`, and also `<group>` and `<group>.<job>`. A container of nerdctl has its host
 * name. Any other container has its id, if that is short enough for a name.
 */
export function namesOf(args: ReadonlyMap<string, string>, containerId: string): ContainerNames {
  const pod = args.get("K8S_POD_NAME")
  const namespace = args.get("K8S_POD_NAMESPACE")
  if (pod && namespace) {
    const [short, qualified] = podNames({ name: pod, namespace })
    return { names: [short, qualified], uniqueName: qualified, aliases: [qualified] }
  }
  if (pod) return { names: [pod], aliases: [] }
  const job = args.get("NOMAD_JOB_ID")
  const group = args.get("NOMAD_GROUP_NAME")
  const allocation = args.get("NOMAD_ALLOC_ID")
  if (!group || !allocation)
    return { names: [args.get(NERDCTL_HOSTNAME) || containerId.replace(DEFAULT_NAMESPACE, "")], aliases: [] }
  return {
    names: [`${group}-${allocation.slice(0, NOMAD_ID_CHARS)}`],
    aliases: job ? [group, `${group}.${job}`] : [group],
  }
}
