/** Finds the addresses that an expectation tests, and the listeners that must answer there. */
import { OvlError } from "../../../base/errors.ts"
import { bareIp, canonicalIp, type Family, familyOf } from "../../../model/addresses/ip.ts"
import { addressesOf } from "../../../model/endpoints/endpoint.ts"
import { parsePortMapping } from "../../../model/ports/port-mapping.ts"
import type { Expectation, ReachExpectation } from "../../expectation.ts"
import { familiesOf, type VerifiedWorkload, type VerifyContext } from "../context.ts"
import { ECHO_PORT, type TestListener } from "../test-listeners.ts"
import type { Topology } from "../../topology.ts"
import { addressFrom, isForwardedTo, outerAddress, siteOf } from "../../sites/reach.ts"
import { onePort, type Traffic } from "../../sites/site.ts"

/** A workload, node or outside host that takes part in an expectation. */
export interface Participant {
  name: string
  netns: string
  workload: VerifiedWorkload | null
}

export interface Target {
  address: string
  /**
   * The hosts or workloads with the address, one of which must answer. Several networks may have the address; the list
   * is empty if nothing in the lab has it.
   */
  owners: Participant[]
  /** True if another workload has the address on a network of the source, or a router does not forward the port. */
  isShadowed?: boolean
  /** True if another workload or a host has the address too, besides the workload that the expectation names. */
  isAmbiguous?: boolean
}

/** Returns the workload or host with this name. Throws for a workload that has exited. */
export function participant({ workloads, hosts, plainHosts, outside }: VerifyContext, name: string): Participant {
  const workload = workloads.find((each) => each.name === name) ?? null
  const netns = (workload ?? [...hosts, ...plainHosts, outside].find((each) => each.name === name))?.netns
  if (netns === undefined) throw new OvlError("lab_incomplete", `${name} has exited`)
  return { name, netns, workload }
}

/**
 * Returns the addresses that an expectation tests, the most likely first; none for a workload without an address.
 * `reaches` tests only the families that both ends have.
 */
export function targetsOf(context: VerifyContext, { from, to, holds, port }: ReachExpectation): Target[] {
  const { topology, outside } = context
  const source = participant(context, from).workload
  const origin = source?.wanted.host ?? from
  const nodesAt = (address: string) =>
    nodesBehind(topology, origin, address, onePort(port?.protocol ?? "udp", port?.number ?? ECHO_PORT))
  const address = canonicalIp(to)
  if (address !== null) return [{ address, owners: ownersOf(context, address, source, nodesAt(address)) }]
  const owner = participant(context, to)
  if (!owner.workload) {
    const node = topology.hosts.find(({ name }) => name === to)
    const other = context.plainHosts.find(({ name }) => name === to) ?? outside
    const at = node ? addressFrom(topology, origin, node) : other.address
    return [{ address: at, owners: [owner], isShadowed: node && !nodesAt(at).includes(to) }]
  }
  const shared = owner.workload.wanted.networks.filter((network) => source?.wanted.networks.includes(network))
  const addresses = [
    ...shared.flatMap((network) => addressesOn(owner.workload!, network)),
    ...addressesIn(owner.workload),
  ]
  const families = source ? addressesIn(source).map(familyOf) : [4]
  const common = addresses.filter((each) => families.includes(familyOf(each)))
  return [...new Set(holds && common.length > 0 ? common : addresses)].map((each) => {
    const names = ownersOf(context, each, source, nodesAt(each)).map(({ name }) => name)
    const isShadowed = !names.includes(to)
    const isAmbiguous = names.some((name) => name !== to)
    return { address: each, owners: [owner], isShadowed, isAmbiguous }
  })
}

/** Returns the address families of the networks that both ends share; none unless both ends are workloads. */
export function sharedFamilies({ workloads }: VerifyContext, { from, to }: ReachExpectation): Family[] {
  const [source, target] = [from, to].map((name) => workloads.find((each) => each.name === name))
  const shared = source?.endpoints.filter(({ network }) => target?.wanted.networks.includes(network.name)) ?? []
  return [...new Set(shared.flatMap(({ network }) => familiesOf(network)))]
}

/**
 * Returns the nodes that receive `traffic` from the host `origin` to this address, or else all nodes that have it as
 * their private address.
 */
function nodesBehind(topology: Topology, origin: string, address: string, traffic: Traffic): string[] {
  const site = siteOf(topology, origin)?.name
  const owners = topology.hosts.filter((host) => bareIp(host.address) === address)
  const near = owners.filter((host) => host.site === site)
  const far = topology.hosts.filter((host) => outerAddress(topology, host) === address && isForwardedTo(host, traffic))
  return ([near, far].find((some) => some.length > 0) ?? owners).map(({ name }) => name)
}

/** Returns the workload's current addresses, except on its egress interface, which no other workload may reach. */
function addressesIn({ inside, egress }: VerifiedWorkload): string[] {
  return inside.links.flatMap(({ name, addresses }) => (name === egress?.ifname ? [] : addresses.map(bareIp)))
}

function addressesOn({ endpoints, inside }: VerifiedWorkload, network: string): string[] {
  const ifname = endpoints.find((each) => each.network.name === network)?.endpoint.ifname
  const own = inside.links.find(({ name }) => name === ifname)
  // If the workload has made the interface a port of its own bridge, the addresses are on that bridge.
  const links = inside.links.filter((each) => each === own || each.index === own?.master)
  return links.flatMap(({ addresses }) => addresses.map(bareIp))
}

/** The workload that has the address on a network of `source`, else all hosts and workloads that have it. */
function ownersOf(
  context: VerifyContext,
  address: string,
  source: VerifiedWorkload | null,
  nodes: string[],
): Participant[] {
  const { hosts, outside, workloads, topology } = context
  const neighbour = workloads.find((each) =>
    source?.wanted.networks.some((network) => addressesOn(each, network).includes(address)),
  )
  if (neighbour) return [participant(context, neighbour.name)]
  // A workload owns its endpoints' addresses even while they are missing, as on a link that is down.
  const given = ({ endpoints }: VerifiedWorkload) =>
    endpoints.flatMap(({ endpoint }) => addressesOf(endpoint).map(bareIp))
  return [
    ...([outside.address, bareIp(topology.outside.underlay)].includes(address) ? [outside] : []),
    ...hosts.filter(({ name }) => nodes.includes(name)),
    ...context.plainHosts.filter((each) => each.address === address),
    ...workloads.filter((each) => [...addressesIn(each), ...given(each)].includes(address)),
  ].map(({ name }) => participant(context, name))
}

/** The workloads of a network, each with its first address of each family there. */
export function workloadsOn({ workloads }: VerifyContext, network: string) {
  return workloads
    .filter(({ wanted }) => wanted.networks.includes(network))
    .map((workload) => {
      const byFamily = Map.groupBy(addressesOn(workload, network), familyOf)
      return { workload, addresses: [...byFamily.values()].map(([first]) => first!) }
    })
}

/**
 * Returns the test listeners that an expectation needs. None is on a node itself: there a published port or a service
 * must answer.
 */
export function listenersFor(context: VerifyContext, expectation: Expectation): TestListener[] {
  if (expectation.kind === "hear" || (expectation.kind === "reach" && expectation.service)) return []
  if (expectation.kind === "all")
    return workloadsOn(context, expectation.network).flatMap(({ workload: { netns, name }, addresses }) =>
      addresses.map((address): TestListener => ({ netns, name, protocol: "udp", address, port: ECHO_PORT })),
    )
  const { protocol, number } = expectation.port ?? { protocol: "udp", number: ECHO_PORT }
  // In a lab without closed egress, a port of the outside host answers only if a program of the user listens there.
  const hasClosedEgress = context.topology.networks.some(({ closedEgress }) => closedEgress)
  const listening = hasClosedEgress ? [...context.plainHosts, context.outside] : context.plainHosts
  return targetsOf(context, expectation).flatMap(({ address, owners }) =>
    owners.flatMap((owner) => {
      if (owner.workload || listening.some(({ name }) => name === owner.name))
        return [{ netns: owner.netns, name: owner.name, protocol, address, port: number }]
      const behind = publishedPort(context, owner, { protocol, number })
      if (behind === null) return []
      const { netns, name, egress } = behind.workload
      // Published ports are reached by IPv4, because the underlay of a lab is IPv4.
      return [{ netns, name, protocol, address: bareIp(egress?.ip ?? "0.0.0.0"), port: behind.port }]
    }),
  )
}

/** The workload and its port behind a published port of a node. Throws for a workload that has exited. */
export function publishedPort(
  context: VerifyContext,
  owner: Participant,
  wanted: { protocol: "tcp" | "udp"; number: number },
): { workload: VerifiedWorkload; port: number } | null {
  if (owner.workload) return null
  for (const { name, host, publish } of context.topology.workloads) {
    if (host !== owner.name) continue
    for (const mapping of publish.map(parsePortMapping)) {
      const offset = wanted.number - mapping.hostPort
      if (mapping.protocol !== wanted.protocol || offset < 0 || offset >= mapping.count) continue
      return { workload: participant(context, name).workload!, port: mapping.port + offset }
    }
  }
  return null
}
