/**
 * Builds the boxes of the topology and the lines between them. A network is a frame around the workloads that are only
 * on it. A network that merely joins a router to one other workload is a line.
 */
import { workloadName } from "../absences.ts"
import { flowPortText } from "../../../model/flows/text.ts"
import type { NetworkView } from "../../../model/networks/network.ts"
import type { RouteView } from "../../../model/routing/route.ts"
import type { ServiceView } from "../../../model/services/service.ts"
import { hasLine, LOOKS, lookOf, type ShownFlow } from "../flow-states.ts"
import { type Box, boxId, type Line, serviceId } from "./elements.ts"
import type { Step } from "./trace-steps.ts"
import { type Way, withTrace } from "./trace-ways.ts"
import { forwardsFor, type Sources, type Workload } from "./workloads.ts"
import { listOf } from "../../../base/name-list.ts"

/** The most lines that are drawn. The time of a layout grows faster than the number of its lines. */
const LINES_MAX = 160
/** The most lines for flows. More lines could not be told apart. */
export const FLOW_LINES_MAX = 40
/** A service with more members than this gets no lines to its members. */
const SERVICE_LINES_MAX = 8
/** The most ports that the line of a flow names. */
const PORTS_MAX = 3

export interface Part {
  boxes: Box[]
  lines: Line[]
}

export interface Graph extends Part {
  /** The number of lines that were left out because of the limits. */
  omitted: number
  /** The way of each step of the trace. */
  ways: Way[]
}

/** Builds the graph of the given workloads, which are all drawn. `flows` is keyed by network name. */
export function graphOf(
  workloads: readonly Workload[],
  { networks, services, routes }: Sources,
  flows: ReadonlyMap<string, readonly ShownFlow[]>,
  steps: readonly Step[] = [],
): Graph {
  const byName = new Map(workloads.map((each) => [each.name, each]))
  const used = new Set([...services, ...routes].map(({ network }) => network))
  const isLink = ({ name, endpoints }: NetworkView) => {
    const ends = endpoints.map((each) => byName.get(workloadName(each)))
    const isPlain = !used.has(name) && !flows.get(name)?.length
    return isPlain && ends.length === 2 && ends.every(Boolean) && ends.some((end) => end!.endpoints.length > 1)
  }
  const links = networks.filter(isLink)
  const frames = networks.filter((network) => !links.includes(network))
  const boxes = new Map(boxesOf(workloads, frames, services).map((box) => [box.id, box]))
  const frameLines = frames.flatMap((network) => interfaceLines(network, byName))
  const wanted = [
    ...links.map(linkLine),
    ...frameLines,
    ...routes.map((route) => routeLine(route, frames)),
    ...flowLines(flows),
    ...services.flatMap((service) => memberLines(service, frames)),
  ]
  const gone = goneBoxes(flows)
  const isDrawn = (id: string) => boxes.has(id) || gone.has(id) || id.startsWith(boxId("address", ""))
  const drawable = wanted.filter(({ from, to }) => from !== to && isDrawn(from) && isDrawn(to))
  const surplus = new Set(drawable.filter(({ kind }) => kind === "flow").slice(FLOW_LINES_MAX))
  const kept = drawable.filter((line) => !surplus.has(line)).slice(0, LINES_MAX)
  for (const id of kept.flatMap(({ from, to }) => [from, to]))
    if (!boxes.has(id) && gone.has(id)) boxes.set(id, gone.get(id)!)
  const { lines, ways } = withTrace(steps, [...boxes.values()], kept)
  return { boxes: arranged(boxes, lines), lines, ways, omitted: drawable.length - kept.length }
}

function boxesOf(
  workloads: readonly Workload[],
  frames: readonly NetworkView[],
  services: readonly ServiceView[],
): Box[] {
  const names = new Set(workloads.map(({ name }) => name))
  const framed = new Set(frames.map(({ name }) => name))
  const frameOf = (network: string) => (framed.has(network) ? boxId("network", network) : undefined)
  return [
    ...frames.map((network): Box => {
      const drawn = network.endpoints.filter((each) => names.has(workloadName(each))).length
      return { kind: "network", id: boxId("network", network.name), network, members: [], drawn }
    }),
    ...services
      .filter(({ network }) => framed.has(network))
      .map((service): Box => {
        return {
          kind: "service",
          id: serviceId(service.name, service.network),
          service,
          frame: frameOf(service.network),
        }
      }),
    ...workloads.map((workload): Box => {
      const frame = workload.endpoints.length === 1 ? frameOf(workload.endpoints[0]!.network) : undefined
      return { kind: "workload", id: boxId("workload", workload.name), workload, frame }
    }),
  ]
}

/** Returns a box for each workload that only flows still name, by id. */
function goneBoxes(flows: ReadonlyMap<string, readonly ShownFlow[]>): Map<string, Box> {
  const boxes = new Map<string, Extract<Box, { kind: "gone" }>>()
  for (const [network, ofNetwork] of flows)
    for (const { gone = {}, fault } of ofNetwork)
      for (const [name, state] of Object.entries(gone)) {
        const id = boxId("workload", name)
        const isMissed = fault !== undefined || boxes.get(id)?.isMissed === true
        boxes.set(id, { kind: "gone", id, name, state, isMissed, frame: boxId("network", network) })
      }
  return boxes
}

/**
 * Moves the workloads at which no line ends into their network's frame, and adds a box for each IP address at which a
 * line ends.
 */
function arranged(boxes: ReadonlyMap<string, Box>, lines: readonly Line[]): Box[] {
  const ends = new Set(lines.flatMap(({ from, to }) => [from, to]))
  const placed: Box[] = []
  for (const box of boxes.values()) {
    const frame = boxes.get(box.frame ?? "")
    if (box.kind === "workload" && frame?.kind === "network" && !ends.has(box.id)) frame.members.push(box.workload)
    else placed.push(box)
  }
  const addresses = [...ends].filter((id) => !boxes.has(id))
  return [...placed, ...addresses.map((id): Box => ({ kind: "address", id, address: id.split(" ")[1]! }))]
}

function linkLine(network: NetworkView): Line {
  const [from, to] = network.endpoints.map((each) => boxId("workload", workloadName(each)))
  return { kind: "link", id: boxId("network", network.name), from: from!, to: to!, network, ends: network.endpoints }
}

function interfaceLines(network: NetworkView, byName: ReadonlyMap<string, Workload>): Line[] {
  return network.endpoints
    .filter((endpoint) => (byName.get(workloadName(endpoint))?.endpoints.length ?? 0) > 1)
    .map((endpoint) => {
      const from = boxId("workload", workloadName(endpoint))
      const to = boxId("network", network.name)
      return { kind: "interface", id: `interface ${endpoint.id}`, from, to, endpoint }
    })
}

/** Returns a route's line, which starts at its router, or at the network while the route has no router. */
function routeLine(route: RouteView, frames: readonly NetworkView[]): Line {
  const router = frames.find(({ name }) => name === route.network)?.endpoints.find((each) => forwardsFor(each, route))
  const from = router ? boxId("workload", workloadName(router)) : boxId("network", route.network)
  return { kind: "route", id: `route ${route.id}`, from, to: boxId("address", `${route.to} ${route.network}`), route }
}

function memberLines({ name, network, members }: ServiceView, frames: readonly NetworkView[]): Line[] {
  if (members.length > SERVICE_LINES_MAX) return []
  const names = new Set(members.map((member) => member.name))
  const endpoints = frames.find((each) => each.name === network)?.endpoints ?? []
  return endpoints
    .filter((each) => names.has(each.name) || names.has(workloadName(each)))
    .map((each) => {
      const from = serviceId(name, network)
      const to = boxId("workload", workloadName(each))
      return { kind: "member", id: `member ${from} ${to}`, from, to }
    })
}

/** Returns a line for each pair of ends and each look, in the order of `LOOKS`. */
function flowLines(flows: ReadonlyMap<string, readonly ShownFlow[]>): Line[] {
  const all = [...flows].flatMap(([network, ofNetwork]) => {
    const idOf = (kind: ShownFlow["toKind"], name: string) =>
      kind === "service"
        ? serviceId(name, network)
        : kind === "workload"
          ? boxId(kind, name)
          : boxId("address", `${name} ${network}`)
    const failing = new Set(ofNetwork.flatMap(({ fault, from, to }) => (fault ? `${from} ${to}` : [])))
    return ofNetwork
      .filter(hasLine)
      .filter((flow) => !flow.hasEnded || !failing.has(`${flow.from} ${flow.to}`))
      .map((flow) => ({ flow, from: idOf(flow.fromKind, flow.from), to: idOf(flow.toKind, flow.to) }))
  })
  const groups = Map.groupBy(all, ({ flow, from, to }) => `flow ${LOOKS.indexOf(lookOf(flow))} ${from} ${to}`)
  return [...groups.keys()].sort().map((id) => {
    const group = groups.get(id)!
    const { flow, from, to } = group[0]!
    const ports = [...new Set(group.map((each) => flowPortText(each.flow)))].sort()
    return {
      kind: "flow",
      id,
      from,
      to,
      text: listOf(ports, PORTS_MAX),
      look: lookOf(flow),
    }
  })
}

/** Splits the graph into its connected parts, the largest first. Both lines and frames connect boxes. */
export function partsOf({ boxes, lines }: Part): Part[] {
  const parents = new Map<string, string>()
  const rootOf = (id: string): string => (parents.has(id) ? rootOf(parents.get(id)!) : id)
  const join = (a: string, b: string) => rootOf(a) !== rootOf(b) && parents.set(rootOf(a), rootOf(b))
  for (const { id, frame } of boxes) if (frame) join(id, frame)
  for (const { from, to } of lines) join(from, to)
  const linesByRoot = Map.groupBy(lines, ({ from }) => rootOf(from))
  return [...Map.groupBy(boxes, ({ id }) => rootOf(id))]
    .map(([root, own]) => ({ boxes: own, lines: linesByRoot.get(root) ?? [] }))
    .sort((a, b) => b.lines.length - a.lines.length)
}
