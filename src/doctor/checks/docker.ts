/** Checks that Docker can use the networks that it got from ovl. Reports nothing where it has none. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { messageOf } from "../../base/errors.ts"
import { DockerApi } from "../../plugins/docker/docker-api.ts"
import { PLUGIN_SOCKET } from "../../plugins/docker/plugin-socket.ts"
import { DOCKER_STATE_FILE, SavedState } from "../../plugins/docker/saved-state.ts"
import { type Check, type Finding, ok, skipped, warning } from "../check.ts"

/** The API version of Docker 20.10. */
const API_VERSION_MIN = 1.41

export const docker: Check = {
  name: "docker",
  async run(context): Promise<Finding[]> {
    if (!context.options.isRoot) return []
    const { socket, networks } = new SavedState(join(context.options.dataDir, DOCKER_STATE_FILE), () => {})
    if (socket === null || networks.size === 0) return []
    if (context.daemonPid() === null || !existsSync(PLUGIN_SOCKET))
      return [
        warning(
          `Docker has networks of ovl, but no driver answers at ${PLUGIN_SOCKET}: their containers cannot start`,
          "start or restart the daemon; with --docker off it takes the networks out of Docker",
        ),
      ]
    return [await engineFinding(new DockerApi(socket)).catch((error) => skipped(messageOf(error)))]
  },
}

async function engineFinding(api: DockerApi): Promise<Finding> {
  const { Version, ApiVersion } = await api.version()
  if (Number(ApiVersion) < API_VERSION_MIN) return warning(`version ${Version} is older than 20.10`, "upgrade Docker")
  return ok(`version ${Version}; networks with ovl's driver: ${(await api.networks()).length}`)
}
