/** Where Podman keeps the files of its containers: in `<driver>-containers` of both roots (containers-storage.conf(5)). */
import { existsSync, readdirSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { storageSettings } from "./podman-command.ts"

const DEFAULT_RUN_ROOT = "/run/containers/storage"
const DEFAULT_GRAPH_ROOT = "/var/lib/containers/storage"
const SUFFIX = "-containers"

/** Whether the default storage has the container, running or stopped. The answer needs no `podman` command. */
export function isInDefaultStorage(containerId: string): boolean {
  const names = tryOr([], () => readdirSync(DEFAULT_GRAPH_ROOT))
  return names.some((name) => name.endsWith(SUFFIX) && existsSync(join(DEFAULT_GRAPH_ROOT, name, containerId)))
}

export class PodmanStorage {
  #folders: { graph: string; run: string } | null = null

  /**
   * Returns the paths of the files that list containers, which Podman replaces when a container is created, renamed or
   * removed. The first call asks Podman for its directories, and throws if that fails.
   */
  async containerLists(): Promise<string[]> {
    if (!this.#folders) {
      const { graphDriverName, graphRoot, runRoot } = await storageSettings()
      this.#folders = { graph: join(graphRoot, graphDriverName + SUFFIX), run: join(runRoot, graphDriverName + SUFFIX) }
    }
    const folders = Object.values(this.#folders).filter((folder) => existsSync(folder))
    return folders.map((folder) => join(folder, "containers.json"))
  }

  /**
   * Returns the folder of a running container's resolv.conf. The default location is tried first, because Podman cannot
   * be asked during a container's start.
   */
  runFolderOf(containerId: string): string | undefined {
    const names = tryOr([], () => readdirSync(DEFAULT_RUN_ROOT)).filter((name) => name.endsWith(SUFFIX))
    const folders = [
      ...names.map((name) => join(DEFAULT_RUN_ROOT, name)),
      ...(this.#folders ? [this.#folders.run] : []),
    ]
    return folders.map((folder) => join(folder, containerId, "userdata")).find((folder) => existsSync(folder))
  }
}
