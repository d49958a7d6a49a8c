/**
 * Creates this node's Consul registry, and the guard against a downgrade to a version that would not check the
 * registry's entries.
 */
import type { LocalDrops } from "../agent/observations/local-drops.ts"
import type { Checker } from "../agent/checks/checker.ts"
import type { AgentContext } from "../agent/components.ts"
import { downgradeGuard } from "../agent/host/downgrade-guard.ts"
import { hasMark } from "../agent/host/identity.ts"
import { LocalRegistry } from "../agent/registry/local-registry.ts"
import type { AgentOptions } from "./agent-options.ts"

interface Dependencies {
  options: Pick<AgentOptions, "identity" | "store">
  checker: Checker
  drops: LocalDrops
}

export type RegistryParts = ReturnType<typeof assembleRegistry>

export function assembleRegistry(context: AgentContext, { options, checker, drops }: Dependencies) {
  const { identity, store } = options
  const hasRegistrations = (): boolean | undefined => local.hasEntries
  const guard = downgradeGuard({ ...context, identity, store, hasRegistrations })
  const mayHaveEntries = hasMark(identity, "records")
  const local = new LocalRegistry({ ...context, checker, drops, mayHaveEntries, onStored: guard.registryChanged })
  return { local, downgradeGuard: guard }
}
