/** Attaches a tap device whose name is in use: by another device of the same guest, or by a guest of another node. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { waysToTakeOver } from "../../cluster/endpoints/errors.ts"
import { type EndpointRecord, isOfWorkload } from "../../model/endpoint.ts"
import { isGuest } from "../../model/endpoint-kind.ts"
import { NAME_MAX_CHARS } from "../../model/name-rule.ts"
import { hasDefaultRoute } from "../../model/routes.ts"
import type { CatalogReplica } from "../catalog/catalog-replica.ts"
import type { AgentContext } from "../components.ts"
import type { ContainerAttach } from "../endpoints/endpoint-creator.ts"
import type { EndpointManager } from "../endpoints/endpoint-manager.ts"

export interface GuestNamesOptions extends Pick<AgentContext, "nodeId" | "catalog"> {
  replica: Pick<CatalogReplica, "completeCatalog">
  endpoints: Pick<EndpointManager, "attach" | "detach">
}

type NamedAttach = ContainerAttach & { name: string }

/**
 * A guest of a node that is down keeps its addresses, unless the request names one of them. As with containers, its
 * successor is then called `<name>.<node>`, and DNS answers the name with it. Errors: those of an attach.
 */
export async function attachByName(options: GuestNamesOptions, spec: NamedAttach): Promise<EndpointRecord> {
  const { name } = spec
  try {
    return await attachDevice(options, spec)
  } catch (error) {
    if (!isTaken(error)) throw error
    const catalog = await options.replica.completeCatalog(null).catch(() => options.catalog)
    const network = options.catalog.get("networks", spec.network)
    const held = [...catalog.endpointsOfWorkload(name, network.tenant)]
    const [holder] = held
    if (!holder || !isGuest(holder) || holder.nodeId === options.nodeId) throw error
    const node = catalog.nameOf("nodes", holder.nodeId)
    if (catalog.alive.has(holder.nodeId))
      throw withHint(error, `to move the guest, run \`ovl detach ${name}\` on ${node} first; or choose another name`)
    const successor = `${name}.${catalog.nameOf("nodes", options.nodeId)}`.slice(0, NAME_MAX_CHARS)
    return attachDevice(options, { ...spec, name: successor, aliases: [name] }).catch((refusal) => {
      if (!isTaken(refusal)) throw refusal
      throw withHint(refusal, waysToTakeOver(held, network.id, node))
    })
  }
}

/** A device on another network than those of the same name is a further interface. One default route is enough. */
function attachDevice({ catalog, nodeId, endpoints }: GuestNamesOptions, spec: NamedAttach): Promise<EndpointRecord> {
  const { id, tenant } = catalog.get("networks", spec.network)
  const others = catalog.endpointsOfWorkloadOn(nodeId, spec.name, tenant).filter(isGuest)
  if (others.some(({ networkId }) => networkId === id)) return endpoints.attach(spec)
  const isFurther = others.some(({ name }) => isOfWorkload({ workload: name }, spec.name))
  const egress = spec.egress ?? (others.some(hasDefaultRoute) && !spec.publish?.length ? false : undefined)
  return endpoints.attach({ ...spec, egress, isFurther })
}

function isTaken(error: unknown): boolean {
  return ["name_taken", "address_taken", "mac_taken"].includes(asOvlError(error).code)
}

function withHint(error: unknown, hint: string): OvlError {
  const { code, message, kind } = asOvlError(error)
  return new OvlError(code, message, { kind, hint })
}
