/**
 * Narrows a fault between workloads to one link: that of two workloads on a network, or the interface of one. For commands
 * and for lab files. Throws `lab_fault_invalid` (usage). Pure.
 */
import { foldName } from "../../model/names.ts"
import { endsText, type Fault, isNetworkEnd, NETWORK_END_PREFIX, unpluggedHost } from "./fault.ts"
import { type Memberships, sharedNetworks } from "./members.ts"
import { invalidFault } from "./values.ts"

/** The names in a lab. Hosts and workloads win over networks. */
export interface LabNames {
  members: readonly string[]
  /** The name of the network that a user's text means. */
  findNetwork(text: string): string | undefined
}

export function networkNamed(names: Iterable<string>, text: string): string | undefined {
  return [...names].find((name) => foldName(name) === foldName(text))
}

/** Writes an end that is a network as `network:NAME`, and sets `network` to a name. An unknown end stays as it is. */
export function resolveEnds(
  { kind, groups, network }: Pick<Fault, "kind" | "groups" | "network">,
  { members, findNetwork }: LabNames,
): Pick<Fault, "groups" | "network"> {
  const required = (text: string) => {
    const found = findNetwork(text)
    if (found !== undefined) return found
    throw invalidFault(`no workload is on a network ${text}`, "`ovl network ls` on a node lists the networks")
  }
  const networkOf = (end: string) => {
    if (isNetworkEnd(end)) return required(end.slice(NETWORK_END_PREFIX.length))
    return members.includes(end) ? undefined : findNetwork(end)
  }
  const named = groups.flat().flatMap((end) => networkOf(end) ?? [])
  const chosen = network === undefined ? named[0] : required(network)
  if (named.length > 1 || (named.length > 0 && kind === "partition"))
    throw invalidFault(`${named[0]} is a network: it can only be one end of a workload's link`, "name its workloads")
  if (named.some((each) => each !== chosen))
    throw invalidFault(`two networks are named: ${named[0]} and ${chosen}`, "leave out one of them")
  const resolved = groups.map((group) => group.map((end) => (networkOf(end) ? NETWORK_END_PREFIX + chosen : end)))
  return { groups: resolved, ...(chosen !== undefined && { network: chosen }) }
}

/** The fault as it is stored: an interface that is down has no carrier, and a link without one has a network. */
export function resolveCarrier(fault: Fault, memberships: Memberships): Fault {
  const { noCarrier, ...plain } = fault
  const [a = "", b = ""] = fault.groups.flat()
  if (fault.kind === "down" && [a, b].some(isNetworkEnd)) return { ...fault, noCarrier: true }
  if (!noCarrier || unpluggedHost(fault) !== null) return plain
  if (fault.of === "nodes")
    throw invalidFault(
      `${endsText(fault)}: they have no cable in common that could lose its carrier`,
      `take the carrier of one: \`ovl lab link down ${a} underlay\``,
    )
  const shared = sharedNetworks(memberships, a, b)
  const network = fault.network ?? shared[0]!
  if (fault.network === undefined && shared.length > 1)
    throw invalidFault(
      `${endsText(fault)}: they have several links: ${shared.join(", ")}`,
      `name the network of the link that loses its carrier: --network ${network}, or \`network\` in a file`,
    )
  const others = [...memberships].flatMap(([name, own]) =>
    own.includes(network) && name !== a && name !== b ? name : [],
  )
  if (others.length === 0) return { ...fault, network }
  throw invalidFault(
    `${endsText(fault)}: without a carrier on ${network}, they would also lose ${others.join(", ")}`,
    `take the carrier of one interface: \`ovl lab link down ${a} ${network}\``,
  )
}
