/** Names the running containers whose egress opens when ovl removes its tables from the host. It needs no daemon. */
import type { StateFiles } from "../../agent/host/state-file.ts"
import { tryOr } from "../../base/errors.ts"
import { OwnedTable } from "../../kernel/tables/owned-table.ts"
import { resolverGuard } from "../containers/names/dns-tables.ts"
import { DockerApi } from "./docker-api.ts"
import { SavedState } from "./saved-state.ts"

/** Returns a warning for each such container. Without an answer of Docker, it names the container's namespace. */
export async function openedEgressWarnings(stateFiles: StateFiles): Promise<string[]> {
  const { socket, bindings } = new SavedState(stateFiles)
  const isClosed = (sandbox: string) => tryOr(false, () => new OwnedTable(sandbox, resolverGuard(true)).matches())
  const closed = [...bindings].filter(([, { sandbox }]) => sandbox !== null && isClosed(sandbox))
  if (closed.length === 0 || socket === null) return []
  const containers = await new DockerApi(socket).containers().catch(() => [])
  const nameOf = (dockerEndpoint: string) =>
    containers.find(({ NetworkSettings }) =>
      Object.values(NetworkSettings.Networks).some(({ EndpointID }) => EndpointID === dockerEndpoint),
    )?.Name
  const names = new Set(closed.map(([dockerEndpoint, { sandbox }]) => nameOf(dockerEndpoint) ?? `in ${sandbox}`))
  return Array.from(names, (name) => `container ${name} runs on, and its egress is no longer closed: stop it in Docker`)
}
