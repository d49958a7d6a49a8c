/** Reads `ovl flows` for comparisons. */
import type { Coverage, FlowView } from "../../src/model/flows/flow.ts"
import { flowPortText } from "../../src/model/flows/text.ts"
import type { TestNode } from "./cluster.ts"

/** `lines`: `FROM TO PORT VERDICT CONNECTIONS` of each flow. */
export function flowsOf(node: TestNode, words: string) {
  const { status, stdout, stderr } = node.try(`flows ${words} --json`)
  if (stdout === "") throw new Error(stderr)
  const flows = JSON.parse(stdout) as FlowView[]
  const lines = flows.map((each) => [each.from, each.to, flowPortText(each), each.verdict, each.connections].join(" "))
  return { status, flows, lines, ...(JSON.parse(stderr) as Coverage) }
}
