/** Checks the integrations that `ovl install cni|podman` has installed. Reports nothing without them. */
import { existsSync } from "node:fs"
import { INTEGRATIONS } from "../../plugins/containers/integrations.ts"
import { isInstalled, type NetworkFiles } from "../../plugins/containers/network-files.ts"
import { needsCni, networkBackend, podmanVersion } from "../../plugins/podman/version.ts"
import { type Check, type Finding, failed, ok, warning } from "../check.ts"

export const containerRuntimes: Check = {
  name: "container runtimes",
  run(): Finding[] {
    const installed = INTEGRATIONS.filter((files) => isInstalled(files))
    if (installed.length === 0) return []
    return [...installed.map(findingOf), ...podmanFindings(installed)]
  },
}

function findingOf({ runtime, link, directory }: NetworkFiles): Finding {
  if (existsSync(link)) return ok(`${runtime}: ${link} is installed; the networks are in ${directory}`)
  return failed(`${runtime}: ${link} points to a program that does not exist`, `run \`ovl install ${runtime}\` again`)
}

/** Reports an integration that the installed Podman does not use. */
function podmanFindings(installed: readonly NetworkFiles[]): Finding[] {
  const version = podmanVersion()
  if (version === null || !needsCni(version)) return []
  if (!installed.some(({ runtime }) => runtime === "cni"))
    return [
      warning(`podman: version ${version} uses no plugins of netavark`, "run `ovl install podman`: it uses CNI then"),
    ]
  if (networkBackend() === "cni") return []
  return [
    warning(
      `podman: version ${version} sees the networks only by CNI, which it does not use`,
      'write network_backend = "cni" below [network] in /etc/containers/containers.conf',
    ),
  ]
}
