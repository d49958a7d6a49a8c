/** `--publish-from`: the subnets whose clients may use the ports of a workload or service. Undefined admits every client. */
import { OvlError } from "../../base/errors.ts"
import { formatSubnet, hostPrefix, parseIp, parseSubnet, subnetContainsSubnet } from "../addresses/ip.ts"
import { parsePortMapping, type PortMapping } from "./port-mapping.ts"

export const ANY_SOURCE = "any"
/** The most sources of one owner. Each is a rule that the packets of its ports may have to pass. */
export const SOURCES_MAX = 128

type Sources = readonly string[] | undefined

/** Returns `any`, or the address or subnet in CIDR form. Errors: subnet_invalid (usage). */
export function parseSource(text: string): string {
  if (text.toLowerCase() === ANY_SOURCE) return ANY_SOURCE
  if (text.includes("/")) return formatSubnet(parseSubnet(text))
  if (parseIp(text)) return formatSubnet(parseSubnet(hostPrefix(text)))
  throw invalid(
    `${JSON.stringify(text)} is no address or subnet`,
    "write 192.0.2.7, 192.0.2.0/24, 2001:db8::/32 or any",
  )
}

/** Returns the distinct subnets, or undefined for `any`. Errors: subnet_invalid (usage). */
export function parseSources(texts: readonly string[]): string[] | undefined {
  const sources = [...new Set(texts.map(parseSource))]
  // An empty list is refused, because a script that has lost its addresses must not open the ports.
  if (sources.length === 0) throw invalid("the list is empty", "name a subnet, or write any for every client")
  if (sources.length > SOURCES_MAX) throw invalid(`more than ${SOURCES_MAX} sources`, "join them into larger subnets")
  if (!sources.includes(ANY_SOURCE)) return sources
  if (sources.length > 1) throw invalid("any cannot be combined with addresses", "leave out any, or the addresses")
  return undefined
}

function invalid(why: string, hint: string): OvlError {
  return new OvlError("subnet_invalid", `--publish-from: ${why}`, { hint })
}

/** Returns the ports of a workload, each with its sources. Errors: port_mapping_invalid, subnet_invalid, options_conflict. */
export function parseWorkloadPorts(spec: { publish?: readonly string[]; publishFrom?: Sources }): PortMapping[] {
  const mappings = (spec.publish ?? []).map(parsePortMapping)
  const publishFrom = spec.publishFrom && parseSources(spec.publishFrom)
  if (!publishFrom) return mappings
  if (mappings.length === 0) throw sourcesWithoutPorts()
  return mappings.map((mapping) => ({ ...mapping, publishFrom }))
}

export function sourcesWithoutPorts(): OvlError {
  return new OvlError("options_conflict", "--publish-from needs a published port", {
    hint: "add -p HOST:PORT, or leave out --publish-from",
  })
}

/** Returns true if each subnet of `inner` lies within a subnet of `outer`. */
export function coversSources(outer: Sources, inner: Sources): boolean {
  if (!outer || !inner) return !outer
  const subnets = outer.map((each) => parseSubnet(each))
  return inner.map((each) => parseSubnet(each)).every((own) => subnets.some((each) => subnetContainsSubnet(each, own)))
}

export function admitsClient(sources: Sources, address: string): boolean {
  return coversSources(sources, [hostPrefix(address)])
}

/** Explains in a trace why a client's packet is dropped. */
export function unlistedClient(address: string) {
  const detail = `--publish-from of this port does not list the client's address ${address}`
  return { code: "path_blocked", detail, hint: "ovl service ls; ovl ps --all-nodes" } as const
}
