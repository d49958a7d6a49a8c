/** Bounds the data of the commands that a leader has appended and not applied. */

import { RAFT_UNCOMMITTED_MAX_BYTES } from "./limits.ts"

export class ProposalBudget {
  usedBytes = 0
  private readonly bytesByIndex = new Map<number, number>()

  /** `releasedIndex` is the last index before this leader's commands. */
  constructor(private releasedIndex: number) {}

  /** An unused budget admits any proposal: a large one could otherwise never be made. */
  admits(commands: readonly Uint8Array[]): boolean {
    const bytes = commands.reduce((sum, command) => sum + command.length, 0)
    return this.usedBytes === 0 || this.usedBytes + bytes <= RAFT_UNCOMMITTED_MAX_BYTES
  }

  charge(index: number, bytes: number): void {
    this.bytesByIndex.set(index, bytes)
    this.usedBytes += bytes
  }

  releaseUpTo(appliedIndex: number): void {
    while (this.releasedIndex < appliedIndex) {
      this.releasedIndex++
      this.usedBytes -= this.bytesByIndex.get(this.releasedIndex) ?? 0
      this.bytesByIndex.delete(this.releasedIndex)
    }
  }
}
