/** A local user who writes keys until the store refuses them. */
import type { TestNode } from "./cluster.ts"
import { HttpConnection } from "./http-connection.ts"
import { backOff } from "./wait.ts"

export const FILL_PREFIX = "filling/"
const HTTP_PORT = 8500
const TIMEOUT_MS = 20_000
/** Room comes back while the log is cut, so a few refusals are not the end. */
const REFUSALS_IN_A_ROW = 6
const PAUSE_MS = 200

/** Writes at most `count` values. Returns how many were written, and the answers to the others. */
export async function fillKeys(node: TestNode, valueBytes: number, count: number) {
  const connection = new HttpConnection({ namespace: node.machine.netns, port: HTTP_PORT })
  const body = "v".repeat(valueBytes)
  const refusals = new Set<string>()
  let written = 0
  try {
    for (let refused = 0; written < count && refused < REFUSALS_IN_A_ROW;) {
      const target = `/v1/kv/${FILL_PREFIX}${valueBytes}-${written}`
      const answer = await connection.request({ method: "PUT", target, body }, TIMEOUT_MS)
      if (answer.status === 200) {
        written++
        refused = 0
        continue
      }
      refusals.add(answer.body)
      refused++
      await backOff(PAUSE_MS)
    }
  } finally {
    connection.close()
  }
  return { written, refusals: [...refusals] }
}
