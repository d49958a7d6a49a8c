/** Removes a node from the cluster of a lab, and its host from the lab. */
import { rmSync } from "node:fs"
import { OvlError } from "../../base/errors.ts"
import type { Client } from "../../client/client.ts"
import { clientOf, daemonPid, findDaemon, stopDaemon } from "../host/daemon.ts"
import { killProcesses } from "../host/processes.ts"
import { POLL_MS, STOP_TIMEOUT_MS } from "../limits.ts"
import type { LabPaths } from "../paths.ts"
import { removeHost } from "../underlay/apply.ts"

/** `server` is a node that stays. */
export async function removeNode(paths: LabPaths, host: string, server: Client): Promise<void> {
  if (findDaemon(paths, host) !== null) await leave(paths, host)
  await stopDaemon(paths, host)
  const known = (await server.list("nodes")).find((node) => node.name === host && node.state !== "left")
  if (known) await server.remove("nodes", known.id)
  await killProcesses(paths, [host])
  removeHost(paths, host)
  rmSync(paths.nodeDataDir(host), { recursive: true, force: true })
  rmSync(paths.nodeLog(host), { force: true })
}

/** Asks the node to leave. Errors are ignored: the caller removes the node through a server as well. */
async function leave(paths: LabPaths, host: string): Promise<void> {
  try {
    await clientOf(paths, host).leave()
  } catch (error) {
    if (error instanceof OvlError) return
    throw error
  }
  const until = performance.now() + STOP_TIMEOUT_MS
  while (daemonPid(paths, host) !== null && performance.now() < until) await Bun.sleep(POLL_MS)
}
