/** Real packets: between workloads, to 127.0.0.1, to the outside and to published ports. No secret is on the underlay. */
import type { WorkloadView } from "../../../src/model/workloads/workload.ts"
import { OUTSIDE } from "../../support/cluster.ts"
import { SECRET } from "../../support/tunnel.ts"
import {
  allRun,
  hasOpenEgress,
  hostOf,
  isContainer,
  isCurrentOn,
  isRunning,
  liveWorkloads,
  type Model,
  type Workload,
} from "../model.ts"
import { admitsOutside, mayLeave } from "../perimeter.ts"
import { type Outcome, type Probe, PUBLIC, sendProbes, Tap } from "../probes.ts"
import { addressesOf, isOfLimitedNode, isSecret, receiverOf } from "../reachability.ts"
import { hasEgress, hasEgressInterface } from "../routing.ts"
import { SERVICE_PORT } from "../service.ts"
import type { Site } from "../site.ts"
import { HOST_PORTS } from "../steps/workloads.ts"
import { type Check, namespaceOf, type Problem } from "./check.ts"
import { bareName, listOfAll, nameIn } from "../tenancy.ts"

interface Expectation extends Omit<Probe, "isAwaited"> {
  kind: string
  /** The place that must receive and answer it; null for none; undefined if that is open. */
  receiver: string | null | undefined
}

const OUTSIDE_PLACE = "outside"
/** After a takeover, two hosts have a workload of one name. */
const placeOf = ({ name, host }: Workload) => `${name}@${host}`

const udp = (from: Workload, address: string) =>
  ({ from: placeOf(from), protocol: "udp", address, port: SERVICE_PORT }) as const

/** From each workload to every address of the cluster, and to a free one of each of its own networks. */
function overlay(model: Model, from: Workload): Expectation[] {
  const used = model.workloads.flatMap((each) => each.links.flatMap(addressesOf))
  const free = from.links.flatMap(({ network }) => network.subnet?.replace("0/24", "254") ?? [])
  const own = from.links.flatMap(addressesOf)
  // A node without a daemon keeps its MTU when that of the network changes.
  const isLarge = allRun(model)
  return [...new Set([...used, ...free])]
    .filter((address) => !own.includes(address))
    .map((address) => {
      const to = receiverOf(model, from, address)
      const kind = to === null ? "isolation" : "overlay"
      const isHidden = isSecret(from, address) || (!!to && isOfLimitedNode(model, from, to, address))
      return { ...udp(from, address), kind, receiver: to && placeOf(to), isSecret: isHidden, isLarge }
    })
}

function loopback(from: Workload): Expectation[] {
  if (from.kind === "namespace") return []
  return [{ ...udp(from, "127.0.0.1"), kind: "loopback", receiver: placeOf(from) }]
}

const hasKnownEgress = (model: Model, workload: Workload) =>
  !hasOpenEgress(workload) && isCurrentOn(hostOf(model, workload), workload)

function egress(model: Model, from: Workload): Expectation[] {
  const isAllowed = mayLeave(model, from, OUTSIDE, "udp")
  if (!hasKnownEgress(model, from) || isAllowed === undefined) return []
  return [{ ...udp(from, OUTSIDE), kind: "egress", receiver: hasEgress(from) && isAllowed ? OUTSIDE_PLACE : null }]
}

/** A port that was without egress must answer, unless its node lists it no longer or warns about the workload. */
function portReceiver(site: Site, model: Model, owner: Workload | undefined): string | null | undefined {
  if (owner === undefined || !admitsOutside(owner)) return null
  if (!hasKnownEgress(model, owner) || hasEgress(owner) !== hasEgressInterface(owner)) return undefined
  if (isContainer(owner)) return hasEgress(owner) ? placeOf(owner) : null
  if (!owner.mayLackPort) return placeOf(owner)
  if (!isRunning(hostOf(model, owner))) return undefined
  const node = site.node(owner.host)
  const listed = node.get<WorkloadView[]>(listOfAll(model, "workloads"))
  const isListed = listed.find(({ tenant, name }) => nameIn(tenant, name) === owner.name)?.ports.length !== 0
  const warns = node.status().problems.some(({ message }) => message.includes(bareName(owner.name)))
  return isListed && !warns ? placeOf(owner) : undefined
}

/** From the outside to every port of every member. */
function publishedPorts(site: Site, model: Model): Expectation[] {
  const hosts = model.hosts.filter(({ role, state }) => role !== null && state !== "off")
  return hosts.flatMap((host) =>
    HOST_PORTS.flatMap((port) => {
      const owner = liveWorkloads(model).find((each) => each.host === host.name && each.port === port)
      const target = { from: OUTSIDE_PLACE, address: site.node(host.name).address, port }
      const receiver = portReceiver(site, model, owner)
      return (["udp", "tcp"] as const).map((protocol) => ({ ...target, protocol, kind: "published port", receiver }))
    }),
  )
}

function judge({ kind, from, protocol, address, port, receiver }: Expectation, outcome: Outcome): Problem[] {
  if (receiver === undefined) return []
  if (outcome.receiver === receiver && outcome.isAnswered === (receiver !== null)) return []
  const found = outcome.receiver === receiver ? "its answer is lost" : `reaches ${outcome.receiver ?? "nothing"}`
  return [{ kind, text: `${from} to ${address} ${protocol} ${port} must reach ${receiver ?? "nothing"}: ${found}` }]
}

export const packets: Check = async (site, model) => {
  const live = liveWorkloads(model)
  const expectations = [
    ...live.flatMap((from) => [...overlay(model, from), ...loopback(from), ...egress(model, from)]),
    ...publishedPorts(site, model),
  ]
  const places = new Map(live.map((each) => [placeOf(each), namespaceOf(site, each)]))
  places.set(OUTSIDE_PLACE, site.cluster.outside.netns)

  using tap = new Tap(site.cluster.underlay.netns)
  const probes = expectations.map((each) => ({ ...each, isAwaited: typeof each.receiver === "string" }))
  const outcomes = await sendProbes(places, probes)
  const problems = expectations.flatMap((each, at) => judge(each, outcomes[at]!))

  const frames = tap.read()
  const leaked = expectations.filter((_, at) => frames.includes(` ${at} ${SECRET}`))
  for (const { from, address } of leaked)
    problems.push({ kind: "plain frame", text: `${from} to ${address} is readable on the underlay`, isFinal: true })
  const hasLeftAHost = outcomes.some(({ receiver }) => receiver === OUTSIDE_PLACE)
  if (hasLeftAHost && !frames.includes(PUBLIC)) problems.push({ kind: "tap", text: "it has not seen the plain probes" })
  return problems
}
