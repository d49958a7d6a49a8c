import { expect, test } from "bun:test"
import { answeredAddresses, askedName } from "./response.ts"
import { parsed, question, responseTo } from "./test-messages.ts"

const QUESTION = question("www.Example.test")
const addressesIn = (response: Uint8Array) => answeredAddresses(parsed(QUESTION), response)
/** The fields of an A record after its name. */
const A_RECORD = [0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 192, 0, 2, 1]

function withRecord(record: number[]): Uint8Array {
  return Uint8Array.of(...responseTo(QUESTION, []), ...record).with(7, 1)
}

test("follows CNAME records in any order and case", () => {
  const records = ["pop.cdn 192.0.2.1", "EDGE.cdn pop.cdn", "WWW.example.test edge.CDN", "pop.cdn 2001:db8::1"]
  expect(addressesIn(responseTo(QUESTION, records))).toEqual(["192.0.2.1", "2001:db8::1"])
})

test("ignores records off the chain, and the additional section", () => {
  const records = ["www.example.test 192.0.2.1", "other.test 192.0.2.2", "other.test www.example.test"]
  expect(addressesIn(responseTo(QUESTION, records, ["www.example.test 192.0.2.3"]))).toEqual(["192.0.2.1"])
})

test("reads a compressed name", () => {
  expect(addressesIn(withRecord([0xc0, 12, ...A_RECORD]))).toEqual(["192.0.2.1"])
})

test.each([
  ["a circle of CNAME records", responseTo(QUESTION, ["www.example.test a.test", "a.test www.example.test"])],
  ["a pointer to itself", withRecord([0xc0, QUESTION.length, ...A_RECORD])],
  ["another class", withRecord([0xc0, 12, ...A_RECORD.with(3, 3)])],
  ["an address of three bytes", withRecord([0xc0, 12, ...A_RECORD.with(9, 3)])],
  ["an error", withRecord([0xc0, 12, ...A_RECORD]).with(3, 0x83)],
])("finds no address in a response with %s", (_, response) => {
  expect(addressesIn(response)).toEqual([])
})

test("a response that is cut off anywhere gives only its whole records", () => {
  const whole = responseTo(QUESTION, ["www.example.test 192.0.2.1", "www.example.test 192.0.2.2"])
  const results = Array.from(whole.keys(), (length) => addressesIn(whole.slice(0, length)).join())
  expect([...new Set(results)]).toEqual(["", "192.0.2.1"])
})

test.each([
  ["*.Files.test", "\\042.files.test"],
  ["a b\n\x1b$.test", "a\\032b\\010\\027\\036.test"],
  [".", "."],
])("the name %j is shown as %s", (name, shown) => {
  expect(askedName(parsed(question(name)))).toBe(shown)
})
