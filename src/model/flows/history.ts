/**
 * The flows that one node has recorded on one network, by name. The kernel's counters are never reset, which would lose
 * connections: each reading adds what they have gained since the one before.
 */
import * as z from "zod"
import { keepOnly } from "../../base/collections.ts"
import {
  addToFlow,
  FLOW_RETENTION_MS,
  type FlowRow,
  FLOWS_MAX,
  type FlowsAnswer,
  type FlowsRequest,
  flowKey,
  flowRowSchema,
  type KernelFlow,
  type Losses,
  lossesSchema,
  type FlowEnd,
  type Traits,
  traitsSchema,
  VERDICTS,
  type Verdict,
} from "./flow.ts"
import { AddressOwners, type Owner, ownerSchema } from "./owners.ts"
import { joinRun, runKeyOf } from "./runs.ts"

/** The error of a packet's time, which the kernel gives in jiffies of up to 10 ms. */
export const KERNEL_TIME_ERROR_MS = 20
/** The time from storing a container's aliases and labels until the rules in the kernel select the container. */
const RULES_DELAY_MS = 500
/** TCP repeats a first SYN after a second, and again within two more. */
const SYN_REPEATED_WITHIN_MS = 3_000
/** The time within which a server that works accepts a connection. */
export const HANDSHAKE_MS = 1_000

/** Identifies the networks that Docker creates one after another under one name, as `compose down` and `up` do. */
const lineageSchema = z.object({
  name: z.string(),
  tenant: z.object({ name: z.string(), created: z.string() }).optional(),
  /** The id of the first of these networks. `ovl network rm` ends the series. */
  firstId: z.string().optional(),
})
export type Lineage = z.infer<typeof lineageSchema>

export const savedHistorySchema = z.object({
  lineage: lineageSchema.optional(),
  began: z.number(),
  isLate: z.boolean(),
  resumed: z.number().optional(),
  /** True if the kernel had the table of flows, with the elements in `counters`, when the history was saved. */
  isRecording: z.boolean(),
  losses: lossesSchema,
  rows: z.array(flowRowSchema),
  counters: z.array(z.tuple([z.string(), z.tuple([z.number(), z.number()])])),
  owners: z.array(ownerSchema),
  removed: z.array(traitsSchema),
})
export type SavedHistory = z.infer<typeof savedHistorySchema>

interface Entry {
  key: string
  row: FlowRow
  serial: number
}

function keyOf(row: FlowRow): string {
  return `${flowKey(row)} ${row.family}`
}

export class FlowHistory {
  lineage: Lineage | undefined
  began: number
  isLate: boolean
  isRecording: boolean
  /** When the daemon last started after a time in which flows or their names may have been missed. */
  resumed: number | undefined
  readonly losses: Losses
  readonly owners: AddressOwners
  /** The counter and the time of the last packet of each kernel element, as last read, by the element's key. */
  readonly counters: Map<string, [connections: number, last: number, awaitsAnswer?: boolean]>
  readonly removed = new Map<FlowEnd, Traits>()
  /** The recorded flows in the order of `serial`, by which answers are paged. */
  readonly #rows = new Map<string, Entry>()
  #serial = 0

  constructor(saved: Pick<SavedHistory, "began" | "isLate"> & Partial<SavedHistory>) {
    this.lineage = saved.lineage
    this.began = saved.began
    this.isLate = saved.isLate
    this.resumed = saved.resumed
    this.isRecording = saved.isRecording ?? false
    this.losses = saved.losses ?? {}
    this.owners = new AddressOwners(saved.owners ?? [])
    this.counters = new Map(saved.counters)
    for (const traits of saved.removed ?? []) this.removed.set(`workload ${traits.workload}`, traits)
    for (const row of saved.rows ?? []) this.add(row)
  }

  /** Returns true if no flow is recorded, and there is no recent gap in the recording that must be reported. */
  isEmptyAt(now: number): boolean {
    const gaps = [...Object.values(this.losses), ...(this.isLate ? [this.began] : [])]
    return this.#rows.size === 0 && gaps.every((time) => time < now - FLOW_RETENTION_MS)
  }

  saved(): SavedHistory {
    const { lineage, began, isLate, resumed, isRecording, losses } = this
    const rows = Array.from(this.#rows.values(), ({ row }) => row)
    const counters: SavedHistory["counters"] = Array.from(this.counters, ([key, [count, last]]) => [key, [count, last]])
    const lists = { counters, owners: [...this.owners.all], removed: [...this.removed.values()] }
    return { lineage, began, isLate, resumed, isRecording, losses, rows, ...lists }
  }

  /**
   * Adds the new connections of an element of the kernel's flow sets, read at `readAt`, to the recorded flows. Returns
   * false if the element has had no packet since the last reading, or is left to the next reading. The allowed elements
   * of a reading must come before the refused ones. `record` gets the gain as a row between the owners of the addresses.
   */
  count(flow: KernelFlow, readAt: number, record = (row: FlowRow) => this.add(row)): boolean {
    const { key, source, destination, ageMs, seenAgeMs = ageMs, connections: counter, ...rest } = flow
    const last = readAt - ageMs
    const [counted, before, awaitedAnswer] = this.counters.get(key) ?? [0, 0]
    if (counter === counted && last - before <= KERNEL_TIME_ERROR_MS && !awaitedAnswer) return false
    const outcome = this.#earlySynOutcome(flow, last)
    if (outcome === "pending") return false
    const awaitsAnswer = ageMs < Math.min(seenAgeMs, HANDSHAKE_MS)
    this.counters.set(key, [counter, last, awaitsAnswer])
    if (outcome === "passed") return true
    const from = this.owners.endAt(source, last)
    const to = this.owners.endAt(destination, last)
    // A counter below the last reading belongs to a new element, so it counts in full.
    const connections = counter < counted ? counter : counter - counted
    const answered = Math.max(0, readAt - seenAgeMs)
    // A single attempt that may still be in its handshake is judged by the next reading.
    const isRepeated = connections > 1 || before > answered + HANDSHAKE_MS
    const isUnanswered = ageMs < seenAgeMs && (isRepeated || !awaitsAnswer)
    const isJudged = flow.protocol === "tcp" && flow.verdict === "allowed"
    const answers = isJudged && { answered, ...(isUnanswered && { unanswered: last }) }
    record({ from, to, ...rest, connections, last, ...answers })
    return true
  }

  /**
   * Classifies a SYN that was dropped because a container's command starts before rules can select it. Such a SYN is
   * not a refused connection if its retransmission passes. Returns null for any other element, and if no retransmission
   * has passed in time.
   */
  #earlySynOutcome({ key, source, verdict, protocol, ageMs }: KernelFlow, last: number): "passed" | "pending" | null {
    if (verdict !== "refused" || protocol !== "tcp") return null
    const client = this.owners.ownerAt(source, last)
    if (client?.identified === undefined || last > (client.identified ?? last) + RULES_DELAY_MS) return null
    const [, lastAllowed = 0] = this.counters.get(key.replace("refused", "allowed")) ?? []
    if (lastAllowed > last) return "passed"
    return client.until === undefined && ageMs < SYN_REPEATED_WITHIN_MS ? "pending" : null
  }

  /**
   * Records the owner of some addresses. A renamed workload keeps its flows; Docker gives even the first name only
   * after the attach.
   */
  setOwner(owner: Owner, now: number): void {
    const before = this.owners.present.get(owner.id)?.party ?? owner.party
    this.owners.set(owner, now)
    this.removed.delete(owner.party)
    if (before === owner.party) return
    const renamed = (end: FlowEnd) => (end === before ? owner.party : end)
    for (const { key, row } of this.#rows.values()) {
      if (row.from !== before && row.to !== before) continue
      this.#rows.delete(key)
      this.add({ ...row, from: renamed(row.from), to: renamed(row.to) })
    }
  }

  has(row: FlowRow): boolean {
    return this.#rows.has(keyOf(row))
  }

  /** Adds the row's connections to the recorded flow with the same ends, port and verdict. */
  add(row: FlowRow): void {
    const key = keyOf(row)
    const known = this.#rows.get(key)?.row
    if (known) addToFlow(known, row)
    else this.#rows.set(key, { key, row, serial: ++this.#serial })
  }

  /**
   * Drops expired and surplus flows, joins those of a job's runs, and yields after each small step. Call it after all kernel elements that were read
   * at `readAt` have been counted, and count no others meanwhile. A flow's age is measured at `expiringAt`.
   */
  *trim(readAt: number, expiringAt = readAt): Generator<void> {
    const latestOfRuns = new Map<string, Entry>()
    for (const entry of this.#rows.values()) {
      const isExpired = entry.row.last < expiringAt - FLOW_RETENTION_MS
      const runKey = isExpired ? null : runKeyOf(entry.row, (end) => this.removed.get(end))
      const joined = runKey && joinRun(latestOfRuns, `${runKey} ${entry.row.family}`, entry, ({ row }) => row)
      if (isExpired || joined) this.#rows.delete((joined || entry).key)
      yield
    }
    if (this.#rows.size > FLOWS_MAX) for (const verdict of VERDICTS) yield* this.#evict(verdict)
    this.owners.forgetBefore(readAt)
    if (this.removed.size === 0) return
    const named = new Set<FlowEnd>()
    for (const { row } of this.#rows.values()) yield void named.add(row.from).add(row.to)
    for (const owner of this.owners.all) named.add(owner.party)
    keepOnly(this.removed, named)
  }

  /** Evicts the flows of ended clients first, then the flows to ended servers, and only then any others. */
  *#evict(verdict: Verdict): Generator<void> {
    const present = new Set(Array.from(this.owners.present.values(), ({ party }) => party))
    const hasEnded = (end: FlowEnd) => end.startsWith("workload ") && !present.has(end)
    const classes = [0, 1, 2].map(() => new Map<FlowEnd, Entry[]>())
    for (const entry of this.#rows.values()) {
      const { from, to } = entry.row
      if (entry.row.verdict === verdict)
        classes[hasEnded(from) ? 2 : hasEnded(to) ? 1 : 0]!.getOrInsert(from, []).push(entry)
      yield
    }
    let room = FLOWS_MAX
    for (const byClient of classes) room = yield* this.#fit([...byClient.values()], room)
  }

  /**
   * Evicts the oldest flows of the clients with the most flows, so that a port scan displaces only the scanner's flows.
   * Returns the room that is left.
   */
  *#fit(ofClients: Entry[][], givenRoom: number): Generator<void, number> {
    let room = givenRoom
    for (const [at, entries] of ofClients.sort((a, b) => a.length - b.length).entries()) {
      const share = Math.floor(room / (ofClients.length - at))
      room -= Math.min(share, entries.length)
      if (entries.length <= share) continue
      for (const { key, row } of entries.sort((a, b) => b.row.last - a.row.last).slice(share)) {
        this.#rows.delete(key)
        yield this.lose(row.verdict, row.last)
      }
    }
    return room
  }

  lose(what: keyof Losses, time: number): void {
    this.losses[what] = Math.max(this.losses[what] ?? 0, time)
  }

  page({ verdict, withinMs, rowsMax }: FlowsRequest, cursor: number, now: number): FlowsAnswer {
    const isWanted = (what: string, time: number) =>
      time >= now - withinMs && [verdict ?? what, "interrupted"].includes(what)
    const found = this.#rows
      .values()
      .filter(({ row, serial }) => serial > cursor && isWanted(row.verdict, row.last))
      .take(rowsMax)
      .toArray()
    const rows = found.map(({ row }) => ({ ...row }))
    const ends = new Set(rows.flatMap(({ from, to }) => [from, to]))
    return {
      began: this.began,
      isLate: this.isLate,
      ...(this.resumed !== undefined && this.resumed >= now - withinMs && { resumed: this.resumed }),
      losses: Object.fromEntries(Object.entries(this.losses).filter(([what, time]) => isWanted(what, time))),
      rows,
      removed: [...ends].flatMap((end) => this.removed.get(end) ?? []),
      next: found.length < rowsMax ? null : found.at(-1)!.serial,
    }
  }
}
