import { expect, test } from "bun:test"
import { formatAddress, parseAddress } from "./address.ts"
import { parseSelection, type Selection, selectionText } from "./selection.ts"

test("an address keeps any text of a parameter, and leaves out empty ones", () => {
  const q = "a&b=c ?#%+é"
  const { screen, params } = parseAddress(formatAddress("map", { q, host: null, tenant: "" }))
  expect([screen, [...params]]).toEqual(["map", [["q", q]]])
  expect(formatAddress("lesson", {})).toBe("#lesson")
})

test("a selection survives its text, also with a colon in its name", () => {
  const all: Selection[] = [
    { kind: "host", name: "n1" },
    { kind: "endpoint", name: "a:b.c", network: "red" },
  ]
  expect(all.map((each) => parseSelection(selectionText(each)))).toEqual(all)
  expect(parseSelection("other:x")).toBeNull()
})
