/**
 * Keeps the DNS answers of the workloads whose egress is closed or recorded, in memory and in a file for each workload.
 * The kernel's learnt addresses follow from these answers and the rules, so a rule may come after the lookup.
 */
import * as z from "zod"
import { aligned, steadyTime, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { counter, gauge, type Measure } from "../../base/measures.ts"
import {
  type AnsweredAddress,
  answeredAddressSchema,
  AnsweredNames,
  NAMES_PER_ADDRESS_MAX,
} from "../../dns/answered-names.ts"
import { forEachInSlices } from "../../linux/runtime/slices.ts"
import { LEARNT_LIFETIME_MS, type LearntAddress } from "../../model/kernel/edge.ts"
import { judgeName } from "../../model/rules/egress.ts"
import type { EdgeWorkload } from "../../overlay/edge-workloads.ts"
import type { AgentContext, Component } from "../components.ts"
import type { Edge } from "../dataplane/edge/edge.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"

/** The most pairs of name and address of one workload, and of all workloads of a node. */
export const PAIRS_MAX = { workload: 4_096, node: 200_000 }
/** An answer does not renew an address that the kernel has renewed within this time, which saves a transaction. */
export const RENEWAL_MS = 60_000
/** An address that is answered again within this time is not looked up in the kernel again. */
export const REPEAT_MS = 100
/** A packet within this time after an address's known use is part of that use. */
const SAME_USE_MS = 100
/** The most addresses that one eviction spares because of their packets. */
const SPARED_MAX = 1_024
/** The share of a workload's pairs that one eviction drops, so that few answers wait for a second transaction. */
const EVICTED_SHARE = 1 / 256
const SWEEP_INTERVAL_MS = 60_000
/** A new answer is saved after a delay that grows with the file, which bounds the share of time spent on writing. */
const SAVE_DELAY = { leastMs: 20, perPairMs: 2 }
/** The delay before a file is written in which only times have changed. */
const SAVE_TIMES_DELAY_MS = 600_000

const savedSchema = z.object({ endpointIds: z.array(z.string()), addresses: z.array(answeredAddressSchema) })

interface Client {
  /** The workload's endpoints, which identify it after a restart of the daemon. */
  endpointIds: Set<string>
  answers: AnsweredNames
  file: StateFile<z.infer<typeof savedSchema>>
  /** Set by the first sweep after the workload's end. Its last flows need their names until the next sweep. */
  hasEnded: boolean
}

export interface LearntAddressesOptions extends Pick<AgentContext, "clock" | "random" | "log"> {
  stateFiles: StateFiles
  edge: Pick<Edge, "workloadOf" | "onChange" | "isOutside" | "answered" | "learn" | "forget" | "leftMs">
  pairsMax?: typeof PAIRS_MAX
}

export class LearntAddresses implements Component {
  readonly #clients = new Set<Client>()
  readonly #byEndpoint = new Map<string, Client>()
  readonly #timer: Timer
  readonly #steadyTime: () => number
  #pairs = 0
  #evictions = 0
  /** Whether the cluster state has caught up. Before that, a workload that seems to have ended may still run. */
  #isSynced = false

  /** Construct it before the data plane starts, whose first write needs the saved answers. */
  constructor(private readonly deps: LearntAddressesOptions) {
    this.#steadyTime = steadyTime(deps.clock)
    this.#timer = new Timer(deps.clock, () => void this.sweep())
    for (const name of deps.stateFiles.list(STATE_FILES.answers)) this.#load(name)
    deps.edge.answered = (workload) => this.#answered(workload)
    deps.edge.onChange((_, after) => {
      const [client] = after ? this.#clientsOf(after) : []
      if (after && client) this.#assign(client, after)
    })
  }

  /**
   * Keeps an answer, and opens the addresses that the workload's `dns:` rules allow. Call it before the answer is sent.
   * Errors: rules_refused.
   */
  add(workload: EdgeWorkload, name: string, addresses: readonly string[]): void {
    if (addresses.length === 0) return
    const now = this.deps.clock.now()
    const client = this.#clientsOf(workload)[0] ?? this.#create(workload)
    const times = addresses.map((address) => client.answers.answeredAt(name, address))
    if (times.every((time) => time !== undefined && Math.abs(now - time) < REPEAT_MS)) return
    const added = new Set(addresses.filter((_, at) => times[at] === undefined))
    if (added.size > 0) this.#makeRoom(client, added.size)
    this.#open(workload, name, addresses, added)
    this.#change(client, (answers) => {
      for (const address of addresses) answers.add(name, address, now)
    })
    if (added.size > 0) this.#saveSoon(client)
  }

  /** Returns the names for which the endpoint's workload had got the address by `time`. */
  namesAt(endpointId: string, address: string, time: number): string[] {
    return this.#byEndpoint.get(endpointId)?.answers.namesAt(address, time) ?? []
  }

  /** Notes a packet of the endpoint's workload, which extends the lifetime of the address. */
  notePacket(endpointId: string, address: string, time: number): void {
    const client = this.#byEndpoint.get(endpointId)
    if (client?.answers.use(address, time)) client.file.changed(SAVE_TIMES_DELAY_MS)
  }

  clusterStateSynced(): void {
    this.#isSynced = true
  }

  /** Deletes the answers of ended workloads at once. Throws the system's error. */
  eraseForeignRecords(): void {
    for (const client of this.#clients) if (!this.#workloadOf(client)) this.#discard(client)
  }

  measures(): Measure[] {
    return [
      gauge("ovl_dns_learnt_addresses", "Pairs of name and address that are kept for egress", this.#pairs),
      counter("ovl_dns_evicted_addresses_total", "Learnt addresses that were dropped to make room", this.#evictions),
    ]
  }

  close(): void {
    this.#timer.close()
    for (const { file } of this.#clients) file.close()
  }

  #open(workload: EdgeWorkload, name: string, addresses: readonly string[], added: ReadonlySet<string>): void {
    const { edge } = this.deps
    const selectors = selectorsOf(workload, name)
    if (selectors.length === 0) return
    const due = addresses
      .flatMap((address) => selectors.map((selector) => ({ selector, address })))
      .filter((each) => added.has(each.address) || edge.leftMs(workload, each) < LEARNT_LIFETIME_MS - RENEWAL_MS)
      .filter(({ address }) => edge.isOutside(workload, address))
    if (due.length > 0) edge.learn(workload, due)
  }

  *#answered(workload: EdgeWorkload): ReturnType<Edge["answered"]> {
    const now = this.#steadyTime()
    for (const { answers } of this.#clientsOf(workload))
      for (const { address, usedAt, names } of answers.values()) {
        const leftMs = Math.floor(LEARNT_LIFETIME_MS - Math.max(0, now - usedAt))
        if (leftMs <= 0 || !this.deps.edge.isOutside(workload, address)) continue
        for (const { name } of names) if (!isEscaped(name)) yield { name, address, leftMs }
      }
  }

  /** Evicts addresses until `pairs` more fit. A full node takes the room from the workload that has the most. */
  #makeRoom(client: Client, pairs: number): void {
    const { pairsMax = PAIRS_MAX } = this.deps
    while (client.answers.size > 0 && client.answers.size + pairs > pairsMax.workload) this.#evict(client)
    while (this.#pairs > 0 && this.#pairs + pairs > pairsMax.node)
      this.#evict(this.#clients.values().reduce((a, b) => (b.answers.size > a.answers.size ? b : a)))
  }

  #evict(client: Client): void {
    const evicted: AnsweredAddress[] = []
    let pairs = 0
    let spared = 0
    // A spared address moves to the end, where the loop meets it again.
    for (const entry of client.answers.values()) {
      if (spared < SPARED_MAX && this.#hasNewPacket(client, entry)) {
        spared++
        continue
      }
      evicted.push(entry)
      pairs += entry.names.length
      if (pairs >= client.answers.size * EVICTED_SHARE) break
    }
    this.#remove(client, evicted)
    this.#evictions += evicted.length
  }

  /** Returns true if the kernel has seen a packet since the address's known use, and notes that packet. */
  #hasNewPacket(client: Client, entry: AnsweredAddress): boolean {
    const { edge, clock } = this.deps
    const workload = this.#workloadOf(client)
    if (!workload) return false
    const leftMs = Math.max(0, ...elementsOf(workload, entry).map((each) => edge.leftMs(workload, each)))
    const packetAt = clock.now() - (LEARNT_LIFETIME_MS - leftMs)
    return leftMs > 0 && packetAt > entry.usedAt + SAME_USE_MS && client.answers.use(entry.address, packetAt)
  }

  #remove(client: Client, entries: readonly AnsweredAddress[]): void {
    const workload = this.#workloadOf(client)
    if (workload) {
      const elements = entries.flatMap((entry) => elementsOf(workload, entry))
      this.deps.edge.forget(workload, elements)
    }
    this.#change(client, (answers) => {
      for (const { address } of entries) answers.delete(address)
    })
  }

  #change({ answers, file }: Client, change: (answers: AnsweredNames) => void): void {
    const before = answers.size
    change(answers)
    this.#pairs += answers.size - before
    file.changed(SAVE_TIMES_DELAY_MS)
  }

  /** Removes expired addresses and the answers of ended workloads. A timer calls it. Never rejects. */
  async sweep(): Promise<void> {
    if (this.#isSynced)
      for (const client of [...this.#clients])
        await forEachInSlices(this.#sweepClient(client), () => {}).catch((error) =>
          this.deps.log.warn("cannot remove learnt addresses, will retry", { why: messageOf(error) }),
        )
    if (this.#clients.size > 0) this.#sweepLater()
  }

  /** Removes what has ended or expired. It yields after each small step. */
  *#sweepClient(client: Client): Generator<void> {
    if (client.file.isClosed) return
    const hadEnded = client.hasEnded
    client.hasEnded = !this.#workloadOf(client)
    if (client.hasEnded) return hadEnded ? this.#discard(client) : undefined
    this.#dropEndedEndpoints(client)
    const expiredAt = this.#steadyTime() - LEARNT_LIFETIME_MS
    for (const entry of client.answers.values()) {
      if (entry.usedAt > expiredAt) continue
      if (!this.#hasNewPacket(client, entry)) this.#remove(client, [entry])
      yield
      if (client.file.isClosed) return
    }
  }

  #sweepLater(): void {
    this.#timer.setUnlessPending(aligned(this.deps.clock, SWEEP_INTERVAL_MS))
  }

  /** Returns what is kept for a workload. It has several entries only if its endpoints were separate workloads. */
  #clientsOf({ endpoints }: EdgeWorkload): Client[] {
    return [...new Set(endpoints.flatMap(({ id }) => this.#byEndpoint.get(id) ?? []))]
  }

  #workloadOf({ endpointIds }: Client): EdgeWorkload | undefined {
    return Array.from(endpointIds, (id) => this.deps.edge.workloadOf(id)).find((each) => each !== undefined)
  }

  /** Makes `client` the only entry of the workload's endpoints. The next sweeps discard the entries that it absorbs. */
  #assign(client: Client, workload: EdgeWorkload): void {
    for (const other of this.#clientsOf(workload).filter((each) => each !== client))
      this.#change(client, (answers) => {
        for (const entry of other.answers.values()) answers.set(entry)
      })
    for (const { id } of workload.endpoints) {
      if (this.#byEndpoint.get(id) === client) continue
      this.#link(client, id)
      this.#saveSoon(client)
    }
  }

  #link(client: Client, endpointId: string): void {
    this.#byEndpoint.get(endpointId)?.endpointIds.delete(endpointId)
    this.#byEndpoint.set(endpointId, client)
    client.endpointIds.add(endpointId)
  }

  #dropEndedEndpoints({ endpointIds }: Client): void {
    for (const id of endpointIds) {
      if (this.deps.edge.workloadOf(id)) continue
      endpointIds.delete(id)
      this.#byEndpoint.delete(id)
    }
  }

  #create(workload: EdgeWorkload): Client {
    const client = this.#emptyClient(`${this.deps.random.bytes(16).toHex()}.json`)
    this.#assign(client, workload)
    return client
  }

  #load(fileName: string): void {
    const client = this.#emptyClient(fileName)
    const saved = client.file.load()
    for (const id of saved?.endpointIds ?? []) this.#link(client, id)
    for (const entry of saved?.addresses ?? []) client.answers.set(entry)
    this.#pairs += client.answers.size
  }

  #emptyClient(fileName: string): Client {
    const { stateFiles } = this.deps
    const endpointIds = new Set<string>()
    const answers = new AnsweredNames()
    const file = stateFiles.open(STATE_FILES.answers, savedSchema, {
      path: stateFiles.pathOf(STATE_FILES.answers, fileName),
      content: () => ({ endpointIds: [...endpointIds], addresses: [...answers.values()] }),
    })
    const client = { endpointIds, answers, file, hasEnded: false }
    this.#clients.add(client)
    this.#sweepLater()
    return client
  }

  #discard(client: Client): void {
    client.file.remove()
    client.file.close()
    this.#dropEndedEndpoints(client)
    this.#clients.delete(client)
    this.#pairs -= client.answers.size
  }

  #saveSoon({ file, answers }: Client): void {
    file.changed(SAVE_DELAY.leastMs + answers.size * SAVE_DELAY.perPairMs)
  }
}

/** Returns what the kernel may have for an address. If names were displaced, any selector may have opened it. */
function elementsOf(workload: EdgeWorkload, { address, names }: AnsweredAddress): LearntAddress[] {
  const selectors =
    names.length < NAMES_PER_ADDRESS_MAX
      ? names.flatMap(({ name }) => selectorsOf(workload, name))
      : workload.policy.rules.flatMap(({ to }) => (to.kind === "name" ? to.selector : []))
  return Array.from(new Set(selectors), (selector) => ({ selector, address }))
}

function selectorsOf({ policy }: EdgeWorkload, name: string): string[] {
  return isEscaped(name) ? [] : judgeName(policy, name).selectors
}

/** Whether a name of `askedName` has a byte that no rule can name. */
function isEscaped(name: string): boolean {
  return name.includes("\\")
}
