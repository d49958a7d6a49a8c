/** Finds the service that a ping or a trace names. */
import { OvlError } from "../../base/errors.ts"
import { canonicalIp } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { PingRequest } from "../../model/diagnostics/ping.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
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

/** By `<service>`, `<service>.<network>` or address, on the first of the source's networks that has it. */
export function serviceTarget(catalog: Catalog, { from, to, network }: Request): ServiceTarget | null {
  if (catalog.records("services").size === 0) return null
  const only = network === undefined ? null : catalog.get("networks", network).id
  const address = canonicalIp(to)
  for (const source of endpointsNamed(catalog, from).filter(({ networkId }) => networkId === (only ?? networkId))) {
    const isMeant = ({ name, vips, networkId }: ServiceRecord) =>
      address === null
        ? [name, `${name}.${catalog.nameOf("networks", networkId)}`].map(foldName).includes(foldName(to))
        : vips.includes(address)
    const service = [...catalog.servicesOf(source.networkId)].find(isMeant)
    if (service) return { service, source, vip: address ?? service.vips[0]! }
  }
  return null
}

/** A workload with the service's name can still be pinged. Errors: service_not_probed (usage). */
export function refuseService(catalog: Catalog, request: Request): void {
  const target = catalog.endpointsNamed(request.to).length === 0 && serviceTarget(catalog, request)
  if (!target) return
  const why = `${target.vip} is the address of service ${target.service.name}, which does not answer ping`
  throw new OvlError("service_not_probed", `cannot ping: ${why}`, {
    hint: `\`ovl trace ${request.from} ${request.to}\` connects to it; \`ovl service inspect ${target.service.name}\` lists its members`,
  })
}
