/**
 * Queues a leader's proposals if the disks have room for them, and counts their space until they have a result. A
 * follower's last report refuses nothing: other files may have filled its disk since, which exempts that follower. So
 * such a proposal is held until the follower has measured again.
 */
import type { OvlError } from "../../base/errors.ts"
import type { Raft } from "../../raft/raft.ts"
import type { NodeId } from "../../raft/types.ts"
import { noRoom, notLeader, storeBusy } from "../errors.ts"
import type { ValidatedCommand } from "../state/commands.ts"
import type { DriverEnvironment, ProposalResult } from "./driver-environment.ts"
import type { MemberDisks } from "./member-disks.ts"
import type { ProposalTracker } from "./proposals.ts"
import type { Members } from "./raft-disk.ts"
import { spaceOf } from "./room-estimate.ts"

/** Shortest time between two log lines about refused commands. */
const REFUSAL_LOG_MS = 60_000
/** When the held proposals need this much disk space, further ones are refused with `store_busy`. */
const HELD_MAX_BYTES = 134_217_728

type Settle = (result: ProposalResult) => void

interface HeldProposal {
  command: ValidatedCommand
  settle: Settle
  isDue(): boolean
}

export class SpaceAdmission {
  #held: HeldProposal[] = []
  #heldBytes = 0
  #refusalLoggedAt = Number.NEGATIVE_INFINITY

  constructor(
    private readonly environment: DriverEnvironment,
    private readonly disks: MemberDisks,
    private readonly proposals: ProposalTracker,
  ) {}

  get isHolding(): boolean {
    return this.#held.length > 0
  }

  /** Returns an error if the command is refused at once. Otherwise calls `settle` once, later. */
  propose(raft: Raft, members: Members, command: ValidatedCommand, settle: Settle): OvlError | null {
    const id = this.#refusedBy(raft, command)
    if (id === null || id === raft.id) return this.#decide(raft, members, command, settle, id)
    if (this.#heldBytes >= HELD_MAX_BYTES) return storeBusy("too many writes are waiting for a server's disk")
    this.#held.push({ command, settle, isDue: this.disks.awaitReport(id) })
    this.#heldBytes += spaceOf(command)
    return null
  }

  /** Queues or refuses the held proposals whose follower has reported. */
  review(raft: Raft, members: Members): void {
    if (!this.isHolding) return
    if (raft.role !== "leader") return this.refuseHeld(notLeader())
    for (const { command, settle } of this.#release(({ isDue }) => isDue())) {
      const error = this.#decide(raft, members, command, settle, this.#refusedBy(raft, command))
      if (error) settle({ error })
    }
  }

  refuseHeld(error: OvlError): void {
    for (const { settle } of this.#release(() => true)) settle({ error })
  }

  #release(isMeant: (held: HeldProposal) => boolean): HeldProposal[] {
    const { released = [], kept = [] } = Object.groupBy(this.#held, (each) => (isMeant(each) ? "released" : "kept"))
    this.#held = kept
    for (const { command } of released) this.#heldBytes -= spaceOf(command)
    return released
  }

  #refusedBy(raft: Raft, command: ValidatedCommand): NodeId | null {
    return command.space === "none" ? null : this.disks.refusedBy(raft, command.space, spaceOf(command))
  }

  /** `full` is the server that has no room for the command, if there is one. */
  #decide(raft: Raft, members: Members, command: ValidatedCommand, settle: Settle, full: NodeId | null) {
    if (command.space === "none") return this.proposals.add(command, settle)
    if (full !== null) {
      this.#logRefusal(command.space, members.nodes.get(full))
      return noRoom(command.space, full === raft.id)
    }
    const bytes = spaceOf(command)
    const refusal =
      this.environment.disk.fullDiskError() ??
      this.proposals.add(command, (result) => {
        this.disks.settled(bytes)
        settle(result)
      })
    if (!refusal) this.disks.admitted(bytes)
    return refusal
  }

  #logRefusal(refused: "keys" | "records", server: string | undefined): void {
    const now = this.environment.monotonic()
    if (now - this.#refusalLoggedAt < REFUSAL_LOG_MS) return
    this.#refusalLoggedAt = now
    this.environment.log.warn("disk full, writes refused", { refused, server })
  }
}
