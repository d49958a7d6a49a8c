/** Translates between a network of the cluster and a network of Docker. Pure. */
import { OvlError } from "../../../base/errors.ts"
import { bareIp, familyOf, parseSubnet, subnetContainsSubnet, subnetSize } from "../../../model/addresses/ip.ts"
import type { NetworkRecord, NetworkSpec } from "../../../model/network.ts"
import { DRIVER, type DockerNetwork, type NetworkCreation } from "../docker-api.ts"

/** The IPAM option by which a Docker network names its network of ovl. */
export const NETWORK_OPTION = "ovl.network"
/** Label of networks that `docker network create` made: `docker network rm` removes them everywhere. */
const CREATED_BY_LABEL = "ovl.created-by"
/** Driver options are kept as labels: Compose refuses a network whose options differ from its file. */
const OPTION_LABEL_PREFIX = "ovl.docker-option."
/** Stands for a subnet that ovl chooses, until the network is replaced. From the benchmarking range of RFC 2544. */
export const PLACEHOLDER_SUBNET = "198.19.255.0/24"
/** The next free default subnet is at most this many after the last one that Docker chose. */
const POOL_DISTANCE_MAX = 16n

/** Options of `docker network create -o`. The first name of each is that of Docker's overlay, where it has one. */
const NUMBER_OPTIONS = {
  mtu: ["com.docker.network.driver.mtu", "mtu"],
  vni: ["com.docker.network.driver.overlay.vxlanid_list", "vni"],
} as const
const FLAG_OPTIONS = { secure: ["encrypted", "secure"], multicast: ["multicast"], allowSpoof: ["allow-spoof"] } as const

type Options = Record<string, string>

export function isCreatedByDocker({ labels }: NetworkRecord): boolean {
  return labels[CREATED_BY_LABEL] === "docker"
}

export function creationOf(network: NetworkRecord): NetworkCreation {
  const { subnets, ipRange } = network
  const hasRange = (subnet: string) => ipRange && subnetContainsSubnet(parseSubnet(subnet), parseSubnet(ipRange))
  const isOwn = (label: string) => label === CREATED_BY_LABEL || label.startsWith(OPTION_LABEL_PREFIX)
  return {
    Name: network.name,
    Internal: network.internal,
    EnableIPv4: subnets.some(({ subnet }) => familyOf(subnet) === 4),
    EnableIPv6: subnets.some(({ subnet }) => familyOf(subnet) === 6),
    IPAM: {
      Driver: DRIVER,
      Options: { [NETWORK_OPTION]: network.id },
      Config: subnets.map(({ subnet, gateway }) => {
        return { Subnet: subnet, Gateway: gateway, ...(hasRange(subnet) ? { IPRange: ipRange } : {}) }
      }),
    },
    Options: Object.fromEntries(optionsOf(network)),
    Labels: Object.fromEntries(Object.entries(network.labels).filter(([label]) => !isOwn(label))),
  }
}

function optionsOf(network: NetworkRecord): [string, string][] {
  if (isCreatedByDocker(network))
    return Object.entries(network.labels)
      .filter(([label]) => label.startsWith(OPTION_LABEL_PREFIX))
      .map(([label, value]) => [label.slice(OPTION_LABEL_PREFIX.length), value])
  return Object.entries({ ...NUMBER_OPTIONS, ...FLAG_OPTIONS })
    .filter(([field]) => network[field as keyof NetworkRecord])
    .map(([field, [name]]) => [name, String(network[field as keyof NetworkRecord])])
}

/** Errors: container_option_unsupported. */
export function specOfOptions(options: Options): Partial<NetworkSpec> {
  const fieldIn = (table: Record<string, readonly string[]>, name: string) =>
    Object.keys(table).find((field) => table[field]!.includes(name))
  const fields = Object.entries(options).flatMap(([name, value]): [string, number | boolean][] => {
    const [number, flag] = [fieldIn(NUMBER_OPTIONS, name), fieldIn(FLAG_OPTIONS, name)]
    if (number && /^\d+$/.test(value)) return [[number, Number(value)]]
    if (flag && /^(|true|false|1|0)$/i.test(value)) return [[flag, !/^(false|0)$/i.test(value)]]
    if (number || flag) throw optionRefused(`${name}=${value}: must be ${number ? "a number" : "true or false"}`)
    // The engine adds options of its own.
    if (name.startsWith("com.docker.") || name === NETWORK_OPTION) return []
    throw optionRefused(`${name}: unknown`)
  })
  return Object.fromEntries(fields)
}

function optionRefused(why: string): OvlError {
  return new OvlError("container_option_unsupported", `option ${why}`, {
    kind: "invalid",
    hint: "the options are mtu, vni, encrypted, multicast and allow-spoof",
  })
}

/**
 * What the user asked Docker for. A subnet that Docker chose is free on this host only, and is left out. `nextDefault`
 * is the subnet that Docker would have chosen next, if known.
 */
export function specOf(network: DockerNetwork, nextDefault: string | null): NetworkSpec {
  // Before Docker 29 a gateway is shown only if it was typed, or chosen together with the subnet.
  const typed = (network.IPAM.Config ?? []).filter(
    ({ Subnet, Gateway, IPRange }) => Subnet && !(Gateway && !IPRange && isDefaultSubnet(Subnet, nextDefault)),
  )
  const subnets = typed.map(({ Subnet, Gateway }) => ({
    subnet: Subnet!,
    ...(Gateway ? { gateway: bareIp(Gateway) } : {}),
  }))
  const ipRange = typed.find(({ IPRange }) => IPRange)?.IPRange
  const options = Object.entries(network.Options ?? {}).map(([name, value]) => [OPTION_LABEL_PREFIX + name, value])
  return {
    name: network.Name,
    ...(subnets.length > 0 ? { subnets } : {}),
    ...(ipRange ? { ipRange } : {}),
    ...specOfOptions(network.Options ?? {}),
    internal: network.Internal ?? false,
    labels: { ...network.Labels, ...Object.fromEntries(options), [CREATED_BY_LABEL]: "docker" },
  }
}

/** Docker gives out its default subnets in ascending order. */
export function isDefaultSubnet(text: string, nextDefault: string | null): boolean {
  if (text === PLACEHOLDER_SUBNET) return true
  if (nextDefault === null || familyOf(text) !== 4) return false
  const [subnet, next] = [parseSubnet(text), parseSubnet(nextDefault)]
  const distance = (next.address - subnet.address) / subnetSize(subnet)
  return subnet.prefix === next.prefix && distance > 0n && distance <= POOL_DISTANCE_MAX
}
