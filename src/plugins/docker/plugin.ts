/** Starts Docker's driver where a Docker socket is found, also when Docker comes later, and follows the engine. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { messageOf } from "../../base/errors.ts"
import { FileReplacements } from "../../linux/file-replacements.ts"
import type { Problem } from "../../model/node.ts"
import { DockerApi } from "./docker-api.ts"
import { DockerDriver } from "./driver.ts"
import type { PluginHost } from "./host.ts"
import { NETWORKS_KEPT, removeDockerNetworks } from "./networks/network-removal.ts"
import { PLUGIN_SOCKET, servePlugin } from "./plugin-socket.ts"
import { DOCKER_STATE_FILE, SavedState } from "./saved-state.ts"

/** Pause before a lost connection is opened again. A missing socket is waited for longer, as inotify reports it. */
const CONNECT_PAUSE_MS = 1_000
const ABSENT_PAUSE_MS = 10_000

export interface DockerPluginOptions extends PluginHost {
  /** Docker's API socket. Null removes the networks that an earlier start has given to Docker. */
  socket: string | null
  dataDir: string
}

export interface DockerPlugin {
  problems: () => Problem[]
  close: () => void | Promise<void>
}

export function startDockerPlugin(options: DockerPluginOptions): DockerPlugin {
  const { socket, dataDir, log } = options
  if (socket === null) {
    const removed = removeDockerNetworks(dataDir).then(
      (isRemoved) => (isRemoved ? undefined : log.warn(`${NETWORKS_KEPT}: start it, then restart ovl`)),
      (error) => log.warn("cannot remove the networks from Docker", { why: messageOf(error) }),
    )
    return { problems: () => [], close: () => removed }
  }
  const state = new SavedState(join(dataDir, DOCKER_STATE_FILE), (error) =>
    log.warn("cannot save the state of Docker's driver", { why: messageOf(error) }),
  )
  state.socket = socket
  const api = new DockerApi(socket)
  const changes = new FileReplacements([socket])
  const stopped = new AbortController()
  let driver: DockerDriver | null = null
  let published: { close: () => void } | null = null

  const connect = async () => {
    driver ??= new DockerDriver({ ...options, api, state })
    if (!published) {
      published = servePlugin(PLUGIN_SOCKET, driver, log)
      log.info("Docker can use the networks", { docker: socket })
    }
    await api.events(driver.connected.bind(driver), driver.handle.bind(driver), stopped.signal)
  }
  const follow = async () => {
    while (!stopped.signal.aborted) {
      // Docker asks for the driver of its networks while it starts, before its own socket answers.
      if (existsSync(socket) || (!published && state.networks.size > 0))
        await connect().catch((error) => log.debug("no connection to Docker, will retry", { why: messageOf(error) }))
      if (!stopped.signal.aborted) await pause(socket, changes)
    }
  }
  void follow()
  return {
    problems: () => driver?.problems() ?? [],
    close: () => {
      stopped.abort()
      changes.close()
      driver?.close()
      published?.close()
      state.close()
    },
  }
}

/** The data directory that Docker last reported; null if it never ran beside this node. */
export function lastDockerRoot(dataDir: string): string | null {
  return new SavedState(join(dataDir, DOCKER_STATE_FILE), () => {}).dataRoot
}

async function pause(socket: string, changes: FileReplacements): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  const isWatched = changes.whenReplaced(resolve)
  const timer = setTimeout(resolve, isWatched && !existsSync(socket) ? ABSENT_PAUSE_MS : CONNECT_PAUSE_MS)
  await promise
  clearTimeout(timer)
}
