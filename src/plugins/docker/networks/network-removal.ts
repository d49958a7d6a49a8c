/** Takes ovl's networks out of Docker. Without the driver Docker cannot remove them, and waits for it at every start. */
import { rmSync } from "node:fs"
import { join } from "node:path"
import { nullIfNotFound } from "../../../base/errors.ts"
import { silentLog } from "../../../base/log.ts"
import { CONSTANT_CALLS, PLUGIN_SOCKET, servePlugin } from "../plugin-socket.ts"
import { DockerApi, type DockerNetwork } from "../docker-api.ts"
import { DOCKER_STATE_FILE, SavedState } from "../saved-state.ts"

export const NETWORKS_KEPT = "Docker is stopped or refused, and still has ovl's networks"

export async function disconnectAll(api: DockerApi, { Id, Containers }: DockerNetwork): Promise<void> {
  for (const { Name } of Object.values(Containers ?? {})) await api.disconnect(Id, Name).catch(nullIfNotFound)
}

/**
 * Call when the host leaves its cluster or with `--docker off`, after closing the plugin. If Docker does not answer,
 * the state file is kept for a later call, and the result is false.
 */
export async function removeDockerNetworks(dataDir: string): Promise<boolean> {
  const file = join(dataDir, DOCKER_STATE_FILE)
  const { socket, networks } = new SavedState(file, () => {})
  const isRemoved = socket === null || networks.size === 0 || (await removeAll(new DockerApi(socket)))
  if (isRemoved) rmSync(file, { force: true })
  return isRemoved
}

async function removeAll(api: DockerApi): Promise<boolean> {
  const driver = servePlugin(PLUGIN_SOCKET, { calls: CONSTANT_CALLS }, silentLog)
  try {
    for (const { Id } of await api.networks()) {
      await disconnectAll(api, await api.network(Id))
      await api.removeNetwork(Id)
    }
    return true
  } catch {
    return false
  } finally {
    driver.close()
  }
}
