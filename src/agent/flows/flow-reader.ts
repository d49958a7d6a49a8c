/** Moves the flows of one kernel table into the recordings that it serves, and deletes idle flows from the kernel. */
import { messageOf } from "../../base/errors.ts"
import { forEachInSlices, takeTurn } from "../../linux/runtime/slices.ts"
import { fastPathOf, FLOWS_MAX, type KernelFlow, type KernelFlows } from "../../model/flows/flow.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { EGRESS_FLOWS_MAX } from "../../model/kernel/edge.ts"
import type { AgentContext } from "../components.ts"

/** A flow without a packet for this time is deleted from the kernel's set. */
const IDLE_MS = 60_000
/** If a kernel set is fuller than this share, all its flows are deleted to make room. */
const CROWDED_SHARE = 0.75
const DELETIONS_PER_TURN_MAX = 256
/** The most readings of the kernel that may wait to be counted. */
const PENDING_MAX = 2

/** What a reader needs of a recording. It calls the methods in this order. */
export interface FlowSink {
  /** Notes whether the kernel records. It is called at once, while earlier readings may still wait to be counted. */
  noteReading(reading: KernelFlows | null, readAt: number): void
  beginCount(reading: KernelFlows, readAt: number): void
  /** Returns the source addresses of the flows that may be this sink's. Only the sinks of a shared table are asked. */
  sources(): ReadonlySet<string>
  /** Counts a flow of a reading that began at `readAt`. Returns false if the kernel need not keep it for this sink. */
  count(flow: KernelFlow, readAt: number, tookMs: number): boolean
  trim(readAt: number): Promise<void>
  save(): Promise<void>
  /** False if the file would not show that flows were deleted from the kernel. */
  readonly allowsDeletion: boolean
  forgetCounters(deleted: readonly KernelFlow[]): void
  /** Notes that a reading could not be counted. */
  interrupt(): void
}

export class FlowReader {
  #counted: Promise<void> = Promise.resolve()
  #pending = 0

  /** `netns` is a network's namespace, or the host's for the egress flows of all networks. */
  constructor(
    private readonly context: Pick<AgentContext, "kernel" | "clock" | "log">,
    readonly netns: NamespacePath,
    private readonly sinks: () => FlowSink[],
  ) {}

  get isIdle(): boolean {
    return this.#pending === 0
  }

  /**
   * Reads the kernel's flows synchronously, unless `PENDING_MAX` readings are waiting. Resolves when all readings are
   * counted. Never rejects.
   */
  read(): Promise<void> {
    if (this.#pending < PENDING_MAX) this.readNow()
    return this.#counted
  }

  /** Resolves when every packet before the call is counted. */
  async catchUp(): Promise<void> {
    await this.#counted
    await this.read()
  }

  /** Reads the kernel's flows however many readings are waiting. */
  readNow(): void {
    const sinks = this.sinks()
    if (sinks.length === 0) return
    const readAt = this.context.clock.now()
    const reading = this.#tryRead()
    const tookMs = this.context.clock.now() - readAt
    for (const sink of sinks) sink.noteReading(reading, readAt)
    if (reading) this.#enqueue(sinks, () => this.#count(sinks, reading, readAt, tookMs))
    else if (this.isIdle) this.#enqueue(sinks, () => trimAll(sinks, readAt))
  }

  #tryRead(): KernelFlows | null {
    try {
      return this.context.kernel.flows.read(this.netns)
    } catch (error) {
      this.context.log.warn("cannot read flows", { netns: this.netns, why: messageOf(error) })
      return null
    }
  }

  #enqueue(sinks: FlowSink[], work: () => Promise<void>): void {
    this.#pending++
    this.#counted = this.#counted
      .then(work)
      .catch((error) => {
        this.context.log.warn("cannot count flows", { netns: this.netns, why: messageOf(error) })
        for (const sink of sinks) sink.interrupt()
      })
      .finally(() => this.#pending--)
  }

  async #count(sinks: FlowSink[], reading: KernelFlows, readAt: number, tookMs: number): Promise<void> {
    for (const sink of sinks) sink.beginCount(reading, readAt)
    const sets = new Map<string, KernelFlow[]>()
    const sinksOf = bySource(sinks)
    const kept = new Set<KernelFlow>()
    await forEachInSlices(reading.flows, (flow) => {
      for (const sink of sinksOf(flow.source)) if (sink.count(flow, readAt, tookMs)) kept.add(flow)
      sets.getOrInsert(`${flow.verdict}${flow.family} ${fastPathOf(flow.key)}`, []).push(flow)
    })
    await trimAll(sinks, readAt)
    // Save the histories at once: later readings no longer show that the kernel's table of flows is new.
    if (reading.isNew) for (const sink of sinks) await sink.save()
    const room = this.netns === HOST_NAMESPACE ? EGRESS_FLOWS_MAX : FLOWS_MAX
    const unwanted = (set: KernelFlow[]) =>
      set.length > room * CROWDED_SHARE ? set : set.filter((flow) => flow.ageMs > IDLE_MS || !kept.has(flow))
    // Flows that cannot be deleted stay counted, and the next reading tries again.
    await this.#delete(sinks, [...sets.values()].flatMap(unwanted)).catch((error) =>
      this.context.log.debug("cannot delete idle flows", { netns: this.netns, why: messageOf(error) }),
    )
  }

  async #delete(sinks: FlowSink[], flows: KernelFlow[]): Promise<void> {
    if (flows.length === 0) return
    await takeTurn()
    // Write the files before deleting flows from the kernel, so that a daemon that is killed loses nothing.
    for (const sink of sinks) await sink.save()
    while (flows.length > 0) {
      await takeTurn()
      // Stop if a later reading is waiting: it still has the counters of these flows.
      if (this.#pending > 1 || !sinks.some((sink) => sink.allowsDeletion)) return
      const part = flows.splice(0, DELETIONS_PER_TURN_MAX)
      this.context.kernel.flows.delete(this.netns, part)
      for (const sink of sinks) sink.forgetCounters(part)
    }
  }
}

/** Returns a function that finds the sinks for a source, so that a flow's cost does not grow with the networks. */
function bySource(sinks: FlowSink[]): (source: string) => FlowSink[] {
  if (sinks.length === 1) return () => sinks
  const index = new Map<string, FlowSink[]>()
  for (const sink of sinks) for (const source of sink.sources()) index.getOrInsert(source, []).push(sink)
  return (source) => index.get(source) ?? []
}

async function trimAll(sinks: FlowSink[], readAt: number): Promise<void> {
  for (const sink of sinks) await sink.trim(readAt)
}
