/**
 * The program that reads frames, `ovl __capture`. It is a process of its own, so that a capture neither delays the
 * daemon nor loses frames because of it. It gets its task on standard input and writes pcapng to its output. It ends
 * when the task is done, when its reader is gone, and when the daemon closes its standard input.
 */
import { pollReadable } from "../../../linux/libc.ts"
import { PacketRing, RING_DELAY_MS } from "../../../linux/net/packet-ring.ts"
import { VXLAN_NAME } from "../../../model/kernel/dataplane.ts"
import { MISSING_POINT_PREFIX, sectionBlock } from "../../../packets/pcapng/blocks.ts"
import { FrameMerger } from "./frame-merger.ts"
import { CaptureOutput, InterfaceTable, OutputEnded } from "./capture-output.ts"
import { RemoteFrames } from "./remote-frames.ts"
import type { CaptureInput, CaptureSource, CaptureTask } from "./task.ts"
import { readSync } from "node:fs"

/** The memory of all ring buffers together, in MiB. Each ring gets at least `RING_MIN_MIB`. */
const RINGS_MIB = 64
const RING_MIN_MIB = 2
/** Local frames are held back this long for sorting. The kernel has handed every frame over by then. */
const LOCAL_HOLD_MS = 3 * RING_DELAY_MS
/** Frames are held back at most this long for older frames from a node that lags or is lost. */
const REMOTE_HOLD_MS = 5_000
/** The time between statistics blocks. They report drops, and all frames up to their timestamp have been written. */
const STATISTICS_MS = 200
const TICK_MS = 20

/** Runs the capture program, and resolves to its exit status. */
export async function captureProgram(): Promise<number> {
  const input = new InputLines(0)
  const [task, ...early] = input.first() as [CaptureTask?, ...CaptureInput[]]
  if (task === undefined) return 1
  const output = new CaptureOutput(task.handover)
  const capture = new Capture(task, output)
  try {
    capture.run(input, early)
    output.report(null)
  } catch (error) {
    if (!(error instanceof OutputEnded)) throw error
    output.report(error.message)
  } finally {
    capture.close()
  }
  return 0
}

interface OpenSource extends CaptureSource {
  ring: PacketRing
  /** The pcapng interface index for each kernel interface index, or null for an interface that is not captured. */
  points: Map<number, number | null>
  /** Whether the source's interface was removed. A later interface of the same name is not captured. */
  isGone: () => boolean
  received: number
  dropped: number
}

class Capture {
  readonly #interfaces: InterfaceTable
  readonly #merger: FrameMerger
  readonly #remotes: RemoteFrames
  readonly #sources: OpenSource[] = []
  #statisticsAt = 0

  constructor(
    private readonly task: CaptureTask,
    private readonly output: CaptureOutput,
  ) {
    this.#interfaces = new InterfaceTable(output, task.snaplen)
    this.#merger = new FrameMerger(timeIn(0))
    this.#remotes = new RemoteFrames(task.remotes, this.#interfaces, this.#merger)
    const blocks = Math.max(RING_MIN_MIB, Math.floor(RINGS_MIB / Math.max(1, task.sources.length)))
    for (const source of task.sources) this.#sources.push(openSource(source, blocks))
  }

  /** Captures until the task is done. `early` holds the input lines that were read together with the task. */
  run(input: InputLines, early: readonly CaptureInput[]): void {
    const { comments, forMs, count } = this.task
    this.output.block(sectionBlock("ovl", comments))
    this.#writeStatistics(timeIn(-REMOTE_HOLD_MS))
    for (const line of early) this.#obey(line)
    const fds = [input.fd, ...this.#sources.map(({ ring }) => ring.fd)]
    let left = count ?? Number.POSITIVE_INFINITY
    let end: bigint | null = null
    let until = 0n
    while (left > 0 && until !== end) {
      this.output.flush()
      if (forMs !== null && this.#remotes.allStarted) end ??= timeIn(forMs)
      const [onInput = 0] = pollReadable(fds, this.#merger.isEmpty ? STATISTICS_MS : TICK_MS)
      if (onInput !== 0 && !input.read((line) => this.#obey(line as CaptureInput))) break
      if (this.output.isEndRequested() && (end === null || end > timeIn(0))) end = timeIn(0)
      until = this.#completeUntil(end)
      this.#remotes.reportSilent(timeIn(-REMOTE_HOLD_MS))
      this.#readRings()
      left -= this.#merger.take(until, left, (blocks, frames) => this.output.frames(blocks, frames))
      if (performance.now() >= this.#statisticsAt + STATISTICS_MS) this.#writeStatistics(until)
    }
    this.#writeStatistics(until)
    this.output.flush()
  }

  close(): void {
    for (const { ring } of this.#sources) ring.close()
  }

  /** Returns the time up to which all frames, local and remote, count as arrived once the ring buffers are read. */
  #completeUntil(end: bigint | null): bigint {
    const until = this.#remotes.completeUntil(timeIn(-REMOTE_HOLD_MS), timeIn(-LOCAL_HOLD_MS))
    return end !== null && end < until ? end : until
  }

  #obey(line: CaptureInput): void {
    if ("data" in line) return this.#remotes.add(line.node, Buffer.from(line.data, "base64"), timeIn(1))
    if ("ended" in line) return this.#remotes.end(line.node)
    for (const source of this.#sources.filter(({ namespace }) => namespace === line.namespace)) {
      Object.assign(source.names, line.names)
      source.points.clear()
    }
  }

  #readRings(): void {
    for (const source of this.#sources) {
      source.ring.read(({ interfaceIndex, time, length, bytes }) => {
        const point = this.#pointOf(source, interfaceIndex)
        if (point === null) return
        source.received++
        this.#merger.add({ interface: point, time, length, bytes: bytes.subarray(0, this.task.snaplen) })
      })
    }
  }

  #pointOf(source: OpenSource, interfaceIndex: number): number | null {
    const known = source.points.get(interfaceIndex)
    if (known !== undefined) return known
    const device = source.ring.interfaceName(interfaceIndex) ?? `if${interfaceIndex}`
    const name = source.names[device] ?? source.names["*"] ?? `${device}@${this.task.node}`
    const isLeftOut = source.device === null && (device === "lo" || (device === "br0" && source.namespace !== null))
    const point = isLeftOut ? null : this.#interfaces.indexOf(name, source.description)
    source.points.set(interfaceIndex, point)
    return point
  }

  /**
   * Writes the frame counts of all sources. A source's counts go to its first pcapng interface, which the first call
   * declares.
   */
  #writeStatistics(until: bigint): void {
    this.#statisticsAt = performance.now()
    for (const source of this.#sources) {
      source.dropped += source.ring.takeStatistics().dropped
      const { names, description, received, dropped } = source
      const point = Object.values(names)[0]!
      const index = this.#interfaces.indexOf(point, description)
      if (source.isGone())
        this.#interfaces.indexOf(
          `${MISSING_POINT_PREFIX}${this.task.node}`,
          `${point} was removed: later frames there may be missing`,
        )
      this.#interfaces.count(index, { received: received + dropped, dropped })
    }
    this.#interfaces.writeStatistics(until)
  }
}

/** Nanoseconds since the epoch, `ms` from now. */
function timeIn(ms: number): bigint {
  return BigInt(Date.now() + ms) * 1_000_000n
}

function openSource(source: CaptureSource, blocks: number): OpenSource {
  const { namespace, device, filter } = source
  const program = new Uint8Array(Buffer.from(filter, "base64"))
  const ring = PacketRing.open({ ...(namespace ? { namespace } : {}), device, blocks, filter: program })
  const watched = device ?? (namespace ? VXLAN_NAME : null)
  const index = watched && ring.interfaceIndex(watched)
  const isGone = () => watched !== null && ring.interfaceIndex(watched) !== index
  return { ...source, ring, isGone, points: new Map(), received: 0, dropped: 0 }
}

/** The most bytes of one read of the JSON lines that the daemon sends to the capture program. */
const READ_BYTES = 1_048_576

export class InputLines {
  readonly #buffer = Buffer.alloc(READ_BYTES)
  readonly #decoder = new TextDecoder()
  #rest = ""

  constructor(readonly fd: number) {}

  /** Waits for the first line, and returns all lines that have arrived. The list is empty at the end of the input. */
  first(): unknown[] {
    const lines: unknown[] = []
    do pollReadable([this.fd], -1)
    while (this.read((line) => lines.push(line)) && lines.length === 0)
    return lines
  }

  /** Passes on the lines that have arrived. Returns false at the end of the input. */
  read(onLine: (line: unknown) => void): boolean {
    let length: number
    try {
      length = readSync(this.fd, this.#buffer, 0, READ_BYTES, null)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === "EAGAIN") return true
      return false
    }
    if (length === 0) return false
    const lines = this.#decoder.decode(this.#buffer.subarray(0, length), { stream: true }).split("\n")
    lines[0] = this.#rest + lines[0]
    this.#rest = lines.pop()!
    for (const line of lines) onLine(JSON.parse(line))
    return true
  }
}
