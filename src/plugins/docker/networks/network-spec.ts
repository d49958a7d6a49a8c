/** Translates between a network of the cluster and a network of Docker. Pure. */
import { bareIp, parseSubnet, subnetContainsSubnet } from "../../../model/addresses/ip.ts"
import { hasFamily } from "../../../model/addresses/network-subnets.ts"
import { CREATED_BY_LABEL } from "../../../model/labels.ts"
import { hasGateway, type NetworkRecord, type NetworkSpec } from "../../../model/networks/network.ts"
import { optionsOfNetwork, specOfOptions } from "../../containers/network-options.ts"
import { labelsOfOptions, OPTION_LABELS, optionsInLabels } from "../../containers/options/option-checks.ts"
import { DRIVER, type DockerNetwork, type NetworkCreation } from "../docker-api.ts"
import { ignoredFlagLabels } from "../options/network-flags.ts"
import { OvlError } from "../../../base/errors.ts"
import { LONG_NAME_LABEL, nameInDocker, shortenedName } from "../../../model/networks/long-names.ts"
import { foldName } from "../../../model/names.ts"

/** The IPAM option by which a Docker network names its network of ovl. */
export const NETWORK_OPTION = "ovl.network"
/** The first Docker version with IPv6-only networks. Older engines ignore `EnableIPv4`, and ask for an IPv4 subnet. */
const FIRST_WITH_IPV6_ONLY = 28

type IpamConfig = NonNullable<DockerNetwork["IPAM"]["Config"]>[number]

/** True for `0.0.0.0/26` and `::/64`, by which Docker 29 asks for any subnet of a size. */
export function isUnspecified(subnet: string): boolean {
  return /^(0\.0\.0\.0|::)\//.test(subnet)
}

export function isCreatedByDocker({ labels }: NetworkRecord): boolean {
  return labels[CREATED_BY_LABEL] === "docker"
}

export function creationOf(network: NetworkRecord): NetworkCreation {
  const { subnets, ipRange } = network
  const hasRange = (subnet: string) => ipRange && subnetContainsSubnet(parseSubnet(subnet), parseSubnet(ipRange))
  const isOwn = (label: string) =>
    [CREATED_BY_LABEL, LONG_NAME_LABEL].includes(label) ||
    Object.values(OPTION_LABELS).some((prefix) => label.startsWith(prefix))
  return {
    Name: nameInDocker(network),
    Internal: network.internal,
    EnableIPv4: hasFamily(subnets, 4),
    EnableIPv6: hasFamily(subnets, 6),
    IPAM: {
      Driver: DRIVER,
      Options: { [NETWORK_OPTION]: network.id },
      Config: subnets.map(({ subnet, gateway }) => {
        return { Subnet: subnet, Gateway: gateway, ...(hasRange(subnet) ? { IPRange: ipRange } : {}) }
      }),
    },
    Options: optionsOf(network),
    Labels: Object.fromEntries(Object.entries(network.labels).filter(([label]) => !isOwn(label))),
  }
}

/** Labels keep the options that Docker was given, because Compose refuses a network whose options differ. */
function optionsOf(network: NetworkRecord): Record<string, string> {
  return isCreatedByDocker(network)
    ? optionsInLabels(OPTION_LABELS.driver, network.labels)
    : Object.fromEntries(optionsOfNetwork(network))
}

/**
 * Returns the spec of the network that the user asked Docker for. The subnets in `chosen`, which the user did not type,
 * are left out, because they are known to be free on this host only.
 */
export function specOf(network: DockerNetwork, chosen: readonly string[]): NetworkSpec {
  const typed = (network.IPAM.Config ?? []).filter((config) => isTyped(config, chosen))
  const subnets = typed.map(({ Subnet, Gateway }) => ({
    subnet: Subnet!,
    ...(Gateway ? { gateway: bareIp(Gateway) } : {}),
  }))
  const ipRange = typed.find(({ IPRange }) => IPRange)?.IPRange
  return {
    name: network.Name,
    ...(subnets.length > 0 ? { subnets } : {}),
    ...(ipRange ? { ipRange } : {}),
    ...specOfOptions(network.Options ?? {}),
    internal: network.Internal ?? false,
    labels: {
      ...network.Labels,
      ...labelsOfOptions(OPTION_LABELS.driver, network.Options ?? {}),
      ...ignoredFlagLabels(network),
      [CREATED_BY_LABEL]: "docker",
    },
  }
}

/** Returns the spec with this name, which is shortened if the cluster does not allow its length. */
export function withName(spec: NetworkSpec, { name, ...tenant }: { name: string; tenant?: string }): NetworkSpec {
  const short = shortenedName(name, Bun.SHA256.hash(foldName(name), "hex"))
  return {
    ...spec,
    ...tenant,
    name: short,
    ...(short !== name && { labels: { ...spec.labels, [LONG_NAME_LABEL]: name } }),
  }
}

/** Returns the request that recreates the network as the user made it, without the subnets in `chosen`. */
export function recreationOf(network: DockerNetwork, chosen: readonly string[]): NetworkCreation {
  const { Id: _id, Driver: _driver, Created: _created, Containers: _containers, IPAM, ...settings } = network
  const Config = (IPAM.Config ?? []).filter((config) => isTyped(config, chosen))
  return { ...settings, IPAM: { ...IPAM, Config } }
}

/**
 * Whether the user typed this subnet. Before Docker 29 a gateway is shown only if it was typed, or chosen together with
 * the subnet.
 */
function isTyped({ Subnet, Gateway, IPRange }: IpamConfig, chosen: readonly string[]): boolean {
  return !!Subnet && !isUnspecified(Subnet) && !(Gateway && !IPRange && chosen.includes(Subnet))
}

/**
 * Throws container_option_unsupported for a network without a gateway. Docker's IPAM gives every subnet a gateway, and
 * its containers resolve names there.
 */
export function requireGateway(network: Pick<NetworkRecord, "subnets">, name: string): void {
  if (hasGateway(network)) return
  throw new OvlError("container_option_unsupported", `${name}: Docker cannot use a network without a gateway`, {
    hint: "create it with `ovl network create`, and connect containers with `ovl attach --network NETWORK --container NAME`",
  })
}

/** Returns the error docker_refused if this version of Docker cannot use a network without an IPv4 subnet. */
export function ipv6OnlyRefusal(version: string): OvlError | null {
  const isTooOld = Number.parseInt(version, 10) < FIRST_WITH_IPV6_ONLY
  if (!isTooOld) return null
  return new OvlError("docker_refused", `Docker ${version} cannot use a network without an IPv4 subnet`, {
    kind: "conflict",
    hint: `upgrade to Docker ${FIRST_WITH_IPV6_ONLY}, or connect containers with \`ovl attach --network NETWORK --container NAME\``,
  })
}
