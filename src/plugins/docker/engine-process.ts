/** The dockerd that calls the driver. Its paths are those of its own mount namespace, as in Ubuntu's snap. */
import { programOf } from "../../linux/process/descriptors.ts"
import { hasSameFiles, pathInRootOf } from "../../linux/process/process-root.ts"
import { clientPids } from "../../linux/net/socket-user.ts"
import { listeningPath, PLUGIN_SOCKET } from "./plugin-socket.ts"

export class EngineProcess {
  #pid: number | null = null

  /** Call when Docker loads the driver, which each of its processes does before its first other call. */
  forget(): void {
    this.#pid = null
  }

  /** Returns null if the engine is not connected, is in a foreign pid namespace, or cannot be examined. */
  find(): number | null {
    if (this.#pid !== null && isEngine(this.#pid)) return this.#pid
    const [pid = null, ...others] = clientPids(listeningPath(PLUGIN_SOCKET)).filter(isEngine)
    this.#pid = others.length === 0 ? pid : null
    return this.#pid
  }

  /** Returns the path by which ovl reaches a file of the engine. It is valid while this engine runs. */
  pathOf(file: string): string {
    const pid = this.find()
    return pid === null || hasSameFiles(pid) ? file : pathInRootOf(pid, file)
  }
}

/** The name excludes a proxy in front of the socket, whose mounts say nothing about those of the engine. */
function isEngine(pid: number): boolean {
  return (programOf(pid)?.includes("docker") ?? false) && hasSameFiles(pid) !== null
}
