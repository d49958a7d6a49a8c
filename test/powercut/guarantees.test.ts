import { expect, test } from "bun:test"
import type { HttpEvent } from "./journal.ts"
import type { History } from "./load.ts"
import { Guarantees } from "./guarantees.ts"

/** Client 1 has written three times; client 2 has read the second value. */
const HISTORY: History = new Map([
  [1, { texts: ["", "one", "two", "three"], saw: new Map() }],
  [2, { texts: ["", ""], saw: new Map([[1, [{ client: 1, number: 2 }]]]) }],
])

function request(id: string, connection: number): HttpEvent {
  const text = `PUT /v1/kv/x HTTP/1.1\r\nX-Powercut: ${id}\r\nHost: x\r\n\r\n`
  return { kind: "request", member: 1, connection, text }
}

function answer(connection: number): HttpEvent {
  return { kind: "answer", member: 1, connection, text: "HTTP/1.1 200 OK\r\n\r\n" }
}

/** The verdict on each possible state of client 1. */
function verdicts(...events: HttpEvent[]): string {
  const guarantees = new Guarantees(HISTORY)
  for (const event of events) guarantees.take(event)
  const states = ["", "one", "two", "three", "half of two"]
  return states
    .map((state) => `${state || "nothing"}: ${guarantees.now()({ 1: state })[0]?.breach ?? "fine"}`)
    .join(", ")
}

test("an operation that was not requested has no effect", () => {
  expect(verdicts()).toBe("nothing: fine, one: foreign, two: foreign, three: foreign, half of two: foreign")
})

test("a requested operation may be visible, as a whole", () => {
  expect(verdicts(request("c1-1", 5))).toBe(
    "nothing: fine, one: fine, two: foreign, three: foreign, half of two: foreign",
  )
})

test("an answered operation is durable", () => {
  expect(verdicts(request("c1-1", 5), answer(5), request("c1-2", 5), answer(5), request("c1-3", 5))).toBe(
    "nothing: lost, one: lost, two: fine, three: fine, half of two: foreign",
  )
})

test("an answer on another connection does not count", () => {
  expect(verdicts(request("c1-1", 5), answer(6))).toContain("nothing: fine")
})

test("an operation whose result was read is durable", () => {
  expect(verdicts(request("c1-1", 5), answer(5), request("c1-2", 5), request("c2-1", 6), answer(6))).toBe(
    "nothing: lost, one: lost, two: fine, three: foreign, half of two: foreign",
  )
})
