/** Finds the service that a ping or a trace names. */
import { OvlError } from "../../base/errors.ts"
import { canonicalIp } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { PingRequest } from "../../model/diagnostics/ping.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { foldName } from "../../model/names.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { endpointsNamed } from "./ping-pairs.ts"

type Request = Pick<PingRequest, "from" | "to" | "network">

export interface ServiceTarget {
  service: ServiceRecord
  /** The sender's endpoint on the service's network. */
  source: EndpointRecord
  vip: string
}

/**
 * Finds the service that `to` names as `<service>`, `<service>.<network>` or an address, on the first of the source's
 * networks that has such a service.
 */
export function serviceTarget(clusterState: ClusterState, { from, to, network }: Request): ServiceTarget | null {
  if (clusterState.records("services").size === 0) return null
  const only = network === undefined ? null : clusterState.get("networks", network).id
  const address = canonicalIp(to)
  for (const source of endpointsNamed(clusterState, from).filter(
    ({ networkId }) => networkId === (only ?? networkId),
  )) {
    const isMeant = ({ name, vips, networkId }: ServiceRecord) =>
      address === null
        ? [name, `${name}.${clusterState.nameOf("networks", networkId)}`].map(foldName).includes(foldName(to))
        : vips.includes(address)
    const service = [...clusterState.servicesOf(source.networkId)].find(isMeant)
    if (service) return { service, source, vip: address ?? service.vips[0]! }
  }
  return null
}

/** Throws service_not_probed (usage) if the destination is a service. A workload of the same name can be pinged. */
export function refuseService(clusterState: ClusterState, request: Request): void {
  const target = clusterState.endpointsNamed(request.to).length === 0 && serviceTarget(clusterState, request)
  if (!target) return
  const network = clusterState.nameOf("networks", target.service.networkId)
  const why = `${target.vip} is the address of service ${target.service.name}, which does not answer ping`
  throw new OvlError("service_not_probed", `cannot ping: ${why}`, {
    hint: `\`ovl trace ${request.from} ${request.to}\` connects to it; \`ovl service inspect ${target.service.name}.${network}\` lists its members`,
  })
}
