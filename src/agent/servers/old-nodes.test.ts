import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { versionRefusal } from "../../model/versions.ts"
import { OLD_NODES_MAX, OldNodes, REFUSAL_SHOWN_MS } from "./old-nodes.ts"

function open() {
  const clock = new ManualClock()
  const oldNodes = new OldNodes(clock)
  const greet = (name: string, version: string) =>
    oldNodes.greeted({ nodeId: name, name, role: "client" }, versionRefusal(name, version, undefined))
  return { clock, oldNodes, greet, named: () => oldNodes.problems().map(({ message }) => message.split(" ")[0]) }
}

test("a refused node is reported once, until it greets with a newer version", () => {
  const { greet, named } = open()
  for (const name of ["b", "a", "b"]) greet(name, "0.5.0")
  const before = named()
  greet("a", "0.6.0")
  expect({ before, after: named() }).toEqual({ before: ["a", "b"], after: ["b"] })
})

test("a node whose record has changed is no longer reported", () => {
  const { oldNodes, greet, named } = open()
  for (const name of ["a", "b"]) greet(name, "0.5.0")
  oldNodes.applyBatch({ changes: [{ type: "node", id: "a", value: null }] })
  expect(named()).toEqual(["b"])
})

test("a node that has stopped calling is no longer reported", () => {
  const { clock, greet, named } = open()
  greet("a", "0.5.0")
  clock.advance(REFUSAL_SHOWN_MS)
  expect(named()).toEqual([])
})

test("the number of reported nodes is bounded", () => {
  const { greet, named } = open()
  for (let n = 0; n < 2 * OLD_NODES_MAX; n++) greet(`n${n}`, "0.5.0")
  expect(named()).toHaveLength(OLD_NODES_MAX)
})
