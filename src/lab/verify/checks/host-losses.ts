/**
 * Explains why a packet from a host was lost. A trace begins at a workload, so the cause is derived from the lab's
 * file.
 */
import { bareIp } from "../../../model/addresses/ip.ts"
import type { ReachExpectation } from "../../expectation.ts"
import { dropsAll, faultText } from "../../faults/fault.ts"
import { isForwardedTo, mayLeave, siteOf } from "../../sites/reach.ts"
import { onePort } from "../../sites/site.ts"
import { areConnected, cutBy } from "../../topology.ts"
import { hasHostPort } from "../../../model/ports/port-mapping.ts"
import { admitsClient } from "../../../model/ports/sources.ts"
import type { VerifyContext } from "../context.ts"
import { ECHO_PORT } from "../test-listeners.ts"
import { type Participant, publishedPort, type Target } from "./targets.ts"

/** Returns the obstacle that explains the loss of a host's packet, or null if the lab's file shows none. */
export function causeOfHostLoss(
  context: VerifyContext,
  expectation: ReachExpectation,
  { owners: [owner, ...others] }: Target,
): { text: string } | null {
  if (!owner || others.length > 0) return null
  const text = owner.workload
    ? obstacleToWorkload(context, expectation, owner)
    : obstacleToHost(context, expectation, owner)
  return text === null ? null : { text }
}

function obstacleToWorkload({ hosts }: VerifyContext, { from }: ReachExpectation, to: Participant): string | null {
  const { routes, endpoints } = hosts[0]!
  const mayHaveWay = routes.length > 0 || endpoints.some(({ host }) => host !== undefined)
  return mayHaveWay ? null : `${from} is on no network of ${to.name}, and no route leads there`
}

function obstacleToHost(context: VerifyContext, { from, port }: ReachExpectation, to: Participant): string | null {
  const { topology, faults, services } = context
  const fault = faults.find((each) => dropsAll(each) && !areConnected(cutBy(topology, [each]), from, to.name))
  if (fault) return `lost by a fault of the lab: ${faultText(fault)}`

  const { protocol, number } = port ?? { protocol: "udp", number: ECHO_PORT }
  const traffic = onePort(protocol, number)
  const words = `${protocol} ${number}`
  const source = siteOf(topology, from)
  const target = siteOf(topology, to.name)
  const node = topology.hosts.find(({ name }) => name === to.name)
  if (source !== target) {
    if (source && !mayLeave(source, traffic)) return `site ${source.name} does not let ${words} out`
    if (target && !(node && isForwardedTo(node, traffic)))
      return `the router of site ${target.name} does not forward ${words} to ${to.name}`
  }

  if (!node || !port) return null
  const service = services.find(({ publish }) => publish.some((each) => hasHostPort(each, protocol, number)))
  const publisher = publishedPort(context, to, port)?.workload.wanted ?? service
  if (!publisher) return `the file publishes no ${words} on ${to.name}`
  // The outside host connects from its address on the underlay, and a site's router replaces that of its hosts.
  const outside = { name: topology.outside.name, address: topology.outside.underlay }
  const client = source ? undefined : [outside, ...topology.hosts].find(({ name }) => name === from)
  if (!client || client === node || admitsClient(publisher.publishFrom, bareIp(client.address))) return null
  return `publish-from of ${publisher.name} does not list ${bareIp(client.address)}`
}
