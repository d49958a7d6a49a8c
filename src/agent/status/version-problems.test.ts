import { expect, test } from "bun:test"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { versionProblems } from "./cluster-state-problems.ts"

function messages(...nodes: [name: string, version: string, state?: string][]): string[] {
  const records = nodes.map(([name, version, state = "member"]) => ({ id: name, name, version, state }) as NodeRecord)
  return versionProblems({ nodes: new Map(records.map((each) => [each.id, each])) }).map(({ message }) => message)
}

test("nodes of one version are no problem; those that left do not count", () => {
  expect(messages(["a", "0.2.0"], ["b", "0.2.0"], ["c", "0.1.0", "left"])).toEqual([])
})

test("the nodes are named for which the features of this release wait", () => {
  expect(messages(["a", "0.7.0"], ["c", "0.6.0"], ["b", "0.6.1"])).toEqual([
    "nodes run different versions: 0.6.0, 0.6.1, 0.7.0; the features of 0.7.0 wait for b (0.6.1), c (0.6.0)",
  ])
})

test("versions with the same features hold nothing back", () => {
  expect(messages(["a", "9.0.0"], ["b", "9.0.1"])).toEqual(["nodes run different versions: 9.0.0, 9.0.1"])
})
