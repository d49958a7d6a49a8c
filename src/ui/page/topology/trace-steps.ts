/** A trace as steps from workload to workload, and the way of each through a layout. */
import { type LegEnds, legEnds } from "../../../base/matched-texts.ts"
import type { TraceHop, TraceView } from "../../../model/diagnostics/trace.ts"
import { boxId, type Graph, type Line } from "./graph.ts"
import type { Layout, Point } from "./layout.ts"

export interface Step extends LegEnds {
  direction: TraceHop["direction"]
  /** False: the packet has not got beyond it. `from` equals `to` if it ended inside a router. */
  ok: boolean
}

export function stepsOf({ from, to, hops }: TraceView): Step[] {
  const steps: Step[] = []
  for (const [index, { leg, direction, ok }] of hops.entries()) {
    const [before, last] = [hops[index - 1], steps.at(-1)]
    if (last && before?.leg === leg && before?.direction === direction) {
      last.ok = ok
      continue
    }
    const answer = last && { from: last.to, to: last.from, network: last.network }
    if (leg === undefined) steps.push({ ...(answer ?? { from, to, network: null }), direction, ok })
    else if (leg.includes(" ")) steps.push({ ...(legEnds(leg) ?? answer!), direction, ok })
    else steps.push({ from: leg, to: leg, network: null, direction, ok })
  }
  return steps
}

/** Empty unless both ends are in this part of the picture. */
export function wayOf(step: Step, { boxes, lines }: Pick<Graph, "boxes" | "lines">, layout: Layout): Point[] {
  const workloads = boxes.flatMap((box) =>
    box.kind === "network" ? box.members : box.kind === "workload" ? box.workload : [],
  )
  const idOf = (name: string) => {
    const named = workloads.find((each) => each.name === name || each.endpoints.some((one) => one.name === name))
    if (named) return boxId("workload", named.name)
    return boxes.find((box) => box.kind === "service" && box.service.name === name)?.id ?? ""
  }
  const [from, to] = [idOf(step.from), idOf(step.to)]
  const [start, end] = [layout.boxes.get(from), layout.boxes.get(to)]
  if (!start || !end) return []
  const network = step.network ?? sharedNetwork(from, to, lines)
  const away = (id: string) => {
    const line = lines.find((each) => networkOf(each) === network && (each.from === id || each.to === id))
    const points = layout.lines.get(line?.id ?? "")?.points ?? []
    return { isLink: line?.kind === "link", points: line?.from === id ? points : points.toReversed() }
  }
  const [out, back] = [away(from), away(to)]
  const between = from === to ? [] : out.isLink ? out.points : [...out.points, ...back.points.toReversed()]
  const [first, last] = [start, end].map(({ x, y, width, height }) => ({ x: x + width / 2, y: y + height / 2 }))
  return [first!, ...between, last!]
}

function networkOf(line: Line): string | undefined {
  if (line.kind === "link") return line.network.name
  return line.kind === "interface" ? line.endpoint.network : undefined
}

/** A trace without routers does not name its network. Null where no cable shows it. */
function sharedNetwork(from: string, to: string, lines: readonly Line[]): string | null {
  const networksOf = (id: string) =>
    lines.flatMap((line) => (line.from === id || line.to === id ? (networkOf(line) ?? []) : []))
  return networksOf(from).find((name) => networksOf(to).includes(name)) ?? null
}
