/** Resolves the services of a lab file, and the expectations that name one. */
import { tryOr } from "../../base/errors.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { NONE } from "../../model/addresses/network-subnets.ts"
import { mappingsOverlap, parsePortMapping } from "../../model/port-mapping.ts"
import { specOfEntry } from "../../model/services/file-entry.ts"
import type { ServiceSpec } from "../../model/services/service.ts"
import { newSettings } from "../../model/services/settings.ts"
import type { ReachExpectation } from "../expectation.ts"
import { qualifiedName, type Topology, vipsOf } from "../topology.ts"
import { type MistakeReport, UniqueValues } from "./file-error.ts"
import type { LabFile } from "./schema.ts"
import type { Path } from "./yaml-source.ts"

export function pathOfService({ name, network }: Pick<ServiceSpec, "name" | "network">): Path {
  return ["networks", network, "services", name]
}

/** Their addresses are checked with those of the workloads. */
export function resolveServices(file: LabFile, report: MistakeReport): ServiceSpec[] {
  const taken = Object.entries(file.workloads ?? {}).flatMap(([owner, { ports = [] }]) =>
    ports.flatMap((text) => ({ owner, text })),
  )
  return Object.entries(file.networks ?? {}).flatMap(([network, { services = {}, subnet, internal }]) => {
    const names = new UniqueValues()
    return Object.entries(services).flatMap(([name, entry]) => {
      const path = pathOfService({ name, network })
      const other = names.claim(name, name)
      if (other !== null) report.addForKey(path, `the name is used by ${other}: case is ignored`)
      if ([subnet].flat().includes(NONE)) report.addForKey(path, "a service needs a network with a subnet")
      const spec = report.validate(path, () => specOfEntry(name, network, entry))
      if (spec === null) return []
      if (spec.vip && spec.vip6 && familyOf(spec.vip) === familyOf(spec.vip6))
        report.add([...path, "vip"], "a service has one address of each family")
      for (const text of spec.publish ?? []) {
        const owner = taken.find((each) => overlap(each.text, text))?.owner
        const why = internal ? "an internal network cannot publish ports" : owner && `already published by ${owner}`
        if (why) report.add([...path, "publish"], `${text}: ${why}`)
        taken.push({ owner: `service ${name}`, text })
      }
      return spec
    })
  })
}

/** A malformed port of a workload is reported there. */
function overlap(a: string, b: string): boolean {
  return tryOr(false, () => mappingsOverlap(parsePortMapping(a), parsePortMapping(b)))
}

/**
 * The expectation with its service and port; null if its target is none. As in DNS, a name or address means the service
 * on the source's network, ahead of a workload. `<service>.<network>` also names one on another network.
 */
export function withService(
  path: Path,
  wanted: ReachExpectation,
  { services = [], workloads }: Pick<Topology, "services" | "workloads">,
  report: MistakeReport,
): ReachExpectation | null {
  const { from, to } = wanted
  const networks = workloads.find(({ name }) => name === from)?.networks ?? []
  const near = networks.flatMap((network) => services.filter((each) => each.network === network))
  const isOther = (each: ServiceSpec) => each.name === to && !workloads.some(({ name }) => name === to)
  const service =
    near.find((each) => each.name === to || vipsOf(each).includes(to)) ??
    services.find((each) => qualifiedName(each) === to) ??
    services.find(isOther)
  if (!service) return null
  if (wanted.bytes !== null || wanted.by !== undefined) report.add(path, "a service can only be combined with a port")
  const { protocol, port: number } = newSettings(service.name, service).ports[0]!
  return { ...wanted, port: wanted.port ?? { protocol, number }, service: qualifiedName(service) }
}
