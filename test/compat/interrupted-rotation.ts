/** Kills a cluster in the middle of `ovl authority rotate`, and checks that the rotation ends later. */
import { expect } from "bun:test"
import { join } from "node:path"
import type { Identity } from "../../src/agent/host/identity.ts"
import { authorityOf, identityOf, makeReadOnly, peerCommand } from "../support/authority.ts"
import type { TestNode } from "../support/cluster.ts"
import { healthy } from "../support/etcd-servers.ts"
import { until } from "../support/wait.ts"

export const ROTATION_STEPS = ["pin", "trust", "use"] as const
export type RotationStep = (typeof ROTATION_STEPS)[number]

/** The last step that the node has saved; null outside a rotation. */
export function stepOf({ rotation, caPem }: Identity): RotationStep | null {
  if (!rotation) return null
  if (rotation.oldCaPem !== caPem) return "use"
  return rotation.next ? "trust" : "pin"
}

/**
 * Starts a rotation, and kills all daemons while the servers are in the step `trust`. The client node keeps them there,
 * however busy the host is: it cannot save a step, and the test confirms the first one in its name.
 */
export async function killInStepTrust(servers: readonly TestNode[], client: TestNode): Promise<void> {
  const server = servers[0]!
  const allAreIn = (step: RotationStep) =>
    until(() => servers.every((each) => stepOf(identityOf(each)) === step), `the servers are in the step ${step}`)
  const makeWritable = makeReadOnly(client)
  const command = server.machine.start([...server.program, "authority", "rotate"])
  await allAreIn("pin")
  await client.stop("SIGKILL")
  makeWritable()
  const confirm = peerCommand(server, join(client.dataDir, "node.json"), "confirm")
  expect(client.machine.run(confirm).trim()).toBe("pin")
  await allAreIn("trust")
  command.signal("SIGKILL")
  await Promise.all(servers.map((each) => each.stop("SIGKILL")))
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
