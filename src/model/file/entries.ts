/** Converts the entries of a file to requests, and records to entries. */
import { sortedBy } from "../../base/sort.ts"
import { durationMs } from "../../base/duration.ts"
import { NONE, subnetRequest, subnetTexts } from "../addresses/network-subnets.ts"
import { gatewaysOf, hasNoSubnet, type NetworkRecord, type NetworkSpec } from "../networks/network.ts"
import { publishOption } from "../ports/port-mapping-text.ts"
import { type RouteSettings, routeSettings } from "../routing/settings.ts"
import { type RuleSettings, ruleSettings } from "../rules/settings.ts"
import { formatSelector, parseSelector } from "../services/selector.ts"
import type { ServiceSpec } from "../services/service.ts"
import {
  checkText,
  formatServicePort,
  newSettings,
  serviceInvalid,
  type ServiceSettings,
  type SettingsRequest,
} from "../services/settings.ts"
import type { NameEntry, NetworkEntry, RouteEntry, RuleEntry, ServiceEntry } from "./schema.ts"
import type { NameSettings } from "../dns/name.ts"
import { nameSettings } from "../dns/settings.ts"
import { chosenProxyLabels } from "../networks/proxy-labels.ts"
import { SETTINGS, type Setting } from "../networks/setting-table.ts"
import { requestedSettings } from "../networks/setting-values.ts"

/**
 * Converts a network's entry to a request. Keys that the entry lacks are left out, because labs compare requests as
 * JSON. Errors: those of `subnetRequest`.
 */
export function networkOfEntry(name: string, entry: NetworkEntry): NetworkSpec {
  const labels = Object.entries(entry.labels ?? {}).map(([key, value]) => [key, String(value)])
  return {
    name,
    ...subnetRequest([entry.subnet ?? []].flat(), [entry.gateway ?? []].flat()),
    ...(entry.router !== undefined && { routers: [entry.router].flat() }),
    ...(entry["ip-range"] !== undefined && { ipRange: entry["ip-range"] }),
    ...(entry.vni !== undefined && { vni: entry.vni }),
    ...(entry.mtu !== undefined && { mtu: entry.mtu }),
    ...requestedSettings((row) => settingInEntry(entry, row)),
    ...(labels.length > 0 && { labels: Object.fromEntries(labels) }),
  }
}

function settingInEntry(entry: NetworkEntry, { key, oppositeKey }: Setting) {
  return oppositeKey && entry[oppositeKey.key as keyof NetworkEntry] === false ? true : entry[key]
}

/** Converts a rule's entry to its settings. Errors: those of `ruleSettings`. */
export function ruleOfEntry({ from, to, port = [] }: RuleEntry): RuleSettings {
  return ruleSettings({ from, to, ports: [port].flat() })
}

/** Converts a name's entry to its settings. Errors: those of `nameSettings`. */
export function nameOfEntry(name: string, { to = [], forward = [] }: NameEntry): NameSettings {
  return nameSettings({ name, to: [to].flat(), forward: [forward].flat() })
}

/** Converts a route's entry to its settings. Errors: those of `routeSettings`. */
export function routeOfEntry({ node = [], ...entry }: RouteEntry): RouteSettings {
  return routeSettings({ ...entry, nodes: [node].flat() })
}

/**
 * Converts a service's entry to a request. The request states all defaults except those of `withDefaults`, so that as
 * an update it also resets what the entry lacks. Errors: those of `newSettings`.
 */
export function serviceOfEntry(name: string, network: string, entry: ServiceEntry): ServiceSpec {
  const request = requestOfEntry(name, entry)
  const settings = newSettings(name, request)
  const [vip, vip6] = [entry.vip ?? []].flat()
  const addresses = { ...(vip && { vip }), ...(vip6 && { vip6 }) }
  const ports = settings.ports.map(formatServicePort)
  return { name, network, ...settings, ports, check: checkText(settings), publish: request.publish, ...addresses }
}

/** Returns the settings that a service's entry states, without defaults. Errors: service_invalid (usage). */
export function requestOfEntry(name: string, entry: ServiceEntry): SettingsRequest {
  const durationOf = (key: "interval" | "check-timeout") => {
    const ms = entry[key] === undefined ? undefined : durationMs(`${entry[key]}`)
    if (ms !== null) return ms
    throw serviceInvalid(`service ${name}`, `the ${key} ${entry[key]} is not a duration`, {
      correction: "write 500ms or 2s",
    })
  }
  return {
    ...entry,
    ports: [entry.port].flat(),
    checkHost: entry["check-host"],
    checkPort: entry["check-port"],
    checkTimeoutMs: durationOf("check-timeout"),
    checkFailures: entry["check-failures"],
    intervalMs: durationOf("interval"),
    publish: [entry.publish ?? []].flat().map(String),
    publishFrom: entry["publish-from"] === undefined ? undefined : [entry["publish-from"]].flat(),
  }
}

/**
 * Converts a network to its entry in a file, without its rules, routes and services. A key that has its default is
 * undefined.
 */
export function entryOfNetwork(network: Omit<NetworkRecord, "id" | "name" | "tenant" | "created">): NetworkEntry {
  const labels = sortedBy(Object.entries(network.labels), ([key]) => key)
  return {
    subnet: oneOrList(subnetTexts(network.subnets)) ?? NONE,
    gateway: hasNoSubnet(network) ? undefined : (oneOrList(gatewaysOf(network)) ?? NONE),
    router: oneOrList(network.routers ?? []),
    "ip-range": network.ipRange ?? undefined,
    vni: network.vni,
    mtu: network.mtu || undefined,
    ...Object.fromEntries(SETTINGS.map(({ field, key }) => [key, network[field] || undefined])),
    "proxy-labels": chosenProxyLabels(network),
    labels: labels.length > 0 ? Object.fromEntries(labels) : undefined,
  }
}

export function entryOfRule({ from, to, ports }: RuleSettings): RuleEntry {
  return { from, to, ...(ports.length > 0 && { port: oneOrList(ports.map(shortPort)) }) }
}

/** Converts a route to its entry in a file. A key that has its default is undefined. */
export function entryOfRoute({ to, from, via, nodes = [], device }: RouteSettings): RouteEntry {
  return { to, from: from === "any" ? undefined : from, via, node: oneOrList(nodes), device }
}

export function entryOfName({ to = [], forward }: NameSettings): NameEntry {
  return forward ? { forward: oneOrList(forward) } : { to: oneOrList(to) }
}

export function entryOfService(service: ServiceSettings & { vips: readonly string[] }): ServiceEntry {
  const { ports, select, intervalMs, vips, publish } = service
  return {
    port: oneOrList(ports.map(formatServicePort).map(shortPort))!,
    select: formatSelector(parseSelector(select)),
    check: checkText(service),
    "check-host": service.checkHost,
    "check-port": service.checkPort,
    "check-timeout": service.checkTimeoutMs && durationText(service.checkTimeoutMs),
    "check-failures": service.checkFailures,
    interval: durationText(intervalMs),
    affinity: service.affinity,
    prefer: service.prefer,
    vip: oneOrList(vips),
    publish: oneOrList(publish.map(publishOption)),
    "publish-from": oneOrList(service.publishFrom ?? []),
  }
}

function durationText(ms: number): string {
  return ms % 1_000 === 0 ? `${ms / 1_000}s` : `${ms}ms`
}

/** Shortens a port for the file: drops `/tcp`, which is the default, and returns a bare port as a number. */
function shortPort(text: string): string | number {
  const short = text.replace(/\/tcp$/, "")
  return /^\d+$/.test(short) ? Number(short) : short
}

function oneOrList<T>(values: readonly T[]): T | T[] | undefined {
  return values.length > 1 ? [...values] : values[0]
}
