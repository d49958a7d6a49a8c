/** Keeps the egress of running containers blocked when ovl removes its tables from the host. It needs no daemon. */
import type { StateFiles } from "../../agent/host/state-file.ts"
import { messageOf, tryOr } from "../../base/errors.ts"
import { BLOCK_TABLE } from "../../kernel/container-ports/gate.ts"
import { OwnedTable } from "../../kernel/tables/owned-table.ts"
import { resolverGuard } from "../containers/names/dns-tables.ts"
import { DockerApi, withEndpointId } from "./docker-api.ts"
import { SavedState } from "./saved-state.ts"

/**
 * Blocks the packets of each container with closed egress, inside its namespace. Returns a warning for each container.
 * Without an answer of Docker, the warning names the container's namespace.
 */
export async function blockClosedContainers(stateFiles: StateFiles): Promise<string[]> {
  const { socket, bindings } = new SavedState(stateFiles)
  const isClosed = (sandbox: string) => tryOr(false, () => new OwnedTable(sandbox, resolverGuard(true)).matches())
  const closed = [...bindings].filter(([, { sandbox }]) => sandbox !== null && isClosed(sandbox))
  if (closed.length === 0) return []
  const outcomes = closed.map(([dockerEndpoint, { sandbox }]) => ({ dockerEndpoint, sandbox, text: block(sandbox!) }))
  const containers = socket === null ? [] : await new DockerApi(socket).containers().catch(() => [])
  const nameOf = (dockerEndpoint: string) =>
    containers.find(({ NetworkSettings }) => withEndpointId(NetworkSettings.Networks, dockerEndpoint))?.Name
  const warnings = outcomes.map(
    ({ dockerEndpoint, sandbox, text }) =>
      `container ${nameOf(dockerEndpoint) ?? `in ${sandbox}`} runs on, and ${text}`,
  )
  return [...new Set(warnings)]
}

function block(sandbox: string): string {
  try {
    new OwnedTable(sandbox, BLOCK_TABLE).ensure()
    return "reaches nothing, because its egress was closed; a restart without its networks of ovl opens it"
  } catch (error) {
    return `its egress is no longer closed (${messageOf(error)}): stop it in Docker`
  }
}
