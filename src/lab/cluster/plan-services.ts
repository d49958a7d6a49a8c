/** Plans the changes of a lab's services. One that differs is updated in place, so its connections stay. Pure. */
import { serviceDifferences } from "../../model/file/differences.ts"
import { OvlError } from "../../base/errors.ts"
import { mappingsOverlap, parsePortMapping } from "../../model/port-mapping.ts"
import type { ServiceSpec } from "../../model/services/service.ts"
import { newSettings, type ServiceSettings, vipsOf } from "../../model/services/settings.ts"
import { commandIn } from "../../model/tenant.ts"
import type { LabState } from "../saved-state.ts"
import { ownName } from "../tenants.ts"
import { interfacesOf, qualifiedName, type Topology } from "../topology.ts"
import type { ClusterStep } from "./steps.ts"

export interface ObservedService extends ServiceSettings {
  name: string
  tenant?: string
  network: string
  vips: readonly string[]
  /** It ends with its members. */
  fromLabels?: boolean
}

export function asObserved(spec: ServiceSpec): ObservedService {
  return { name: spec.name, network: spec.network, vips: vipsOf(spec), ...newSettings(spec.name, spec) }
}

/** `outdated`: the networks that are removed or replaced. Errors: lab_network_in_use (conflict). */
export function planServices(
  before: LabState | null,
  topology: Topology,
  live: readonly ObservedService[],
  outdated: readonly string[],
): Record<"removals" | "updates" | "creations", ClusterStep[]> {
  const { name: lab, hosts, services = [] } = topology
  const wanted = new Set(services.map(qualifiedName))
  const own = wanted.union(new Set(before?.services?.map(({ name }) => name)))
  const doomed = live.filter(({ network, fromLabels }) => outdated.includes(network) && !fromLabels)
  const foreign = doomed.find((each) => !own.has(qualifiedName(each)))
  if (foreign) throw foreignService(lab, hosts[0]!.name, foreign)
  const isUnwanted = (each: ObservedService) => !wanted.has(qualifiedName(each)) || holdsWhatOthersGet(each, topology)
  const dropped = live.filter((each) => own.has(qualifiedName(each)) && isUnwanted(each))
  const removed = new Set([...doomed, ...dropped].map(qualifiedName))
  const kept = new Map(live.map((each) => [qualifiedName(each), each] as const).filter(([name]) => !removed.has(name)))
  const differs = (spec: ServiceSpec) => serviceDifferences(spec, kept.get(qualifiedName(spec))!).length > 0
  const { present = [], missing = [] } = Object.groupBy(services, (spec) =>
    kept.has(qualifiedName(spec)) ? "present" : "missing",
  )
  return {
    removals: [...removed].map((name) => ({ do: "service-remove", name })),
    updates: present.filter(differs).map((spec) => ({ do: "service-update", spec })),
    // Fixed addresses first, so that no other service is given one of them.
    creations: missing
      .sort((a, b) => vipsOf(b).length - vipsOf(a).length)
      .map((spec) => ({ do: "service-create", spec })),
  }
}

/** No order of updates lets two services exchange an address or a published port. */
function holdsWhatOthersGet(found: ObservedService, { services = [], workloads }: Topology): boolean {
  const others = services.filter((each) => qualifiedName(each) !== qualifiedName(found))
  const isNear = ({ network }: { network: string }) => network === found.network
  const ofWorkloads = workloads.flatMap(interfacesOf).filter(isNear)
  const addresses = [
    ...others.filter(isNear).flatMap(vipsOf),
    ...ofWorkloads.flatMap((each) => [each.address, each.address6]),
  ]
  const ports = others.flatMap(({ publish = [] }) => publish.map(parsePortMapping))
  return (
    found.vips.some((vip) => addresses.includes(vip)) ||
    found.publish.some((mapping) => ports.some((other) => mappingsOverlap(mapping, other)))
  )
}

function foreignService(lab: string, host: string, service: ObservedService): OvlError {
  const why = `its service ${service.name} is not in the file`
  const { tenant } = service
  const command = commandIn(tenant, `service rm ${ownName({ name: qualifiedName(service), tenant })}`)
  return new OvlError(
    "lab_network_in_use",
    `lab ${lab}: network ${service.network} cannot be changed or removed: ${why}`,
    {
      hint: `remove it: \`ovl lab exec --name ${lab} ${host} -- ${command}\``,
    },
  )
}
