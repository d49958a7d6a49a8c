/** Places one connected part of the graph with dagre. All sizes are in CSS pixels. */
import { type EdgeLabel, Graph, type GraphLabel, layout, type NodeLabel, type Point } from "@dagrejs/dagre"
import { type Box, boxId, type Line } from "./elements.ts"

export type { Point }

export interface Size {
  width: number
  height: number
}
/** A rectangle, positioned by its top left corner. */
export type Rect = Point & Size

export interface Layout extends Size {
  /**
   * The rectangle of each box by id, including the workloads in a network's rows. A network's rectangle covers only its
   * name.
   */
  boxes: Map<string, Rect>
  /** The rectangle of each network's frame, by the id of the network's box. */
  frames: Map<string, Rect>
  /** The course and label of each line, by id. The points lead from the line's `from` to its `to`. */
  lines: Map<string, { points: Point[]; label: Rect }>
}

export interface LayoutRequest {
  boxes: readonly Box[]
  lines: readonly Line[]
  labelSize(line: Line): Size
  /** The width that is available for the picture. */
  widthMax: number
}

const BOX: Size = { width: 124, height: 48 }
const NAME_HEIGHT = 40
const GAP = 8
/** The length of the straight piece at each end of a line, which holds its arrow. */
const STUB = 9
const COLUMNS_MAX = 8

/** Lays the graph out from left to right, or from top to bottom where that fits better. */
export function layOut(request: LayoutRequest): Layout {
  const across = layOutIn(request, "LR")
  if (across.width * 0.8 <= request.widthMax) return across
  const down = layOutIn(request, "TB")
  return down.width < across.width ? down : across
}

function layOutIn({ boxes, lines, labelSize, widthMax }: LayoutRequest, rankdir: "LR" | "TB"): Layout {
  const graph = new Graph<GraphLabel, NodeLabel, EdgeLabel>({ compound: true, multigraph: true })
  graph.setGraph({ rankdir, nodesep: 28, edgesep: 16, ranksep: 48, marginx: 4, marginy: 12 })
  const columnsMax = Math.min(COLUMNS_MAX, Math.floor((widthMax - 3 * GAP) / (BOX.width + GAP)))
  for (const box of boxes) graph.setNode(box.id, { ...(box.kind === "network" ? rowsOf(box, columnsMax) : BOX) })
  for (const { id, frame } of boxes) {
    if (frame === undefined) continue
    if (!graph.hasNode(clusterOf(frame))) graph.setNode(clusterOf(frame), { width: 0, height: 0 })
    graph.setParent(frame, clusterOf(frame)).setParent(id, clusterOf(frame))
  }
  const isReversed = orientation(boxes, lines)
  const edgeOf = (line: Line) =>
    isReversed(line) ? { v: line.to, w: line.from, name: line.id } : { v: line.from, w: line.to, name: line.id }
  for (const line of lines) graph.setEdge(edgeOf(line), { ...labelSize(line), labelpos: "c" })
  layout(graph, { useDynamic: false })

  const { width = 0, height = 0 } = graph.graph()
  const result: Layout = { width, height, boxes: new Map(), frames: new Map(), lines: new Map() }
  for (const box of boxes) {
    const rect = rectOf(graph.node(box.id))
    result.boxes.set(box.id, box.kind === "network" ? { ...rect, height: NAME_HEIGHT } : rect)
    if (box.kind !== "network") continue
    result.frames.set(box.id, graph.hasNode(clusterOf(box.id)) ? rectOf(graph.node(clusterOf(box.id))) : rect)
    const { columns } = rowsOf(box, columnsMax)
    for (const [index, { name }] of box.members.entries()) {
      const x = rect.x + GAP + (index % columns) * (BOX.width + GAP)
      const y = rect.y + NAME_HEIGHT + GAP + Math.floor(index / columns) * (BOX.height + GAP)
      result.boxes.set(boxId("workload", name), { x, y, ...BOX })
    }
  }
  const labels = lines.map((line) => graph.edge(edgeOf(line)))
  const courseOf = rankCrossing([...boxes.map(({ id }) => graph.node(id)), ...labels], rankdir)
  // A line that reaches a network from the side ends at its name, and not beside one of the workloads in its rows.
  const endAt = (id: string): Placed => {
    const { y, height } = result.boxes.get(id)!
    return rankdir === "LR" ? { ...graph.node(id), y: y + height / 2 } : graph.node(id)
  }
  for (const line of lines) {
    const { v, w } = edgeOf(line)
    const edge = graph.edge(edgeOf(line))
    const points = courseOf(endAt(v), edge.points?.slice(1, -1) ?? [], endAt(w))
    result.lines.set(line.id, { points: isReversed(line) ? points.toReversed() : points, label: rectOf(edge) })
  }
  return result
}

/** A box or a label as dagre places it, by its centre. */
type Placed = Partial<Rect>

/**
 * Returns a function that computes a line's course from dagre's points. dagre keeps one point free for a line in each
 * rank, but the straight way between two such points may cut a box. So a line crosses each rank at a right angle, and
 * moves sideways only in the gaps between the ranks.
 */
function rankCrossing(placed: readonly Placed[], rankdir: "LR" | "TB") {
  const [axis, extent] = rankdir === "LR" ? (["x", "width"] as const) : (["y", "height"] as const)
  const ranks = Map.groupBy(placed, (each) => each[axis])
  const depthOfRank = (place: Placed) => Math.max(0, ...(ranks.get(place[axis]) ?? []).map((each) => each[extent] ?? 0))
  return (start: Placed, between: readonly Point[], end: Placed): Point[] => {
    const sign = Math.sign(end[axis]! - start[axis]!)
    const moved = (place: Placed, by: number) => ({ x: place.x!, y: place.y!, [axis]: place[axis]! + sign * by })
    const entry = (place: Placed) => moved(place, -depthOfRank(place) / 2)
    const exit = (place: Placed) => moved(place, depthOfRank(place) / 2)
    return [
      moved(start, start[extent]! / 2),
      moved(exit(start), STUB),
      ...between.flatMap((point) => (depthOfRank(point) > 0 ? [entry(point), exit(point)] : [point])),
      moved(entry(end), -STUB),
      moved(end, -end[extent]! / 2),
    ]
  }
}

function clusterOf(network: string): string {
  return `frame of ${network}`
}

/** Returns the size of a network's box: its name above rows of workloads, about twice as wide as high. */
function rowsOf({ members: { length } }: Extract<Box, { kind: "network" }>, columnsMax: number) {
  const columns = Math.max(1, Math.min(length, columnsMax, Math.max(2, Math.round(Math.sqrt(length)))))
  const rows = Math.ceil(length / columns)
  const height = NAME_HEIGHT + (rows === 0 ? 0 : GAP + rows * (BOX.height + GAP))
  return { columns, width: GAP + columns * (BOX.width + GAP), height }
}

/** Converts dagre's position, which is the centre, to the top left corner. */
function rectOf({ x = 0, y = 0, width = 0, height = 0 }: Partial<Rect>): Rect {
  return { x: x - width / 2, y: y - height / 2, width, height }
}

/**
 * Returns a function that says whether a line must be reversed. dagre ranks boxes along their lines, but a link has no
 * direction. Each link is made to lead from one far end of the graph to the other, so that a second path stands beside
 * the first.
 */
function orientation(boxes: readonly Box[], lines: readonly Line[]): (line: Line) => boolean {
  const frames = new Map(boxes.map(({ id, frame }) => [id, frame ?? id]))
  const neighbours = new Map(boxes.map(({ id }): [string, string[]] => [id, []]))
  for (const line of lines) {
    const from = frames.get(line.from)!
    const to = frames.get(line.to)!
    neighbours.get(from)!.push(to)
    neighbours.get(to)!.push(from)
  }
  const distancesFrom = (start: string) => {
    const distances = new Map([[start, 0]])
    for (const [id, distance] of distances)
      for (const next of neighbours.get(id)!) if (!distances.has(next)) distances.set(next, distance + 1)
    return distances
  }
  const farthestFrom = (id: string) => [...distancesFrom(id).keys()].at(-1)!
  const oneEnd = farthestFrom(frames.get(boxes[0]!.id)!)
  const [fromStart, fromEnd] = [oneEnd, farthestFrom(oneEnd)].sort().map(distancesFrom)
  const place = (id: string) => fromStart!.get(id)! - fromEnd!.get(id)!
  return ({ kind, from, to }) =>
    (kind === "link" || kind === "interface") && (place(from) - place(to) || (from < to ? -1 : 1)) > 0
}
