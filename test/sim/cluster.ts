/**
 * A whole cluster with its clients and faults, in one process. The same seed gives the same run, event by event: time
 * comes from the event queue, and randomness from generators that start with the seed.
 */
import type { OvlError } from "../../src/base/errors.ts"
import type { Message } from "../../src/raft/messages.ts"
import type { Entry, NodeId } from "../../src/raft/types.ts"
import type { AppliedCommand } from "../../src/store/state/applied-command.ts"
import type { StateMachineOptions } from "../../src/store/state/state-machine.ts"
import { decodeCommand } from "../../src/store/state/command-codec.ts"
import { NO_MEMBERS, type WriteBatch } from "../../src/store/replicated/raft-disk.ts"
import { EventQueue } from "./event-queue.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { Clients } from "./clients.ts"
import type { ClusterView } from "./cluster-view.ts"
import { SituationCounts } from "./coverage.ts"
import { SimDisk } from "./disk.ts"
import { DiskScheduler } from "./disk-scheduler.ts"
import { Network } from "./network.ts"
import { Operator } from "./operator.ts"
import { checkSent } from "./oracle/messages.ts"
import { Oracle } from "./oracle/oracle.ts"
import { checkWrite, checkWritten } from "./oracle/writes.ts"
import type { Plan } from "./plan.ts"
import { Promotions } from "./promotion.ts"
import { nodeIdOf, type ServerHost, SimServer } from "./server.ts"
import { SnapshotTransfers } from "./snapshot-transfers.ts"
import { Trace } from "./trace.ts"
import { WriteAheadMirror } from "./write-ahead.ts"

const BASE = { term: 1, index: 1 }
const ELECTION_MS = 600

/** The room for records on a disk that has none for keys. */
const RESERVE_BYTES = 2_097_152

export class SimCluster implements ClusterView, ServerHost {
  readonly events = new EventQueue()
  readonly random: SeededRandom
  readonly plan: Plan
  readonly situations = new SituationCounts()
  readonly trace = new Trace()
  readonly machine: StateMachineOptions = { tombstonesMax: 20 }
  readonly servers: SimServer[] = []
  readonly oracle: Oracle
  readonly network: Network
  readonly disks: DiskScheduler
  readonly snapshots: SnapshotTransfers
  readonly operator: Operator
  readonly promotions = new Promotions(this)
  readonly clients: Clients
  steps = 0
  heartbeats = 0
  /** The faults have stopped. */
  faultsStopped = false
  /** The error that ends the simulation: a violated invariant, or a server that stopped without cause. */
  fatal: Error | null = null
  private nextId = 1
  private readonly releases: SeededRandom

  constructor(seed: number, plan: Plan) {
    this.random = new SeededRandom(seed)
    this.releases = this.random.fork("releases")
    this.plan = plan
    const { events, random, situations } = this
    const voters = Array.from({ length: plan.voters }, (_, i) => i + 1)
    this.oracle = new Oracle({
      base: BASE,
      voters,
      machine: this.machine,
      decode: (entry: Entry) => (entry.data.length === 0 ? undefined : decodeCommand(entry.data)),
      situations,
      isCut: () => this.network.isCut,
    })
    this.network = new Network({
      events,
      random: random.fork(),
      plan: plan.network,
      situations,
      deliver: (message) => this.server(message.to)?.receive(message),
      incarnation: (id) => this.server(id)?.incarnation ?? 0,
    })
    this.disks = new DiskScheduler(events, random.fork(), plan.disk, situations)
    this.snapshots = new SnapshotTransfers(this)
    this.operator = new Operator(this)
    for (const _ of voters) this.add(voters)
    this.clients = new Clients(this)
    this.planFaults()
  }

  start(): void {
    for (const server of this.servers) this.startInAnyRelease(server)
  }

  private startInAnyRelease(server: SimServer): void {
    const wasOlder = server.isOlder
    server.isOlder = this.releases.happens(this.plan.process.olderRate)
    if (server.isOlder && !wasOlder && server.incarnation > 0) this.situations.add("server downgraded")
    server.start()
  }

  server(id: NodeId): SimServer | undefined {
    return this.servers.find((server) => server.id === id)
  }

  /** A running server that is not a member yet; starts one if there is none. */
  spare(): SimServer {
    const { configurations } = this.oracle.committedLog
    const known = ({ id }: SimServer) =>
      configurations.all.some(({ voters, learners }) => voters.has(id) || learners.has(id))
    const spare = this.servers.find((server) => !known(server))
    if (spare) return spare
    const added = this.add([])
    this.startInAnyRelease(added)
    return added
  }

  /** A server with an empty disk, which starts after a daemon's time for a restart. */
  private addStopped(): SimServer {
    const server = this.add([])
    this.events.schedule(this.random.exponential(this.plan.process.downMs), () => this.restart(server))
    return server
  }

  private add(voters: NodeId[]): SimServer {
    const id = this.nextId++
    const nodes = new Map(voters.map((voter) => [voter, nodeIdOf(voter)]))
    const hasMirror = this.plan.bounds.WRITE_AHEAD_BYTES > 0
    const mirror = hasMirror ? new WriteAheadMirror(this.random.fork(`disk ${id}`), this.situations) : null
    const base = voters.length > 0 ? BASE : { term: 0, index: 0 }
    const disk = new SimDisk(base, { ...NO_MEMBERS, voters, nodes }, mirror)
    const server = new SimServer(this, id, nodeIdOf(id), disk)
    const { drift, slowMs } = this.plan.process
    server.clockRate = 1 + this.random.between(-drift, drift)
    if (drift > 0) this.situations.add("clock drift")
    if (slowMs > 0 && this.random.happens(0.3)) this.network.slow.set(id, slowMs)
    this.servers.push(server)
    this.oracle.addServer(server)
    return server
  }

  /** Removes a server together with its disk. */
  destroy(server: SimServer, why: string): void {
    this.trace.note(this.events.now, this.steps, server.id, why, null)
    server.crash(false)
    this.servers.splice(this.servers.indexOf(server), 1)
    this.oracle.removeServer(server.id)
  }

  /** Runs one step of a server, then checks the invariants on it. */
  step(server: SimServer, what: string, detail: Message | string | number | null, work: () => void): void {
    this.steps++
    this.trace.note(this.events.now, this.steps, server.id, what, detail)
    work()
    if (this.fatal !== null) throw this.fatal.cause ?? this.fatal
    this.oracle.checkStep(server)
  }

  send(server: SimServer, message: Message): void {
    this.keepingError(() => {
      if (server.failed) throw new Error(`${server.id} has stopped and sends a message`)
      // An acknowledgement may depend on an entry that was committed in this same step.
      this.oracle.checkRaft(server)
      checkSent(this.oracle, server, message)
    })
    if (message.type === "heartbeat") this.heartbeats++
    this.network.send(message)
  }

  beforeWrite(server: SimServer, batch: WriteBatch): void {
    this.keepingError(() => {
      this.oracle.checkRaft(server)
      checkWrite(this.oracle, server, batch)
    })
    if (batch.installState !== null) this.situations.add("follower's log replaced by a snapshot")
    if (batch.entries.some(({ type }) => type === "memberChange")) this.mayCrashNext(server)
  }

  afterWrite(server: SimServer): void {
    this.keepingError(() => checkWritten(this.oracle, server))
  }

  commandsApplied(server: SimServer, batch: readonly AppliedCommand[]): void {
    this.keepingError(() => this.oracle.commandsApplied(server, batch))
  }

  /** Keeps the error: the driver catches what its callbacks throw, and stops. */
  private keepingError(check: () => void): void {
    try {
      check()
    } catch (error) {
      this.fatal ??= error as Error
      throw error
    }
  }

  failStop(server: SimServer, error: OvlError): void {
    this.situations.add("fail-stop")
    this.trace.note(this.events.now, this.steps, server.id, `stops: ${error.code}`, null)
    this.events.schedule(this.plan.process.downMs, () => {
      if (!server.failed) return
      this.crash(server)
      this.restart(server)
    })
  }

  crash(server: SimServer): void {
    if (server.driver === null) return
    const { situations, random } = this
    const keep = random.happens(0.5)
    const batch = server.crash(keep)
    situations.add("crash")
    this.trace.note(
      this.events.now,
      this.steps,
      server.id,
      `crashes${batch === null ? "" : keep ? ", its write is kept" : ", its write is lost"}`,
      null,
    )
    if (batch === null) return
    situations.add("crash during a write")
    if (keep) situations.add("crash kept an unacknowledged write")
    if (!keep && batch.entries.length > 0) situations.add("crash lost written entries")
    if (!keep && batch.persistent?.votedFor) situations.add("crash lost a vote")
  }

  /** The host of `gone` resets its connections, which some of the others notice at once. */
  private resetConnections(gone: SimServer): void {
    for (const server of this.servers) {
      if (server === gone || server.paused || !this.random.happens(0.5)) continue
      server.do("is disconnected from", gone.id, (driver) => {
        driver.unreachable(gone.id)
        if (driver.raft.leader === gone.id) driver.leaderConnectionReset()
      })
    }
  }

  restart(server: SimServer): void {
    if (server.driver !== null || this.server(server.id) !== server) return
    this.trace.note(this.events.now, this.steps, server.id, "starts", null)
    this.startInAnyRelease(server)
  }

  private planFaults(): void {
    const { network, process, members, disk } = this.plan
    const { random, operator, network: links } = this
    const ids = () => this.servers.map(({ id }) => id)
    this.repeatedly(network.partitionEveryMs, () => {
      const victim = this.victim()
      links.partition(ids(), victim.id, random.exponential(network.partitionMs))
      if (random.happens(0.2)) this.resetConnections(victim)
    })
    this.repeatedly(network.clogEveryMs, () => links.clog(ids(), random.exponential(network.clogMs)))
    this.repeatedly(network.filterEveryMs, () => links.filter(ids(), random.exponential(network.filterMs)))
    this.repeatedly(network.staleEveryMs, () => links.replay())
    this.repeatedly(process.crashEveryMs, () => this.crashAndRestart([this.victim()]))
    this.repeatedly(process.blackoutEveryMs, () => {
      this.situations.add("all servers crashed at once")
      this.crashAndRestart([...this.servers])
    })
    this.repeatedly(process.pauseEveryMs, () => this.pause(this.victim()))
    this.repeatedly(disk.fullEveryMs, () => this.fillDisk(random.pick(this.servers)))
    this.repeatedly(members.changeEveryMs, () => operator.changeMembers())
    this.repeatedly(members.changeEveryMs === 0 ? 0 : 5_000, () => operator.stopRemovedServers())
    this.repeatedly(members.promoteEveryMs, () => this.promotions.begin(() => this.addStopped()))
    this.repeatedly(members.transferEveryMs, () => operator.transfer())
    this.repeatedly(members.wipeEveryMs, () => operator.loseDisk())
  }

  /** The leader in half of the cases: its faults have the largest effect. */
  private victim(): SimServer {
    const leader = this.servers.find((server) => server.isLeader && !server.paused)
    const victim = leader !== undefined && this.random.happens(0.5) ? leader : this.random.pick(this.servers)
    if (victim.driver?.isSlow)
      this.situations.add(victim === leader ? "fault of an idle leader" : "fault of an idle follower")
    return victim
  }

  private repeatedly(everyMs: number, work: () => void): void {
    if (everyMs === 0) return
    this.events.schedule(this.random.exponential(everyMs), () => {
      if (this.faultsStopped) return
      work()
      this.repeatedly(everyMs, work)
    })
  }

  private crashAndRestart(servers: SimServer[]): void {
    for (const server of servers) {
      this.crash(server)
      if (this.random.happens(0.3)) this.resetConnections(server)
      this.events.schedule(this.random.exponential(this.plan.process.downMs), () => this.restart(server))
    }
  }

  /** Between the write of a member change and that of its effect, where a crash at a random time rarely falls. */
  private mayCrashNext(server: SimServer): void {
    if (this.plan.process.crashEveryMs === 0 || !this.random.happens(0.25)) return
    this.events.schedule(0, () => {
      if (!this.faultsStopped) this.crashAndRestart([server])
    })
  }

  private pause(server: SimServer): void {
    const { incarnation } = server
    const lastsMs = this.random.exponential(this.plan.process.pauseMs)
    if (lastsMs > ELECTION_MS) this.situations.add("pause longer than an election")
    server.paused = true
    this.events.schedule(lastsMs, () => {
      if (server.incarnation === incarnation) server.resume()
    })
  }

  private fillDisk(server: SimServer): void {
    if (this.random.happens(0.3)) {
      server.disk.shortage = { keyBytes: 0, recordBytes: RESERVE_BYTES, isCrowded: this.random.happens(0.5) }
      this.situations.add("no room for keys")
    } else {
      server.disk.isFull = true
      this.situations.add("disk full")
    }
    this.events.schedule(this.random.exponential(2_000), () => {
      server.disk.isFull = false
      server.disk.shortage = null
    })
  }

  /** Ends all faults: every server runs and is connected. */
  stopFaults(): void {
    this.faultsStopped = true
    this.network.stopFaults()
    this.disks.stopFaults()
    for (const server of this.servers) {
      server.disk.isFull = false
      server.disk.shortage = null
      if (server.paused) server.resume()
      if (server.failed) this.crash(server)
      this.restart(server)
    }
  }
}
