/** The interfaces of a pcapng file: a point of capture is declared when its first frame is written. */
import { interfaceBlock, statisticsBlock } from "../../../packets/pcapng/blocks.ts"
import type { PcapngOutput } from "./pcapng-output.ts"

/** Frames since the capture began. */
export interface FrameCounts {
  received: number
  dropped: number
}

export class InterfaceTable {
  readonly #output: Pick<PcapngOutput, "block">
  readonly #snaplen: number
  readonly #indexes = new Map<string, number>()
  readonly #counts = new Map<number, FrameCounts>()
  readonly #changed = new Set<number>()

  constructor(output: Pick<PcapngOutput, "block">, snaplen: number) {
    this.#output = output
    this.#snaplen = snaplen
  }

  /** A workload that is on two networks has a point of the same name on each. */
  indexOf(name: string, description: string | null): number {
    const key = `${name} ${description}`
    const known = this.#indexes.get(key)
    if (known !== undefined) return known
    const index = this.#indexes.size
    this.#indexes.set(key, index)
    this.#output.block(interfaceBlock(name, description, this.#snaplen))
    return index
  }

  count(index: number, { received, dropped }: FrameCounts): void {
    if (this.#counts.get(index)?.received !== received) this.#changed.add(index)
    this.#counts.set(index, { received, dropped })
  }

  /** Writes the counts that have changed, or else one, so that the reader learns that all frames up to `time` are written. */
  writeStatistics(time: bigint): void {
    for (const index of this.#changed.size > 0 ? this.#changed : this.#counts.keys().take(1)) {
      const { received, dropped } = this.#counts.get(index)!
      this.#output.block(statisticsBlock(index, time, received, dropped))
    }
    this.#changed.clear()
  }
}
