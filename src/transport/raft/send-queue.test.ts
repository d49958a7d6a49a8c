import { expect, test } from "bun:test"
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import type { Message } from "../../raft/messages.ts"
import type { PeerConnection } from "../peer.ts"
import { decodeRaftMessage } from "./message-codec.ts"
import { RaftSendQueue, RAFT_QUEUE_MAX_MESSAGES } from "./send-queue.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const REFUSED = new OvlError("peer_refused", "connecting: refused")

/** A queue with a manual clock, and a server simulated by the test. */
class Fixture {
  readonly seen: string[] = []
  readonly posted: Message[] = []
  /** The time of each connection attempt. */
  readonly tries: number[] = []
  givenUp = 0
  time = 0
  chance = 255
  end: (error?: OvlError) => void = () => {}
  readonly queue: RaftSendQueue
  #answer: ((connection: PeerConnection | null) => void) | null = null
  #timers: { at: number; callback: () => void }[] = []

  constructor() {
    const clock: Clock = {
      now: () => this.time,
      monotonic: () => this.time,
      after: (ms, callback) => {
        const timer = { at: this.time + ms, callback }
        this.#timers.push(timer)
        return () => {
          this.#timers = this.#timers.filter((other) => other !== timer)
        }
      },
    }
    this.queue = new RaftSendQueue({
      address: "there:1",
      connect: () => {
        this.tries.push(this.time)
        return new Promise((resolve, reject) => {
          this.#answer = (connection) => (connection ? resolve(connection) : reject(REFUSED))
        })
      },
      onUp: () => this.seen.push("up"),
      onDown: (error, wasConnected) => this.seen.push(`${wasConnected ? "lost" : "not reached"}: ${error.code}`),
      onDropped: (messages) => {
        this.givenUp += messages
      },
      clock,
      random: { bytes: (length) => new Uint8Array(length).fill(this.chance) },
    })
  }

  async refuse(): Promise<void> {
    this.#answer?.(null)
    await nextTurn()
  }

  async accept(): Promise<void> {
    const connection = {
      post: (_kind: number, bytes: Uint8Array) => void this.posted.push(decodeRaftMessage(bytes)),
      pendingBytes: () => 0,
      onDrain: () => {},
      onClose: (callback: (error?: OvlError) => void) => {
        this.end = callback
      },
      close: () => void this.seen.push("closed"),
    }
    this.#answer?.(connection as Partial<PeerConnection> as PeerConnection)
    await nextTurn()
  }

  wait(ms: number): void {
    this.time += ms
    const due = this.#timers.filter(({ at }) => at <= this.time)
    this.#timers = this.#timers.filter(({ at }) => at > this.time)
    for (const { callback } of due) callback()
  }

  get timers(): number {
    return this.#timers.length
  }
}

const ROUTE = { from: 1, to: 2 }
const previous = { index: 1, term: 1 }
const app = (term: number): Message => ({
  type: "appendEntries",
  ...ROUTE,
  term,
  previous,
  entries: [],
  leaderCommit: 0,
})
const vote = (term: number): Message => ({ type: "voteResponse", ...ROUTE, term, isGranted: true })

test("a full queue drops the oldest append, and other messages only without appends", async () => {
  const queue = new Fixture()
  queue.queue.push(vote(0))
  for (let i = 0; i < RAFT_QUEUE_MAX_MESSAGES + 1; i++) queue.queue.push(app(i))
  expect(queue.givenUp).toBe(2)
  const last = RAFT_QUEUE_MAX_MESSAGES - 1
  for (let i = 1; i < last; i++) queue.queue.push(vote(i))
  queue.queue.push(app(99))
  expect(queue.givenUp).toBe(1 + RAFT_QUEUE_MAX_MESSAGES)
  queue.queue.push(vote(last))
  await queue.accept()
  expect(queue.posted.map(({ type, term }) => `${type} ${term}`)).toEqual(
    Array.from({ length: RAFT_QUEUE_MAX_MESSAGES }, (_, i) => `voteResponse ${i}`),
  )
  expect(queue.queue.queuedBytes).toBe(0)
})

test("without appends, the oldest message is dropped", async () => {
  const queue = new Fixture()
  for (let i = 0; i < RAFT_QUEUE_MAX_MESSAGES + 3; i++) queue.queue.push(vote(i))
  await queue.accept()
  expect([queue.givenUp, queue.posted[0]?.term, queue.posted.length]).toEqual([3, 3, RAFT_QUEUE_MAX_MESSAGES])
})

test("a failed connection attempt drops the queue", async () => {
  const queue = new Fixture()
  queue.queue.push(vote(1))
  const waiting = queue.queue.whenConnected().catch((error: OvlError) => error.code)
  await queue.refuse()
  expect(await waiting).toBe("peer_refused")
  expect([queue.givenUp, queue.queue.queuedBytes]).toEqual([1, 0])
  queue.queue.push(vote(2))
  queue.wait(500)
  await queue.accept()
  expect(queue.posted.map(({ term }) => term)).toEqual([2])
  expect(queue.seen).toEqual(["not reached: peer_refused", "up"])
})

test("connection attempts back off up to a limit, with jitter", async () => {
  for (const [chance, expected] of [
    [255, [0, 50, 150, 350, 749, 1_248]],
    [0, [0, 50, 100, 200, 400, 650]],
  ] as const) {
    const queue = new Fixture()
    queue.chance = chance
    while (queue.tries.length < expected.length) {
      await queue.refuse()
      for (let tries = queue.tries.length; queue.tries.length === tries;) queue.wait(1)
    }
    expect(queue.tries).toEqual([...expected])
  }
})

test("reconnects quickly after a lasting connection, slowly after short ones", async () => {
  const queue = new Fixture()
  const fall = async (afterMs: number) => {
    await queue.accept()
    queue.wait(afterMs)
    queue.end(REFUSED)
    const from = queue.time
    for (let tries = queue.tries.length; queue.tries.length === tries;) queue.wait(1)
    return queue.time - from
  }
  expect([await fall(1), await fall(1), await fall(1)]).toEqual([50, 100, 200])
  expect([await fall(1_000), await fall(1)]).toEqual([50, 100])
})

test("closing ends the connection, the timer, waiting callers and an attempt in progress", async () => {
  const fixture = new Fixture()
  await fixture.accept()
  fixture.queue.close()
  fixture.queue.push(vote(1))
  expect([fixture.seen, fixture.timers, fixture.posted]).toEqual([["up", "closed"], 0, []])
  const trying = new Fixture()
  const waiting = trying.queue.whenConnected().catch((error: OvlError) => error.code)
  trying.queue.close()
  expect(await waiting).toBe("peer_closed")
  await trying.accept()
  expect(trying.seen).toEqual(["closed"])
  const resting = new Fixture()
  await resting.refuse()
  resting.queue.close()
  expect(resting.timers).toBe(0)
  expect(await resting.queue.whenConnected().catch((error: OvlError) => error.code)).toBe("peer_closed")
})
