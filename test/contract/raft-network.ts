/** Several Raft cores with in-memory disks. The test decides which messages arrive and when writes end. */

import { assert } from "../../src/base/assert.ts"
import type { Message, MessageBody, MessageOf } from "../../src/raft/messages.ts"
import { Raft } from "../../src/raft/raft.ts"
import type { Configuration, Entry, EntryId, NodeId, Snapshot, StoredLog, Write } from "../../src/raft/types.ts"
import { change, command, DATA, voters } from "../support/raft-messages.ts"

class MemoryLog implements StoredLog {
  base: EntryId = { index: 0, term: 0 }
  entries: Entry[] = []
  firstIndex = () => this.base.index + 1
  lastIndex = () => this.base.index + this.entries.length
  term = (index: number) => (index === this.base.index ? this.base.term : this.entry(index)?.term)
  entry = (index: number) => this.entries[index - this.firstIndex()]!
}

export class TestServer {
  raft!: Raft
  readonly disk = new MemoryLog()
  state = { term: 0, votedFor: 0, commitIndex: 0 }
  appliedIndex = 0
  configuration = voters()
  /** While set, only the test writes or applies. */
  isDiskPaused = false
  isApplyPaused = false
  canSnapshot = true
  private runningWrite: Write | null = null

  constructor(readonly id: NodeId) {
    this.restart()
  }

  /** Loses all that is not on disk. The election timeout of server N is 5 + N ticks. */
  restart(): void {
    const { id, disk: log, state, appliedIndex, configuration } = this
    const snapshot = () => (this.canSnapshot ? this.snapshot() : null)
    this.runningWrite = null
    const random = (bound: number) => (id - 1) % bound
    this.raft = new Raft({ id, log, state, appliedIndex, configuration, random, snapshot, acknowledgedIndex: () => 0 })
  }

  snapshot(): Snapshot {
    const index = this.appliedIndex
    return { index, term: this.disk.term(index)!, configuration: this.configuration, data: DATA }
  }

  /** Receives one message, and returns what leaves at once. */
  receive(from: NodeId, term: number, body: MessageBody): Message[] {
    this.raft.receive({ from, to: this.id, term, ...body })
    return this.raft.takeMessages()
  }

  /** Receives one message, and returns what has left after the next write. */
  answer(from: NodeId, term: number, body: MessageBody): Message[] {
    return [...this.receive(from, term, body), ...this.write()]
  }

  beginWrite(): Write {
    this.runningWrite = this.raft.beginWrite()
    return this.runningWrite
  }

  /** Ends the running write, or does a whole one. Returns the messages that leave then. */
  write(): Message[] {
    this.store(this.runningWrite ?? this.beginWrite())
    this.runningWrite = null
    this.raft.endWrite()
    return this.raft.takeMessages()
  }

  store({ state, snapshot, entries }: Write): void {
    this.state = state
    if (snapshot) {
      Object.assign(this.disk, { base: snapshot, entries: [] })
      this.appliedIndex = snapshot.index
      this.configuration = snapshot.configuration
    }
    if (entries[0]) this.disk.entries.splice(entries[0].index - this.disk.firstIndex(), Infinity, ...entries)
  }

  apply(): Entry[] {
    const entries: Entry[] = []
    while (this.appliedIndex < this.raft.applicableIndex) {
      const entry = this.disk.entry(++this.appliedIndex)
      if (entry.type === "memberChange") this.configuration = JSON.parse(Buffer.from(entry.data).toString())
      this.raft.applied(entry.index, this.configuration)
      entries.push(entry)
    }
    return entries
  }

  compact(): void {
    const base = this.snapshot()
    Object.assign(this.disk, { base, entries: this.disk.entries.filter((entry) => entry.index > base.index) })
  }

  proposeChange(next: Configuration): string | null {
    return this.raft.proposeMemberChange(change(0, 0, next).data, next)
  }

  /** The terms of the stored entries, from entry 2 on unless more is compacted. */
  get terms(): number[] {
    return this.disk.entries.map((entry) => entry.term)
  }
}

export class Network {
  /** Messages for which this returns true are lost. */
  drops: (message: Message) => boolean = () => false
  /** Every message that was sent, lost ones included. */
  history: Message[] = []
  private readonly servers = new Map<NodeId, TestServer>()
  private readonly appliedTerms = new Map<number, number>()

  /** Members start from entry 1 of term 1. `logs` has the terms of further entries, which are not committed. */
  constructor(configuration: Configuration, logs: Record<NodeId, number[]> = {}) {
    const term = Math.max(1, ...Object.values(logs).flat())
    for (const id of [...configuration.voters, ...configuration.learners]) {
      this.at(id).store({
        state: { term, votedFor: 0, commitIndex: 1 },
        snapshot: { index: 1, term: 1, configuration, data: DATA },
        entries: (logs[id] ?? []).map((entryTerm, offset) => command(2 + offset, entryTerm)),
      })
      this.at(id).restart()
    }
  }

  /** An unknown id starts a new, empty server. */
  at(id: NodeId): TestServer {
    if (!this.servers.has(id)) this.servers.set(id, new TestServer(id))
    return this.servers.get(id)!
  }

  /** Only messages between these servers arrive. */
  connectOnly(...ids: NodeId[]): void {
    this.drops = ({ from, to }) => !ids.includes(from) || !ids.includes(to)
  }

  heal(): void {
    this.drops = () => false
  }

  /** Writes, delivers and applies until nothing is left to do. */
  settle(): void {
    for (let round = 0; this.runRound(); round++) assert(round < 200, "network does not settle")
  }

  /** Ticks the given servers, or all, and settles after each tick. */
  tick(count = 1, ids = [...this.servers.keys()]): void {
    for (let tick = 0; tick < count; tick++) {
      for (const id of ids) this.at(id).raft.tick()
      this.settle()
    }
  }

  /** The other servers forget their leader first, as they would after a timeout. */
  campaign(id: NodeId): void {
    for (const server of this.servers.values()) server.raft.leaderLost()
    this.at(id).raft.campaign()
    this.settle()
  }

  propose(id: NodeId, data: Uint8Array = DATA): boolean {
    const isAppended = this.at(id).raft.propose([data])
    this.settle()
    return isAppended
  }

  change(id: NodeId, next: Configuration): string | null {
    const refusal = this.at(id).proposeChange(next)
    this.settle()
    return refusal
  }

  sent<T extends Message["type"]>(type: T, to?: NodeId): MessageOf<T>[] {
    return this.history.filter((m): m is MessageOf<T> => m.type === type && (to === undefined || m.to === to))
  }

  private runRound(): boolean {
    const messages: Message[] = []
    let hasWorked = false
    for (const server of this.servers.values()) {
      const writes = server.raft.needsWrite && !server.isDiskPaused
      messages.push(...server.raft.takeMessages(), ...(writes ? server.write() : []))
      const applied = server.isApplyPaused ? [] : server.apply()
      for (const { index, term } of applied) {
        assert((this.appliedTerms.get(index) ?? term) === term, "servers applied different entries", index)
        this.appliedTerms.set(index, term)
      }
      hasWorked ||= writes || applied.length > 0
    }
    this.history.push(...messages)
    for (const message of messages) if (!this.drops(message)) this.at(message.to).raft.receive(message)
    return hasWorked || messages.length > 0
  }
}

/** Server 1 leads term 2, and all members have applied its entry 2. */
export function ledBy1(configuration = voters(1, 2, 3)) {
  const net = new Network(configuration)
  net.campaign(1)
  net.history = []
  return { net, leader: net.at(1) }
}

/** Server 2 of three, for a test that plays the other two. */
export function loneFollower(terms: number[] = []): TestServer {
  return new Network(voters(1, 2, 3), { 2: terms }).at(2)
}
