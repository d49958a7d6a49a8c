/** Kills a cluster in the middle of `ovl authority rotate`, and checks that the rotation ends later. */
import { expect } from "bun:test"
import type { Identity } from "../../src/agent/host/identity.ts"
import { authorityOf, identityOf } from "../support/authority.ts"
import type { TestNode } from "../support/cluster.ts"
import { healthy } from "../support/etcd-servers.ts"
import { until, WAIT_TIMEOUT_MS } from "../support/wait.ts"

export const ROTATION_STEPS = ["pin", "trust", "use"] as const
export type RotationStep = (typeof ROTATION_STEPS)[number]

/** The last step that the node has saved; null outside a rotation. */
export function stepOf({ rotation, caPem }: Identity): RotationStep | null {
  if (!rotation) return null
  if (rotation.oldCaPem !== caPem) return "use"
  return rotation.next ? "trust" : "pin"
}

/** Starts a rotation, and kills all daemons when the leader has saved the step. */
export async function killInRotation(leader: TestNode, nodes: readonly TestNode[], step: RotationStep): Promise<void> {
  const command = leader.machine.start([...leader.program, "authority", "rotate"])
  // A step lasts little more than the 50 ms for which the leader gathers confirmations.
  for (const end = performance.now() + WAIT_TIMEOUT_MS; stepOf(identityOf(leader)) !== step; Bun.sleepSync(1))
    if (performance.now() > end) throw new Error(`${leader.name} did not save the step ${step}: ${command.stderr}`)
  await Promise.all([leader, ...nodes].map((node) => node.stop("SIGKILL")))
  command.signal("SIGKILL")
  await command.ended
}

/** Waits until all nodes are healthy, and trust only one authority, which is not `before`. */
export async function expectRotated(nodes: readonly TestNode[], before: string): Promise<void> {
  const hasEnded = (node: TestNode) => authorityOf(node) !== before && stepOf(identityOf(node)) === null
  await until(
    () => nodes.every(hasEnded),
    () => `the rotation ends: ${nodes.map((node) => `${node.name} is at ${stepOf(identityOf(node))}`).join(", ")}`,
  )
  expect(new Set(nodes.map(authorityOf)).size).toBe(1)
  await healthy(...nodes)
}
