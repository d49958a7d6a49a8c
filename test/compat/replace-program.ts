/** Changes the build that test nodes run. */
import { ovlCommand, type TestNode } from "../support/cluster.ts"

/** Restarts the node's daemon with another program, on the data and kernel state that the former one left. */
export async function restartAs(node: TestNode, program: readonly string[]): Promise<void> {
  await node.stop()
  node.program = program
  await node.resume()
}

/** Stops every daemon before this build starts on any node. That is the only direct upgrade from before the last release. */
export async function upgradeAllAtOnce(nodes: readonly TestNode[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.stop()))
  await Promise.all(nodes.map((node) => restartAs(node, ovlCommand())))
}
