/** Compares a request with a record, in the keys of the file. What the cluster has chosen for a record is no difference. */
import { tryOr } from "../../base/errors.ts"
import { familyOf } from "../addresses/ip.ts"
import { NONE, validateSubnets, withDefaultSubnet } from "../addresses/network-subnets.ts"
import type { Catalog } from "../catalog.ts"
import { networkSettings } from "../network-settings.ts"
import type { NetworkRecord, NetworkSpec } from "../network.ts"
import type { RouteRecord } from "../routing/route.ts"
import type { RouteSettings } from "../routing/settings.ts"
import type { ServiceSpec } from "../services/service.ts"
import { newSettings, type ServiceSettings, vipsOf } from "../services/settings.ts"
import { entryOfNetwork, entryOfRoute, entryOfService } from "./entries.ts"

export interface Difference {
  key: string
  /** Undefined: the default. */
  found: unknown
  wanted: unknown
}

/** Errors: those of `validateSubnets` and `networkSettings`. */
export function networkDifferences(spec: NetworkSpec, found: NetworkRecord): Difference[] {
  const subnets = spec.subnets ?? found.subnets.map(({ subnet }) => ({ subnet }))
  const addresses = validateSubnets({ ...spec, subnets })
  const { vni = found.vni, secure = found.secure } = spec
  const wanted = entryOfNetwork({ ...networkSettings(spec, addresses ?? withDefaultSubnet(spec)), vni, secure })
  // A wire would get a subnet that is not chosen yet.
  return differences(entryOfNetwork(found), addresses ? wanted : { ...wanted, subnet: undefined, gateway: undefined })
}

/** Errors: those of `newSettings`. */
export function serviceDifferences(
  spec: ServiceSpec,
  found: ServiceSettings & { vips: readonly string[] },
): Difference[] {
  const requested = vipsOf(spec)
  const chosen = found.vips.filter((vip) => !requested.some((each) => familyOf(each) === familyOf(vip)))
  const vips = [...requested, ...chosen].sort((a, b) => familyOf(a) - familyOf(b))
  return differences(entryOfService(found), entryOfService({ ...newSettings(spec.name, spec), vips }))
}

/** A node that has joined again under its name is another node, so the former one is shown by its id. */
export function routeDifferences(catalog: Catalog, wanted: RouteSettings, found: RouteRecord): Difference[] {
  const nodeOf = (reference: string) => tryOr(null, () => catalog.get("nodes", reference))
  const present = found.nodeIds?.map((id) => {
    const name = catalog.nameOf("nodes", id)
    return nodeOf(name)?.id === id ? name : id
  })
  const nodes = [...new Set(wanted.nodes?.map((reference) => nodeOf(reference)?.name ?? reference))]
  return differences(entryOfRoute({ ...found, nodes: present }), entryOfRoute({ ...wanted, nodes })).map((each) => ({
    key: each.key,
    found: each.found ?? NONE,
    wanted: each.wanted ?? NONE,
  }))
}

function differences(found: Record<string, unknown>, wanted: Record<string, unknown>): Difference[] {
  return Object.keys(wanted)
    .map((key) => ({ key, found: found[key], wanted: wanted[key] }))
    .filter((each) => JSON.stringify(each.found) !== JSON.stringify(each.wanted))
}

/** `closed: false -> true`. */
export function differenceText({ key, found, wanted }: Difference): string {
  const absent = found === true || wanted === true ? "false" : "default"
  return `${key}: ${valueText(found ?? absent)} -> ${valueText(wanted ?? absent)}`
}

/** `subnet: 10.1.0.0/24`, for each key that has a value. */
export function settingTexts(entry: Record<string, unknown>): string[] {
  return Object.entries(entry).flatMap(([key, value]) => (value === undefined ? [] : `${key}: ${valueText(value)}`))
}

function valueText(value: unknown): string {
  if (Array.isArray(value)) return `[${value.join(", ")}]`
  return typeof value === "object" ? JSON.stringify(value) : String(value)
}
