/**
 * Services that the labels `ovl.service.*` of their members define. ovl adds the label `ovl.service=NAME` to the
 * endpoints on the chosen networks, and the service selects that.
 */
import { durationMs } from "../../base/duration.ts"
import { canonicalIp } from "../addresses/ip.ts"
import { subnetOfAddress } from "../addresses/network-subnets.ts"
import type { Catalog } from "../catalog.ts"
import type { EndpointRecord } from "../endpoint.ts"
import type { Labels } from "../labels.ts"
import { checkName, foldName } from "../name-rule.ts"
import { namesOfNetwork, type NetworkRecord } from "../network.ts"
import { labelSelectorText } from "./selector.ts"
import type { ServiceRecord, ServiceUpdate } from "./service.ts"
import { CHECK_INTERVAL_DEFAULT_MS, checkText, newSettings, serviceInvalid } from "./settings.ts"

export const MEMBERSHIP_LABEL = "ovl.service"
const PREFIX = `${MEMBERSHIP_LABEL}.`
/** Labels below the prefix. A workload with only `name` and `network` joins a service that others define. */
const SETTINGS = ["port", "check", "check-host", "check-port", "interval", "affinity", "prefer", "publish", "vip"]
const KNOWN = ["name", "network", ...SETTINGS]

export function isServiceLabel(key: string): boolean {
  return key === MEMBERSHIP_LABEL || key.startsWith(PREFIX)
}

export function hasServiceLabels(labels: Labels | undefined): boolean {
  return labels !== undefined && Object.keys(labels).some(isServiceLabel)
}

/** The labels of a workload's endpoint on this network. Compose's network `front` is called `<project>_front`. */
export function withMembership(
  labels: Labels,
  network: Pick<NetworkRecord, "name" | "tenant"> | undefined,
  defaultName: string,
): Labels {
  if (!hasServiceLabels(labels)) return labels
  const { [MEMBERSHIP_LABEL]: former, ...others } = labels
  const chosen = listOf(labels, "network").map(foldName)
  const names = network ? namesOfNetwork(network) : []
  const isChosen = chosen.length === 0 || chosen.some((each) => names.some((own) => `_${own}`.endsWith(`_${each}`)))
  const name = labels[`${PREFIX}name`] ?? former ?? defaultName
  return isChosen ? { ...others, [MEMBERSHIP_LABEL]: foldName(name) } : others
}

function listOf(labels: Labels, setting: string): string[] {
  return (labels[PREFIX + setting] ?? "").split(/[\s,]+/).filter((each) => each !== "")
}

/**
 * The member whose labels count: the newest that has settings. A service that does not exist yet does not wait for a
 * failed node, and falls to a member without settings, whose node then reports that.
 */
export function definingMember(catalog: Catalog, networkId: string, name: string): EndpointRecord | undefined {
  const exists = catalog.serviceNamed(networkId, name) !== undefined
  const members = [...catalog.endpointsOfLabel(labelSelectorText(MEMBERSHIP_LABEL, name))]
    .filter((each) => each.networkId === networkId && (exists || catalog.alive.has(each.nodeId)))
    .sort((a, b) => (a.created + a.id < b.created + b.id ? 1 : -1))
  const isSetting = (key: string) => key.startsWith(PREFIX) && key !== `${PREFIX}name` && key !== `${PREFIX}network`
  return members.find(({ labels }) => Object.keys(labels!).some(isSetting)) ?? (exists ? undefined : members[0])
}

/**
 * All settings but those of `withDefaults`, so that a label which is gone restores its default. The catalog must have all endpoints of the member's
 * workload. Errors: name_invalid, and those of `newSettings`.
 */
export function requestOfLabels(catalog: Catalog, member: EndpointRecord): ServiceUpdate {
  const labels = member.labels!
  const name = checkName(labels[MEMBERSHIP_LABEL]!, "service")
  const invalid = (why: string, hint: string) => serviceInvalid(`service ${name}`, why, hint)
  const unknown = Object.keys(labels).find((key) => key.startsWith(PREFIX) && !KNOWN.includes(key.slice(PREFIX.length)))
  if (unknown) throw invalid(`unknown label ${unknown}`, `${PREFIX} is followed by one of ${KNOWN.join(", ")}`)
  const ports = listOf(labels, "port")
  if (ports.length === 0) throw invalid("a port is required", `add the label ${PREFIX}port=PORT[:TARGET][/udp]`)
  const interval = labels[`${PREFIX}interval`]
  const intervalMs = interval === undefined ? CHECK_INTERVAL_DEFAULT_MS : durationMs(interval)
  if (intervalMs === null) throw invalid(`the interval ${JSON.stringify(interval)} is no duration`, "write 2s or 500ms")
  const select = labelSelectorText(MEMBERSHIP_LABEL, name)
  const options = optionsOfLabels(labels, invalid)
  const { checkPort } = options
  const check = labels[`${PREFIX}check`] ?? checkText(newSettings(name, { ports, select, checkPort }))
  const { publish, vips } = shareOfNetwork(catalog, member)
  if (vips.length > 2) throw invalid("more than two addresses", "give one of each family")
  return { ports, select, check, intervalMs, publish, vip: vips[0], vip6: vips[1], ...options }
}

function optionsOfLabels(labels: Labels, invalid: (why: string, hint: string) => Error): ServiceUpdate {
  const choice = <Value extends string>(setting: string, value: Value): Value | undefined => {
    const given = labels[PREFIX + setting] ?? "none"
    if (given !== value && given !== "none")
      throw invalid(`the label ${PREFIX}${setting} is ${JSON.stringify(given)}`, `write ${value} or none`)
    return given === value ? value : undefined
  }
  const port = labels[`${PREFIX}check-port`]
  if (port !== undefined && !/^\d+$/.test(port))
    throw invalid(`the check's port ${JSON.stringify(port)} is no number`, "write one such as 8081")
  return {
    checkHost: labels[`${PREFIX}check-host`],
    checkPort: port === undefined ? undefined : Number(port),
    affinity: choice("affinity", "client"),
    prefer: choice("prefer", "local"),
  }
}

/**
 * A workload on several networks has a service on each. The first by name that is not internal gets the published ports,
 * and an address goes to the network that has it. What no network can take goes to all, which refuse it.
 */
function shareOfNetwork(catalog: Catalog, { nodeId, workload, tenant, networkId, labels = {} }: EndpointRecord) {
  const networks = catalog
    .endpointsOfWorkloadOn(nodeId, workload, tenant)
    .filter((each) => each.labels?.[MEMBERSHIP_LABEL] === labels[MEMBERSHIP_LABEL])
    .flatMap((each) => catalog.networks.get(each.networkId) ?? [])
    .sort((a, b) => (a.name < b.name ? -1 : 1))
  const isOwn = (fits: (network: NetworkRecord) => unknown) => (networks.find(fits)?.id ?? networkId) === networkId
  const vips = listOf(labels, "vip").filter((vip) =>
    isOwn(({ subnets }) => canonicalIp(vip) && subnetOfAddress(subnets, vip)),
  )
  return { publish: isOwn(({ internal }) => !internal) ? listOf(labels, "publish") : [], vips }
}

/** Errors: those of `newSettings`. */
export function hasSettings(service: ServiceRecord, request: ServiceUpdate): boolean {
  const hasVip = (vip: string | undefined) => vip === undefined || service.vips.includes(canonicalIp(vip) ?? vip)
  const isSame = JSON.stringify({ ...service, ...newSettings(service.name, request) }) === JSON.stringify(service)
  return isSame && hasVip(request.vip) && hasVip(request.vip6)
}
