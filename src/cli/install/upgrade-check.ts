/** Asks the daemon that an installation would replace whether its cluster can take this release. */
import { runningDaemon, socketPath } from "../../agent/host/run-dir.ts"
import { createClient } from "../../client/client.ts"
import { checkUpgradePath } from "../../model/versions.ts"

/**
 * Nothing is checked while no daemon runs, as in an upgrade of all nodes at once, or if the daemon does not answer.
 * Errors: nodes_too_old (conflict).
 */
export async function checkUpgrade(runDir: string): Promise<void> {
  if (runningDaemon(runDir) === null) return
  const client = createClient({ socket: socketPath(runDir) })
  const answers = await Promise.all([client.list("nodes"), client.status()]).catch(() => null)
  if (answers) checkUpgradePath(answers[0], answers[1].node.name)
}
