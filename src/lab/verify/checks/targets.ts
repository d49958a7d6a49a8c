/** Finds the addresses that an expectation tests, and the listeners that must answer there. */
import { OvlError } from "../../../base/errors.ts"
import { bareIp, canonicalIp, familyOf } from "../../../model/addresses/ip.ts"
import { addressesOf } from "../../../model/endpoint.ts"
import { parsePortMapping } from "../../../model/port-mapping.ts"
import type { Expectation, ReachExpectation } from "../../expectation.ts"
import type { VerifiedWorkload, VerifyContext } from "../context.ts"
import { ECHO_PORT, type TestListener } from "../test-listeners.ts"

/** A workload, node or outside host that takes part in an expectation. */
export interface Participant {
  name: string
  netns: string
  workload: VerifiedWorkload | null
}

export interface Target {
  address: string
  /** One of them must answer. Several networks may have the address; empty if nothing in the lab has it. */
  owners: Participant[]
  /** On a network of the source, the address is another workload's. */
  isShadowed?: boolean
}

/** Throws for a workload that has exited. */
export function participant({ workloads, hosts, outside }: VerifyContext, name: string): Participant {
  const workload = workloads.find((each) => each.name === name) ?? null
  const netns = (workload ?? [...hosts, outside].find((each) => each.name === name))?.netns
  if (netns === undefined) throw new OvlError("lab_incomplete", `${name} has exited`)
  return { name, netns, workload }
}

/** The most likely address first. Empty for a workload without an address. */
export function targetsOf(context: VerifyContext, { from, to }: ReachExpectation): Target[] {
  const { hosts, outside } = context
  const source = participant(context, from).workload
  const address = canonicalIp(to)
  if (address !== null) return [{ address, owners: ownersOf(context, address, source) }]
  const owner = participant(context, to)
  if (!owner.workload)
    return [{ address: hosts.find(({ name }) => name === to)?.vtep ?? outside.address, owners: [owner] }]
  const shared = owner.workload.wanted.networks.filter((network) => source?.wanted.networks.includes(network))
  const addresses = [
    ...shared.flatMap((network) => addressesOn(owner.workload!, network)),
    ...addressesIn(owner.workload),
  ]
  return [...new Set(addresses)].map((each) => {
    const isShadowed = (neighbourWith(context, each, source) ?? owner.workload) !== owner.workload
    return { address: each, owners: [owner], isShadowed }
  })
}

/** Those that the workload has now, on any interface but the egress one, which no other workload may reach. */
function addressesIn({ inside, egress }: VerifiedWorkload): string[] {
  return inside.links.flatMap(({ name, addresses }) => (name === egress?.ifname ? [] : addresses.map(bareIp)))
}

function addressesOn({ endpoints, inside }: VerifiedWorkload, network: string): string[] {
  const ifname = endpoints.find((each) => each.network.name === network)?.endpoint.ifname
  const own = inside.links.find(({ name }) => name === ifname)
  // The address of a bridge's port is on the bridge.
  const links = inside.links.filter((each) => each === own || each.index === own?.master)
  return links.flatMap(({ addresses }) => addresses.map(bareIp))
}

/** The workload that has the address on a network of `source`. */
function neighbourWith({ workloads }: VerifyContext, address: string, source: VerifiedWorkload | null) {
  return workloads.find((each) =>
    source?.wanted.networks.some((network) => addressesOn(each, network).includes(address)),
  )
}

function ownersOf(context: VerifyContext, address: string, source: VerifiedWorkload | null): Participant[] {
  const { hosts, outside, workloads, topology } = context
  const isOutside = [outside.address, bareIp(topology.outside.underlay)].includes(address)
  const only =
    neighbourWith(context, address, source) ?? (isOutside ? outside : hosts.find(({ vtep }) => vtep === address))
  // Without its address, as on a link that is down, it is still the owner.
  const hasIt = (each: VerifiedWorkload) =>
    [...addressesIn(each), ...each.endpoints.flatMap(({ endpoint }) => addressesOf(endpoint).map(bareIp))].includes(
      address,
    )
  return (only ? [only] : workloads.filter(hasIt)).map(({ name }) => participant(context, name))
}

/** The workloads of a network, each with its first address there. */
export function membersOf({ workloads }: VerifyContext, network: string) {
  return workloads
    .filter(({ wanted }) => wanted.networks.includes(network))
    .map((workload) => ({ workload, address: addressesOn(workload, network)[0] }))
}

/** Listeners on the nodes themselves are not among them: there a published port or a service must answer. */
export function listenersFor(context: VerifyContext, expectation: Expectation): TestListener[] {
  const echo = { protocol: "udp", number: ECHO_PORT } as const
  if (expectation.kind === "hear") return []
  if (expectation.kind === "all")
    return membersOf(context, expectation.network).flatMap(({ workload, address }) => listener(workload, address, echo))
  const port = expectation.port ?? echo
  return targetsOf(context, expectation).flatMap(({ address, owners }) =>
    owners.flatMap((owner) => {
      if (owner.workload) return listener(owner.workload, address, port)
      const behind = publishedPort(context, owner, port)
      if (behind === null) return []
      const { netns, name, egress } = behind.workload
      // Published ports are reached by IPv4, because the underlay of a lab is IPv4.
      return [{ netns, name, protocol: port.protocol, address: bareIp(egress?.ip ?? "0.0.0.0"), port: behind.port }]
    }),
  )
}

/** None where the kernel would refuse it: an IPv6 address is not valid while its link is down. */
function listener(
  { netns, name, inside }: VerifiedWorkload,
  address: string | undefined,
  { protocol, number }: NonNullable<ReachExpectation["port"]>,
): TestListener[] {
  const link = inside.links.find(({ addresses }) => addresses.some((each) => bareIp(each) === address))
  return address && link && (link.up || familyOf(address) === 4)
    ? [{ netns, name, protocol, address, port: number }]
    : []
}

/** The workload and its port behind a published port of a node. */
export function publishedPort(
  { topology, workloads }: VerifyContext,
  owner: Participant,
  wanted: { protocol: "tcp" | "udp"; number: number },
): { workload: VerifiedWorkload; port: number } | null {
  if (owner.workload) return null
  for (const { name, host, publish } of topology.workloads) {
    if (host !== owner.name) continue
    for (const mapping of publish.map(parsePortMapping)) {
      const offset = wanted.number - mapping.hostPort
      if (mapping.protocol !== wanted.protocol || offset < 0 || offset >= mapping.count) continue
      const workload = workloads.find((each) => each.name === name)
      if (workload) return { workload, port: mapping.port + offset }
    }
  }
  return null
}
