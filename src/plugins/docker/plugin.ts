/** Starts Docker's driver where a Docker socket is found, also when Docker comes later, and follows the engine. */
import { statSync } from "node:fs"
import type { Component } from "../../agent/components.ts"
import { systemClock } from "../../linux/system-clock.ts"
import { aligned, waitAtMost } from "../../base/clock.ts"
import { StateFiles } from "../../agent/host/state-file.ts"
import { messageOf, tryOr } from "../../base/errors.ts"
import { FileReplacements } from "../../linux/file-replacements.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { Problem } from "../../model/node.ts"
import { ApiRefusal } from "./api-refusal.ts"
import { DockerApi, isPodmanError } from "./docker-api.ts"
import { DockerDriver } from "./driver.ts"
import type { PluginContext, PluginHost } from "./host.ts"
import { removeDockerNetworks } from "./networks/network-removal.ts"
import { PLUGIN_SOCKET, servePlugin } from "./plugin-socket.ts"
import { SavedState } from "./saved-state.ts"

/** Pause before a lost connection is opened again. A socket that is missing or refuses is waited for longer, as inotify reports a new one. */
const CONNECT_PAUSE_MS = 1_000
const ABSENT_PAUSE_MS = 10_000

export interface DockerPluginOptions extends PluginHost {
  /** Docker's API socket. Null removes the networks that an earlier start has given to Docker. */
  socket: string | null
  stateFiles: StateFiles
}

export interface DockerPlugin {
  applyBatch?: Component["applyBatch"]
  problems: () => Problem[]
  close: () => void | Promise<void>
}

export function startDockerPlugin(options: DockerPluginOptions): DockerPlugin {
  const { socket, stateFiles, log } = options
  if (socket === null) {
    const removed = removeDockerNetworks(stateFiles, "restart ovl").then(
      (warning) => (warning === null ? undefined : log.warn(warning)),
      (error) => log.warn("cannot remove the networks from Docker", { why: messageOf(error) }),
    )
    return { problems: () => [], close: () => removed }
  }
  const state = new SavedState(stateFiles)
  state.socket = socket
  return new EngineConnection({ ...options, api: new DockerApi(socket), state }, socket)
}

/** Serves the driver and keeps the event stream open, unless the socket is Podman's. */
class EngineConnection implements DockerPlugin {
  readonly #c: PluginContext
  readonly #socket: string
  readonly #changes: FileReplacements
  readonly #refusal: ApiRefusal
  readonly #stopped = new AbortController()
  #driver: DockerDriver | null = null
  #published: { close: () => void } | null = null
  /** The socket file on which Podman was found. It is not asked again, so that its service can end when idle. */
  #podmanFile: string | null = null

  constructor(context: PluginContext, socket: string) {
    this.#c = context
    this.#socket = socket
    this.#changes = new FileReplacements([socket])
    this.#refusal = new ApiRefusal(context.log)
    void this.#follow()
  }

  applyBatch({ snapshot }: ChangeBatch): void {
    if (snapshot) this.#driver?.catalogReplaced()
  }

  problems(): Problem[] {
    if (this.#podmanFile === null) return [...this.#refusal.problems(), ...(this.#driver?.problems() ?? [])]
    return this.#c.state.bindings.size > 0 ? [engineHidden(this.#socket)] : []
  }

  close(): void {
    this.#stopped.abort()
    this.#changes.close()
    this.#withdraw()
    this.#c.state.close()
  }

  async #follow(): Promise<void> {
    const { signal } = this.#stopped
    while (!signal.aborted) {
      const file = identityOf(this.#socket)
      if (file !== this.#podmanFile) this.#podmanFile = null
      // Docker asks for the driver of its networks while it starts, before its own socket answers.
      const isAwaited = !this.#published && this.#c.state.mayHaveNetworks
      if (this.#podmanFile === null && (file !== null || isAwaited))
        await this.#connect().catch((error) => this.#failed(error, file))
      if (!signal.aborted) await this.#pause()
    }
  }

  async #connect(): Promise<void> {
    const { api, log } = this.#c
    this.#driver ??= new DockerDriver(this.#c)
    const driver = this.#driver
    this.#published ??= servePlugin(PLUGIN_SOCKET, driver, log)
    const onOpen = () => {
      log.info("Docker can use the networks", { docker: this.#socket })
      this.#refusal.succeeded()
      driver.connected()
    }
    await api.events(onOpen, driver.handle.bind(driver), this.#stopped.signal)
  }

  #failed(error: unknown, file: string | null): void {
    const { state, log } = this.#c
    this.#refusal.failed(error)
    if (!isPodmanError(error)) {
      log.debug("no connection to Docker, will retry", { why: messageOf(error) })
      return
    }
    log.info("Podman answers on Docker's socket, and gets no networks there", { docker: this.#socket })
    this.#podmanFile = file
    // `ovl doctor` reads the socket's path from the file.
    state.save()
    // Version 0.2.0 took Podman's networks for Docker's. Only Podman's have the cluster's ids.
    if (state.networks.entries().some(([engineId, id]) => engineId === id))
      for (const engineId of [...state.networks.keys()]) state.forgetNetwork(engineId)
    // A Docker that has networks needs their driver when it comes back.
    if (state.networks.size === 0) this.#withdraw()
  }

  #withdraw(): void {
    this.#driver?.close()
    this.#published?.close()
    this.#driver = null
    this.#published = null
  }

  async #pause(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const isWatched = this.#changes.whenReplaced(resolve)
    const isAbsent = identityOf(this.#socket) === this.#podmanFile
    const pauseMs = isWatched && (isAbsent || this.#refusal.isActive) ? ABSENT_PAUSE_MS : CONNECT_PAUSE_MS
    await waitAtMost(systemClock, aligned(systemClock, pauseMs), promise)
  }
}

/** The data directory that Docker last reported; null if it never ran beside this node. */
export function lastDockerRoot(dataDir: string): string | null {
  return new SavedState(StateFiles.readOnly(dataDir)).dataRoot
}

/** Null for a missing file. Inodes are used again, so the time is part of it. */
function identityOf(path: string): string | null {
  const stats = tryOr(null, () => statSync(path))
  return stats && `${stats.dev}:${stats.ino}:${stats.mtimeMs}`
}

function engineHidden(socket: string): Problem {
  return {
    code: "docker_is_podman",
    message: `containers of Docker have endpoints, but ${socket} is a socket of Podman now`,
    hint: "restart Docker, or name its socket with --docker",
    level: "warning",
  }
}
