/**
 * Puts the steps of a trace into the graph. Every step follows a line, so that the layout leads it around the boxes
 * that the packet has not passed.
 */
import { type Box, boxId, type Line, serviceId } from "./elements.ts"
import type { Layout, Point } from "./layout.ts"
import type { Step } from "./trace-steps.ts"

/** A step in the picture. `from` and `to` are the ids of its boxes; `line` is null for a step inside one box. */
export interface Way extends Pick<Step, "direction" | "ok"> {
  from: string
  to: string
  line: Line | null
}

/** Returns the way of each step, and the given lines with a new one for each step that none of them fits. */
export function withTrace(
  steps: readonly Step[],
  boxes: readonly Box[],
  given: readonly Line[],
): { ways: Way[]; lines: Line[] } {
  const lines = [...given]
  const ways = steps.map((step): Way => {
    const from = endId(step, "from", boxes)
    const to = endId(step, "to", boxes)
    const way = { from, to, direction: step.direction, ok: step.ok, line: null }
    if (from === to) return way
    const fitting = lines.find((line) => fits(line, way, step.network))
    const line = fitting ?? { kind: "trace", id: `trace ${from} ${to}`, from, to }
    if (!fitting) lines.push(line)
    return { ...way, line }
  })
  return { ways, lines }
}

/** Returns the id of the box at one end of a step. An end that is not drawn gets a box like that of an address. */
function endId(step: Step, end: "from" | "to", boxes: readonly Box[]): string {
  const name = step[end]
  const isMeant = (box: Box) => {
    if (step.serviceEnd === end) return box.id === serviceId(name, step.network!)
    if (box.kind !== "workload") return false
    return box.workload.name === name || box.workload.endpoints.some((each) => each.name === name)
  }
  return boxes.find(isMeant)?.id ?? boxId("address", name)
}

function fits(line: Line, { from, to, direction, ok }: Way, network: string | null): boolean {
  if (![from, to].every((id) => id === line.from || id === line.to)) return false
  if (line.kind === "link") return network === null || line.network.name === network
  if (line.kind === "flow") return line.from === (direction === "there" ? from : to) && !(line.look === "refused" && ok)
  return true
}

/** Returns the points of a way from the centre of one box to that of the other, or none if it is in another layout. */
export function pointsOf({ from, to, line }: Way, layout: Layout): Point[] {
  if (!layout.boxes.has(from)) return []
  const centreOf = (id: string) => {
    const { x, y, width, height } = layout.boxes.get(id)!
    return { x: x + width / 2, y: y + height / 2 }
  }
  const points = line ? layout.lines.get(line.id)!.points : []
  return [centreOf(from), ...(line?.from === from ? points : points.toReversed()), centreOf(to)]
}
