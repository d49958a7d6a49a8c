/** A driver on a disk whose writes complete when the test allows it. Records what it sends and does. */
import type { OvlError } from "../../src/base/errors.ts"
import { silentLog } from "../../src/base/log.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import type { Message } from "../../src/raft/messages.ts"
import type { Backend } from "../../src/store/tables/backend.ts"
import { type ValidatedCommand, transactionCommand } from "../../src/store/state/commands.ts"
import { memoryBackend } from "../../src/store/tables/memory-backend.ts"
import type { Operation } from "../../src/store/store.ts"
import { BackendDisk } from "../../src/store/replicated/backend-disk.ts"
import { RaftDriver } from "../../src/store/replicated/driver.ts"
import type { WriteBatch } from "../../src/store/replicated/raft-disk.ts"
import { writeBatch, bootstrapBatch } from "../../src/store/replicated/write-batches.ts"

type Done = (error: OvlError | null) => void

class HeldDisk extends BackendDisk {
  held: { round: WriteBatch; done: Done } | null = null
  full: OvlError | null = null

  override write(round: WriteBatch, done: Done): void {
    this.held = { round, done }
  }

  override fullDiskError(): OvlError | null {
    return this.full
  }

  async release(): Promise<void> {
    const { round, done } = this.held!
    this.held = null
    const error = await new Promise<OvlError | null>((resolve) => super.write(round, resolve))
    done(error)
  }

  fail(error: OvlError): void {
    const { done } = this.held!
    this.held = null
    done(error)
  }
}

export const nodeId = (id: number): string => `${id.toString(16).padStart(12, "0")}${"0".repeat(52)}`

export interface Bench {
  driver: RaftDriver
  backend: Backend
  disk: HeldDisk
  /** Types of the messages that were sent, each once a call. */
  sent: () => string
  events: string[]
  keys: () => string
  propose: (operation: Operation) => void
}

/** `before`: the disk's contents in addition to the bootstrap batch. */
export async function bench(voters: number[], before: Partial<WriteBatch> = {}): Promise<Bench> {
  const backend = memoryBackend()
  const disk = new HeldDisk(backend, systemClock)
  disk.write({ ...bootstrapBatch(1, nodeId(1)), members: membersOf(voters) }, () => {})
  await disk.release()
  disk.write(writeBatch(before), () => {})
  await disk.release()
  let messages: Message[] = []
  const events: string[] = []
  const driver = new RaftDriver(
    {
      disk,
      send: (more) => void messages.push(...more),
      fetch: () => {},
      onApplied: (batch) => void events.push(...batch.map(({ revision }) => `applied ${revision}`)),
      onInstalled: () => {},
      onRole: () => {},
      onMembers: () => {},
      onFatal: ({ code }) => void events.push(`fatal ${code}`),
      random: () => 0,
      monotonic: () => 0,
      log: silentLog,
    },
    { self: nodeId(1) },
  )
  const sent = (): string => {
    const types = messages.map(({ type, to }) => `${type}>${to}`)
    messages = []
    return types.join(" ")
  }
  const propose = (operation: Operation): void => {
    const proposal: ValidatedCommand = transactionCommand({ operations: [operation] }, 1)
    const end = (what: string): void => void events.push(`${operation.op} ${what}`)
    const error = driver.propose(proposal, (result) => end("error" in result ? result.error.code : "done"))
    if (error) end(error.code)
    driver.process()
  }
  const keys = (): string => driver.state.tables.entries.pageKeys("", null, 99).join(" ")
  return { driver, backend, disk, sent, events, keys, propose }
}

export const membersOf = (voters: number[]) => ({
  voters,
  learners: [],
  nodes: new Map(voters.map((id) => [id, nodeId(id)])),
  removed: new Set<number>(),
})
export const put = (key: string): Operation => ({ op: "put", key, value: new Uint8Array(3) })

export async function lead(at: Bench): Promise<void> {
  at.driver.start()
  at.driver.process()
  while (at.disk.held) await at.disk.release()
}

export async function leadThree(at: Bench): Promise<void> {
  at.driver.leaderConnectionReset()
  for (let i = 0; i < 8; i++) at.driver.tick()
  at.driver.process()
  at.driver.receive({ type: "preVoteResponse", from: 2, to: 1, term: 2, isGranted: true })
  at.driver.process()
  while (at.disk.held) await at.disk.release()
  at.driver.receive({ type: "voteResponse", from: 2, to: 1, term: 2, isGranted: true })
  at.driver.process()
  while (at.disk.held) await at.disk.release()
  at.sent()
}
