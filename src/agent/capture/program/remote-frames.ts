/** Merges the pcapng streams of other nodes into the interfaces and frames of this node's stream. */
import { BlockSplitter, MISSING_POINT_PREFIX, parseBlocks } from "../../../packets/pcapng/blocks.ts"
import type { FrameMerger } from "./frame-merger.ts"
import type { InterfaceTable } from "./capture-output.ts"

const NOT_STARTED = "did not start to capture: it is down, or its log has the reason"
const STOPPED = "stopped sending: frames of it may be missing"

interface Remote {
  stream: BlockSplitter
  /** For each interface index in the node's stream, the index in the merged stream. */
  interfaces: number[]
  /** The node has sent all its frames up to this time. */
  sentUntil: bigint
  /** When the node's last chunk arrived, by this host's clock. */
  receivedAt: bigint
}

export class RemoteFrames {
  /** Nodes that have sent nothing yet. */
  readonly #awaited: Set<string>
  readonly #remotes = new Map<string, Remote>()

  constructor(
    nodes: readonly string[],
    private readonly interfaces: InterfaceTable,
    private readonly merger: FrameMerger,
  ) {
    this.#awaited = new Set(nodes)
  }

  get allStarted(): boolean {
    return this.#awaited.size === 0
  }

  /** Returns the time up to which the frames of all nodes have arrived, clamped between `earliest` and `latest`. */
  completeUntil(earliest: bigint, latest: bigint): bigint {
    let until = latest
    for (const { sentUntil } of this.#remotes.values()) if (sentUntil < until) until = sentUntil
    return this.allStarted && until > earliest ? until : earliest
  }

  end(node: string): void {
    if (this.#awaited.delete(node)) this.#reportMissing(node, NOT_STARTED)
    if (this.#remotes.delete(node)) this.#reportMissing(node, STOPPED)
  }

  /** Reports the nodes that have sent nothing since this time. A node without frames still sends statistics. */
  reportSilent(since: bigint): void {
    for (const [node, { receivedAt }] of this.#remotes) if (receivedAt < since) this.#reportMissing(node, STOPPED)
  }

  /** Records in the output that a node's frames are missing, once for each node and reason. */
  #reportMissing(node: string, why: string): void {
    this.interfaces.indexOf(`${MISSING_POINT_PREFIX}${node}`, `node ${node} ${why}`)
  }

  /**
   * Adds a chunk of a node's stream. Frames from a clock that is ahead are sorted at `now`, so they are not held back.
   */
  add(node: string, chunk: Uint8Array, now: bigint): void {
    this.#awaited.delete(node)
    const remote = this.#remotes.getOrInsertComputed(node, () => ({
      stream: new BlockSplitter(),
      interfaces: [],
      sentUntil: 0n,
      receivedAt: now,
    }))
    remote.receivedAt = now
    for (const block of parseBlocks(remote.stream.add(chunk))) {
      if (block.kind === "interface") remote.interfaces.push(this.interfaces.indexOf(block.name, block.description))
      if (block.kind !== "frame" && block.kind !== "statistics") continue
      block.interface = indexIn(remote, block.interface)
      remote.sentUntil = block.time
      if (block.kind === "frame") this.merger.add(block, block.time < now ? block.time : now)
      else this.interfaces.count(block.interface, block)
    }
  }
}

function indexIn({ interfaces }: Remote, index: number): number {
  const own = interfaces[index]
  if (own === undefined) throw new Error(`frame of an interface that was not declared: ${index}`)
  return own
}
