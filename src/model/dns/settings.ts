/** A name as users write it and as it is stored. This file avoids zod, so that the command line can check it too. */
import { OvlError } from "../../base/errors.ts"
import { shellWord } from "../../base/shell-word.ts"
import { canonicalIp, formatIp, parseIp, parseSubnet, subnetContains } from "../addresses/ip.ts"
import { foldName, NAME_PATTERN } from "../name-rule.ts"
import type { NetworkRecord } from "../networks/network.ts"
import { canonicalDomain, WILDCARD, whyNotDomain, withoutWildcard } from "./domain.ts"
import type { NameSettings } from "./name.ts"

/** The most names in a cluster, and in one network. One transaction removes all names of a network. */
export const NAMES_MAX = 4_096
export const NETWORK_NAMES_MAX = 256
const TARGETS_MAX = 16
const ZONE_SERVERS_MAX = 3

/** The ranges that have no server of a network: unspecified, loopback, link-local, multicast and IPv4-mapped. */
const NOT_SERVERS = ["0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3", "::/64", "fe80::/10", "ff00::/8"]

/**
 * Validates a name and normalises its texts, so that two spellings of one name are equal. Errors: dns_name_invalid
 * (usage).
 */
export function nameSettings({ name: written, to = [], forward = [] }: NameSettings): NameSettings {
  const name = canonicalDomain(written)
  const why = ["*", "."].includes(written) ? "cannot stand for all domains" : whyNotDomain(withoutWildcard(name))
  if (why) throw nameInvalid(written, why, "write a domain such as nas.lan or lan, or a wildcard such as '*.apps.lan'")
  // The schema of a file drops this key, so an export could not be applied.
  if (name === "__proto__") throw nameInvalid(name, "is reserved", "choose another name")
  if (to.length > 0 === forward.length > 0)
    throw nameInvalid(name, "needs either targets or servers", "give --to for a record, or --forward for a zone")
  if (to.length > TARGETS_MAX) throw nameInvalid(name, `has more than ${TARGETS_MAX} targets`, "name a service")
  if (to.length > 0) return { name, to: [...new Set(to.map((each) => canonicalTarget(name, each)))].sort() }
  if (name.startsWith(WILDCARD))
    throw nameInvalid(name, "a zone includes all names below it", `write ${withoutWildcard(name)}`)
  if (forward.length > ZONE_SERVERS_MAX)
    throw nameInvalid(name, `has more than ${ZONE_SERVERS_MAX} servers`, "leave some out")
  return { name, forward: [...new Set(forward.map((each) => canonicalServer(name, each)))] }
}

function canonicalTarget(name: string, text: string): string {
  const address = canonicalIp(text)
  if (address !== null) return address
  const isMistypedAddress = /^\d+(\.\d*){2,}$/.test(text)
  if (NAME_PATTERN.test(text) && !isMistypedAddress) return foldName(text)
  const why = `${quoted(text)} is no address, workload or service`
  throw nameInvalid(name, why, "give each target by itself, without a port or a prefix length")
}

function canonicalServer(name: string, text: string): string {
  const ip = parseIp(text)
  if (ip === null) {
    const hint = "give each server's address by itself; the port is always 53"
    throw nameInvalid(name, `the server ${quoted(text)} is not an IP address`, hint)
  }
  if (!NOT_SERVERS.some((range) => subnetContains(parseSubnet(range), ip))) return formatIp(ip)
  const hint = "queries are sent from the workload that asks: give an address on the network, a LAN or the internet"
  throw nameInvalid(name, `${text} is a loopback, link-local, multicast or reserved address`, hint)
}

/** Throws dns_name_invalid (usage) if the network cannot have the name. */
export function checkNameOn(network: Pick<NetworkRecord, "name" | "subnets">, { name, forward }: NameSettings): void {
  const gateways = network.subnets.flatMap(({ gateway }) => gateway ?? [])
  if (gateways.length === 0)
    throw nameInvalid(name, `network ${network.name} has no name server`, "names need a network with a gateway")
  const own = forward?.find((server) => gateways.includes(server))
  if (own === undefined) return
  const why = `${own} is the name server of network ${network.name} itself, so queries would loop`
  throw nameInvalid(name, why, "give the address of the server that has the zone")
}

/** Describes a name for messages: `nas.lan to 192.168.1.20`, or `lan forwarded to 192.168.1.2`. */
export function describeName({ name, to = [], forward }: NameSettings): string {
  return `${name} ${forward ? "forwarded " : ""}to ${(forward ?? to).join(", ")}`
}

/** Returns the words of the `ovl` command that adds the name. They are not quoted for a shell. */
export function nameAddWords(network: string, { name, to = [], forward = [] }: NameSettings): string[] {
  const options = [...to.flatMap((each) => ["--to", each]), ...forward.flatMap((each) => ["--forward", each])]
  return ["name", "add", network, name, ...options]
}

export function nameRemovalCommand(network: string, ...names: string[]): string {
  return `ovl name rm ${network} ${names.map(shellWord).join(" ")}`
}

function nameInvalid(name: string, why: string, hint: string): OvlError {
  return new OvlError("dns_name_invalid", `name ${quoted(name)}: ${why}`, { hint })
}

function quoted(text: string): string {
  return JSON.stringify(text.slice(0, 100))
}
