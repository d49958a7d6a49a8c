/**
 * Linearizable reads by ReadIndex (Raft thesis, section 6.4): a read waits until this server has applied every entry
 * that was committed when it arrived. Reads that arrive together share one request to the leader; an unanswered request
 * is repeated under a new number.
 */
import type { OvlError } from "../../base/errors.ts"
import { noLeader } from "../errors.ts"

/**
 * A linearizable read fails if the leader has not confirmed it within this time. An unanswered ReadIndex request
 * is repeated after RAFT_READ_RETRY_TICKS.
 */
const RAFT_READ_TIMEOUT_MS = 3_000
const RAFT_READ_RETRY_TICKS = 6

type Settle = (error: OvlError | null) => void

interface Reader {
  since: number
  settle: Settle
}

/** A request to the leader and the reads that wait for its answer. */
interface Request {
  at: number
  readers: Reader[]
}

export class ReadIndexRequests {
  readonly #send: (id: number) => boolean
  #nextId: number
  #new: Reader[] = []
  readonly #requests = new Map<number, Request>()
  /** Reads that the leader has confirmed, and that wait until this server has applied the log up to `index`. */
  #confirmed: { index: number; readers: Reader[] }[] = []
  #tick = 0
  /** The sum of the ticks' nominal lengths, which does not grow while this process is paused. */
  #elapsedMs = 0

  /** `firstId` must be a request number that no earlier run of this server has reached. */
  constructor(firstId: number, send: (id: number) => boolean) {
    this.#nextId = firstId
    this.#send = send
  }

  get isEmpty(): boolean {
    return this.#new.length + this.#requests.size + this.#confirmed.length === 0
  }

  add(settle: Settle): void {
    this.#new.push({ since: this.#elapsedMs, settle })
  }

  /** Sends one ReadIndex request for all new reads, unless the Raft core refuses it for now. */
  send(): void {
    if (this.#new.length === 0) return
    const id = this.#nextId++
    if (!this.#send(id)) return
    this.#requests.set(id, { at: this.#tick, readers: this.#new })
    this.#new = []
  }

  confirmed(id: number, index: number): void {
    const request = this.#requests.get(id)
    if (!request) return
    this.#requests.delete(id)
    this.#confirmed.push({ index, readers: request.readers })
  }

  applied(index: number): void {
    if (this.#confirmed.length === 0) return
    const ready = this.#confirmed.filter((confirmed) => confirmed.index <= index)
    this.#confirmed = this.#confirmed.filter((confirmed) => confirmed.index > index)
    for (const { readers } of ready) for (const { settle } of readers) settle(null)
  }

  tick(lengthMs: number): void {
    this.#tick++
    this.#elapsedMs += lengthMs
    for (const [id, { at, readers }] of this.#requests) {
      if (this.#tick - at < RAFT_READ_RETRY_TICKS) break
      this.#requests.delete(id)
      this.#new.push(...readers)
    }
    const isOver = ({ since }: Reader): boolean => this.#elapsedMs - since >= RAFT_READ_TIMEOUT_MS
    timeOut(this.#new.filter(isOver))
    this.#new = this.#new.filter((reader) => !isOver(reader))
    for (const confirmed of this.#confirmed) {
      timeOut(confirmed.readers.filter(isOver))
      confirmed.readers = confirmed.readers.filter((reader) => !isOver(reader))
    }
    this.#confirmed = this.#confirmed.filter(({ readers }) => readers.length > 0)
  }

  failAll(error: OvlError): void {
    const readers = [
      ...this.#new,
      ...[...this.#requests.values(), ...this.#confirmed].flatMap((group) => group.readers),
    ]
    this.#new = []
    this.#requests.clear()
    this.#confirmed = []
    for (const { settle } of readers) settle(error)
  }
}

function timeOut(readers: Reader[]): void {
  for (const { settle } of readers) settle(noLeader("read from the store"))
}
