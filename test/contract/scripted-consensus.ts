/**
 * Servers with a scripted consensus in place of Raft: the leader's proposals are committed at once and reach each
 * follower a turn later, or when the test allows it. The test chooses the leader and when it changes.
 */
import type { Clock } from "../../src/base/clock.ts"
import type { ErrorCode } from "../../src/base/codes/codes.ts"
import { OvlError } from "../../src/base/errors.ts"
import { silentLog } from "../../src/base/log.ts"
import type { AppliedCommand } from "../../src/store/state/applied-command.ts"
import type { Command, ValidatedCommand } from "../../src/store/state/commands.ts"
import type { Consensus, StateListener } from "../../src/store/consensus.ts"
import { StoreEngine } from "../../src/store/engine.ts"
import { noLeader } from "../../src/store/errors.ts"
import { StateMachine } from "../../src/store/state/state-machine.ts"
import { memoryBackend } from "../../src/store/tables/memory-backend.ts"
import type { Replication } from "../../src/store/replication.ts"
import { backOff } from "../support/wait.ts"

/** The result of a proposal that does not succeed normally. `done_unknown`: committed, but reported as unknown. */
export type ProposalEnd = "refused" | "lost" | "done_unknown" | "never"

export class ScriptedCluster {
  readonly members: ScriptedMember[] = []
  readonly log: Command[] = []
  leader: string | null = null
  term = 1
  /** For the next proposal only. */
  ending: ProposalEnd | null = null

  add(nodeId: string, clock: Clock): ScriptedMember {
    const member = new ScriptedMember(this, nodeId, clock)
    this.members.push(member)
    return member
  }

  lead(nodeId: string | null): void {
    this.leader = nodeId
    if (nodeId !== null) this.term++
    const leading = this.members.find((member) => member.nodeId === nodeId)
    leading?.catchUp()
    for (const member of this.members) member.notify()
  }
}

export class ScriptedMember {
  readonly engine: StoreEngine
  readonly replication: Replication
  /** Receives no commits until `catchUp`. */
  behind = false
  /** The leader that this member assumes, whatever the truth; undefined: the real one. */
  assumedLeader: string | null | undefined = undefined
  /** Number of requested barriers. */
  barriers = 0
  readonly #backend = memoryBackend()
  #follower: StateListener | null = null
  #applied = 0
  readonly #listeners = new Set<() => void>()

  constructor(
    readonly cluster: ScriptedCluster,
    readonly nodeId: string,
    clock: Clock,
  ) {
    this.replication = this.#replication()
    this.engine = new StoreEngine({ backend: this.#backend, consensus: this.#consensus(), clock, log: silentLog })
  }

  notify(): void {
    this.#follower?.onLeadershipChange(this.#leader === this.nodeId)
    for (const listener of [...this.#listeners]) listener()
  }

  /** Applies all commits. */
  catchUp(): AppliedCommand[] {
    const batch: AppliedCommand[] = []
    while (this.#applied < this.cluster.log.length) {
      const command = this.cluster.log[this.#applied++]!
      const applied = this.#backend.commitNow((tables) => {
        const machine = new StateMachine(tables)
        const effects = machine.apply(command)
        machine.finish()
        return effects
      })
      batch.push(applied)
    }
    if (batch.length > 0) this.#follower?.onApplied(batch)
    return batch
  }

  get #leader(): string | null {
    return this.assumedLeader === undefined ? this.cluster.leader : this.assumedLeader
  }

  async #propose({ command }: ValidatedCommand): Promise<AppliedCommand> {
    const { cluster, nodeId } = this
    await Promise.resolve()
    if (cluster.leader !== nodeId || this.#leader !== nodeId) throw unavailable("not_leader")
    const { ending } = cluster
    cluster.ending = null
    if (ending === "refused") throw unavailable("leader_changed")
    if (ending === "lost") throw unavailable("outcome_unknown")
    cluster.log.push(command)
    const applied = this.catchUp().at(-1)!
    for (const member of cluster.members) {
      const deliver = () => !member.behind && member.catchUp()
      if (member !== this) setImmediate(deliver)
    }
    if (ending === "done_unknown") throw unavailable("outcome_unknown")
    if (ending === "never") return new Promise(() => {})
    return applied
  }

  async #barrier(): Promise<void> {
    this.barriers++
    for (let tries = 0; this.cluster.leader === null || this.#leader === null; tries++) {
      if (tries > 20) throw noLeader("read")
      await backOff(5)
    }
    this.catchUp()
  }

  #consensus(): Consensus {
    let closed = false
    const open = <T>(act: () => Promise<T>) =>
      closed ? Promise.reject(new OvlError("store_closed", "use the store: it is closed")) : act()
    return {
      state: this.#backend,
      begin: (follower) => {
        this.#follower = follower
      },
      status: () => ({
        leader: this.#leader === this.nodeId,
        term: this.cluster.term,
        index: this.#applied,
        knownLeader: this.#leader !== null,
        lastContactMs: this.#leader === this.nodeId ? 0 : 7,
      }),
      propose: (proposal) => open(() => this.#propose(proposal)),
      barrier: () => open(() => this.#barrier()),
      close: async () => {
        closed = true
      },
    }
  }

  #replication(): Replication {
    const unscripted = async (): Promise<never> => {
      throw new Error("not part of the script")
    }
    return {
      status: () => ({
        self: this.nodeId,
        role: this.#leader === this.nodeId ? "leader" : "follower",
        leader: this.#leader,
        term: this.cluster.term,
        commit: this.cluster.log.length,
        applied: this.#applied,
        lastIndex: this.cluster.log.length,
        lastTerm: this.cluster.term,
        logEntries: this.cluster.log.length,
        lastContactMs: this.#leader === this.nodeId ? 0 : 7,
        members: this.cluster.members.map(({ nodeId }) => {
          return { nodeId, voter: true, leader: nodeId === this.#leader, progress: null }
        }),
        failure: null,
      }),
      onChange: (listener) => {
        this.#listeners.add(listener)
        return () => this.#listeners.delete(listener)
      },
      addLearner: unscripted,
      promote: unscripted,
      remove: unscripted,
      transfer: unscripted,
      recoverAlone: unscripted,
    }
  }
}

function unavailable(code: ErrorCode): OvlError {
  return new OvlError(code, `propose: ${code}`, { kind: "unavailable" })
}
