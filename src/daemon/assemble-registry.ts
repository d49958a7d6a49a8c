/** Creates this node's Consul registry, which notes in `node.json` whether the node has registrations. */
import type { Checker } from "../agent/checks/checker.ts"
import type { AgentContext } from "../agent/components.ts"
import { hasMark, setMark } from "../agent/host/identity.ts"
import type { LocalDrops } from "../agent/observations/local-drops.ts"
import { LocalRegistry } from "../agent/registry/local-registry.ts"
import { messageOf } from "../base/errors.ts"
import type { AgentOptions } from "./agent-options.ts"

interface Dependencies {
  options: Pick<AgentOptions, "identity">
  checker: Checker
  drops: LocalDrops
}

export function assembleRegistry(context: AgentContext, { options, checker, drops }: Dependencies): LocalRegistry {
  const { identity } = options
  const onStored = () => {
    try {
      if (registry.hasEntries !== undefined) setMark(context.dataDir, identity, "registrations", registry.hasEntries)
    } catch (error) {
      context.log.warn("cannot record whether this node has registrations", { why: messageOf(error) })
    }
  }
  const mayHaveEntries = hasMark(identity, "registrations")
  const registry: LocalRegistry = new LocalRegistry({ ...context, checker, drops, mayHaveEntries, onStored })
  return registry
}
