/**
 * Simulated clients. Each sends one operation at a time to the server that it believes to lead, with a timeout. Every
 * answer is compared with the reference state machine at once: a write is in the committed log, a read shows everything
 * committed before it was sent, and a refused write never happened. The invariants I1 to I20 are listed in
 * docs/development/simulation.md.
 */
import type { Entry } from "../../src/store/store.ts"
import {
  type ValidatedCommand,
  transactionCommand,
  kvCommand,
  openCommand,
  endCommand,
  grantCommand,
} from "../../src/store/state/commands.ts"
import type { Operation as StoreOperation } from "../../src/store/store.ts"
import { StateReader } from "../../src/store/state/state-reader.ts"
import type { ProposalResult } from "../../src/store/replicated/driver-environment.ts"
import type { Operation } from "../linearize/history.ts"
import type { KvAnswer, KvCall } from "../linearize/kv.ts"
import type { RaftDriver } from "../../src/store/replicated/driver.ts"
import type { SimServer } from "./server.ts"
import { violated } from "./violation.ts"
import type { ClusterView } from "./cluster-view.ts"

/** Longest pause after the faults have stopped, to end the simulation soon. */
const CALM_PAUSE_MS = 20
const READER_PAUSE_MS = 15

/** Errors of writes that did not happen and never will. After any other error the outcome is unknown. */
const REFUSALS = new Set(["not_leader", "leader_changed", "store_busy", "store_full"])

const encoder = new TextEncoder()
const decoder = new TextDecoder()

interface Client {
  name: string
  isReader: boolean
  /** The server that it believes to lead. */
  server: SimServer
  /** Number of the current operation; answers to earlier ones are ignored. */
  operation: number
}

type Record = Operation<KvCall, KvAnswer>

export class Clients {
  readonly history: Record[] = []
  /** Commands ran that a history of single keys does not show. */
  hasOtherCommands = false
  acknowledged = 0
  private readonly cluster: ClusterView
  private readonly clients: Client[]
  private readonly refused = new Set<number>()
  private readonly unknown = new Set<number>()
  private nextAt = 1
  private stopped = false

  constructor(cluster: ClusterView) {
    this.cluster = cluster
    const { count, readers } = cluster.plan.clients
    this.clients = Array.from({ length: count + readers }, (_, i) => ({
      name: `c${i}`,
      isReader: i >= count,
      server: cluster.random.pick(cluster.servers),
      operation: 0,
    }))
    for (const client of this.clients) this.pause(client)
  }

  stop(): void {
    this.stopped = true
  }

  private pause(client: Client): void {
    const { events, random, plan, faultsStopped } = this.cluster
    const planned = client.isReader ? READER_PAUSE_MS : plan.clients.pauseMs
    const pauseMs = faultsStopped ? Math.min(planned, CALM_PAUSE_MS) : planned
    events.schedule(random.exponential(pauseMs), () => this.startOperation(client))
  }

  private startOperation(client: Client): void {
    if (this.stopped) return
    const { cluster } = this
    const { random, plan, events } = cluster
    if (!client.server.isUp || random.happens(0.02)) client.server = this.guessLeader()
    if (!client.server.isUp) return this.pause(client)
    const { lullMs } = plan.clients
    const isLull = lullMs > 0 && !cluster.faultsStopped && Math.floor(events.now / lullMs) % 2 === 1
    if (isLull && !client.isReader) return events.schedule(lullMs - (events.now % lullMs), () => this.pause(client))
    const turn = ++client.operation
    events.schedule(plan.clients.timeoutMs, () => {
      if (client.operation !== turn) return
      if (!client.isReader && random.happens(0.5)) client.server = this.guessLeader()
      this.endOperation(client)
    })
    const key = `k/${random.below(plan.clients.keys)}`
    if (client.isReader || random.happens(plan.clients.readRate)) this.read(client, turn, key)
    else this.write(client, turn, key)
  }

  private guessLeader(): SimServer {
    const { random, servers } = this.cluster
    const leaders = servers.filter((server) => server.isLeader)
    return leaders.length > 0 && random.happens(0.7) ? random.pick(leaders) : random.pick(servers)
  }

  private endOperation(client: Client): void {
    client.operation++
    this.pause(client)
  }

  /** Delivers a request; a paused server takes it when it continues. */
  private send(server: SimServer, what: string, detail: string | number, work: (driver: RaftDriver) => void): void {
    server.whenRunning(() => server.do(what, detail, work))
  }

  private begin(client: Client, call: KvCall): Record {
    const { steps } = this.cluster
    const record = { process: client.name, call, answer: null, invokedAt: steps, returnedAt: Number.POSITIVE_INFINITY }
    this.history.push(record)
    return record
  }

  private write(client: Client, turn: number, key: string): void {
    const { cluster } = this
    const at = this.nextAt++
    const { sized, call } = this.drawCommand(key, at)
    const record = call === null ? null : this.begin(client, call)
    let answers = 0
    this.unknown.add(at)
    this.send(client.server, "receives a write", at, (driver) => {
      const settle = (result: ProposalResult): void => {
        if (++answers > 1) violated("I14", `the command ${at} was answered twice`)
        this.checkWriteResult(at, result)
        const inTime = client.operation === turn
        if (record !== null && "error" in result && this.refused.has(at)) {
          this.history.splice(this.history.lastIndexOf(record), 1)
        } else if (record !== null && inTime && "applied" in result) {
          const { revision, outcome } = result.applied
          const swapped = call?.op === "cas" ? { swapped: outcome.type === "done" } : {}
          record.answer = "swapped" in swapped && !swapped.swapped ? swapped : { revision, ...swapped }
          record.returnedAt = cluster.steps
        }
        if (!inTime) return
        if ("error" in result) client.server = this.guessLeader()
        this.endOperation(client)
      }
      const refusal = driver.propose(sized, settle)
      if (refusal !== null) settle({ error: refusal })
    })
  }

  /** I13, I14: the answer to a client is that of the reference state machine. */
  private checkWriteResult(at: number, result: ProposalResult): void {
    const { oracle, situations } = this.cluster
    const index = oracle.committedLog.indexOfCommand(at)
    if ("error" in result) {
      if (!REFUSALS.has(result.error.code)) return
      this.refused.add(at)
      this.unknown.delete(at)
      situations.add("write refused")
      if (index !== undefined)
        violated("I14", `the command ${at} was refused (${result.error.code}) and is at ${index}`)
      return
    }
    if (index === undefined) violated("I13", `the command ${at} was acknowledged and is not committed`)
    const expected = oracle.committedLog.entry(index)!.effect!
    const { applied } = result
    if (applied.revision !== expected.revision || applied.outcome.type !== expected.outcome.type) {
      violated(
        "I14",
        `the command ${at} was answered with ${applied.revision}, entry ${index} made ${expected.revision}`,
      )
    }
    if (applied.outcome.type === "compare_failed") situations.add("compare failed")
    this.unknown.delete(at)
    this.acknowledged++
    situations.add("write acknowledged")
  }

  private drawCommand(key: string, at: number): { sized: ValidatedCommand; call: KvCall | null } {
    const { random, plan, oracle } = this.cluster
    const text = `v${at}`
    const value = encoder.encode(text)
    const change = (operations: StoreOperation[]) => transactionCommand({ operations }, at)
    const kind = random.below(100)
    if (kind < 60) return { sized: change([{ op: "put", key, value }]), call: { op: "put", key, value: text } }
    if (kind < 70) return { sized: change([{ op: "delete", key }]), call: { op: "delete", key } }
    if (kind < 95 || plan.clients.keys === 1) {
      // Mostly the current revision, sometimes an old one or none.
      const known = oracle.committedLog.value(key, Number.POSITIVE_INFINITY)
      const expected = random.happens(0.8) && known?.value != null ? known.revision : random.below(2)
      const compare = [{ key, modRevision: expected }]
      const sized = transactionCommand({ compare, operations: [{ op: "put", key, value }] }, at)
      return { sized, call: { op: "cas", key, expected, value: text } }
    }
    this.hasOtherCommands = true
    return { sized: this.otherCommand(key, value, at), call: null }
  }

  /** Commands of other kinds: their effect on the state must also be the same on all servers. */
  private otherCommand(key: string, value: Uint8Array, at: number): ValidatedCommand {
    const { random } = this.cluster
    const session = `s${random.below(3)}`
    const kind = random.below(6)
    if (kind === 0) return transactionCommand({ operations: [{ op: "deletePrefix", prefix: "k/" }] }, at)
    if (kind === 1) return kvCommand([{ verb: "delete-tree", key: "k/1" }], at)
    if (kind === 2) return grantCommand("lease", 10_000, at)
    if (kind === 3) return endCommand(session, at)
    if (kind === 4) return kvCommand([{ verb: "lock", key, value, flags: 0n, session }], at)
    const rest = { name: "", node: "n", lockDelayMs: 0, ttl: "", ttlMs: 0, checks: [] }
    return openCommand({ id: session, behavior: "delete", ...rest }, at)
  }

  /** I17: a read shows every revision that was shown to any client before the read was sent. */
  private read(client: Client, turn: number, key: string): void {
    const { cluster } = this
    const { newestRevision: floor, terms } = cluster.oracle
    const record = this.begin(client, { op: "get", key })
    const termsBefore = terms.count
    this.send(client.server, "receives a read", key, (driver) => {
      driver.readBarrier((error) => {
        const inTime = client.operation === turn
        if (error !== null) {
          this.history.splice(this.history.lastIndexOf(record), 1)
          if (!inTime) return
          client.server = this.guessLeader()
          return this.endOperation(client)
        }
        const reader = new StateReader(driver.state.tables)
        const entry = reader.entry(key)
        this.checkRead(key, entry, reader.header().revision, floor)
        if (terms.count > termsBefore) cluster.situations.add("read answered during a leader change")
        if (!inTime) return
        const value = entry === undefined ? null : decoder.decode(entry.value)
        record.answer = { value, ...(entry === undefined ? {} : { revision: entry.modRevision }) }
        record.returnedAt = cluster.steps
        this.endOperation(client)
      })
      driver.process()
      const { role, log, commitIndex, term } = driver.raft
      if (role === "leader" && log.term(commitIndex) !== term)
        cluster.situations.add("read waited for the first commit of a leader")
    })
  }

  private checkRead(key: string, entry: Entry | undefined, revision: number, floor: number): void {
    const { committedLog } = this.cluster.oracle
    if (revision < floor) violated("I17", `a read of ${key} shows revision ${revision}, ${floor} was shown before`)
    const expected = committedLog.value(key, revision)
    const value = entry === undefined ? null : decoder.decode(entry.value)
    if (value !== (expected?.value ?? null) || (entry !== undefined && entry.modRevision !== expected?.revision)) {
      violated("I17", `a read of ${key} shows ${value} at revision ${revision}, it is ${expected?.value ?? null}`)
    }
    this.cluster.situations.add("read answered")
  }

  /** Checks at the end that no refused write was committed, and counts those of unknown outcome. */
  settle(): void {
    const { oracle, situations } = this.cluster
    for (const at of this.refused) {
      if (oracle.committedLog.indexOfCommand(at) !== undefined)
        violated("I14", `the command ${at} was refused, and is committed`)
    }
    for (const at of this.unknown) {
      situations.add(
        oracle.committedLog.indexOfCommand(at) === undefined
          ? "write of unknown outcome was lost"
          : "write of unknown outcome was committed",
      )
    }
  }

  /** Writes without an answer; none may be left after a run without faults. */
  get unanswered(): number {
    return this.unknown.size
  }
}
