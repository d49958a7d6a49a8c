/** Splits a cluster, recovers one server, and waits for what the sides report. */
import type { TestNode } from "./cluster.ts"
import { until, WAIT_TIMEOUT_MS } from "./wait.ts"
import type { Problem } from "../../src/model/problem.ts"

/** Drops all packets between the node and the others, until `reconnect`. */
export function cutOff(node: TestNode, others: readonly TestNode[]): void {
  const addresses = `{ ${others.map(({ address }) => address).join(", ")} }`
  node.machine.sh(`nft -f - <<END
table inet cut {
  chain input { type filter hook input priority -50; ip saddr ${addresses} drop; }
  chain output { type filter hook output priority -50; ip daddr ${addresses} drop; }
}
END`)
}

export function reconnect(node: TestNode): void {
  node.machine.run("nft delete table inet cut")
}

/** Recovers the running server as soon as it has lost its leader. */
export async function recoverAlone(node: TestNode): Promise<void> {
  await until(() => node.status().cluster.leader === null, `${node.name} has no leader`)
  const { status, stderr } = node.try("raft recover --yes")
  if (status !== 0) throw new Error(`${node.name} does not recover: ${stderr}\n${node.daemon?.stderr.slice(-3_000)}`)
}

/** Waits until `ovl status` on the node has the problem. */
export async function problemOf(node: TestNode, code: string, timeoutMs = WAIT_TIMEOUT_MS): Promise<Problem> {
  let problems: Problem[] = []
  const isReported = () => {
    problems = node.status().problems
    return problems.some((each) => each.code === code)
  }
  await until(isReported, () => `${node.name} reports ${code}, and not only ${JSON.stringify(problems)}`, timeoutMs)
  return problems.find((each) => each.code === code)!
}
